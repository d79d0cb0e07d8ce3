//! The scheduler at work: informers that live as long as the process, and a loop per term.
//!
//! One task owns cache and queue. What may wake it is in one place, [`Term::run`]: changes that the
//! informers told, outcomes of writes, time. It looks at all of them, then decides on some pods, and
//! hands what is to be written to tasks of the term.

mod backlog;
mod extended;
mod flights;
mod observe;
mod preemptions;
mod standby;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use client::{
    Access, EventType, Fence, Identity, Informer, Informers, Leadership, Recorder, Selection,
    ServedMinor, clock,
};
use futures::future::BoxFuture;
use k8s_openapi::api::resource::v1::{DeviceClass, DeviceTaintRule, ResourceClaim, ResourceSlice};
use seams::{Seams, Tasks};
use spans::Span;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use self::backlog::Backlog;
use crate::binding::{Done, Eviction, Note, Shown, Writer, is_news};
use crate::cache::Cache;
use crate::config::Config;
use crate::cycle::{Decision, Diagnosis, NO_NODES, Nominated, reserve};
use crate::extenders::{Extender, Extenders, Post};
use crate::filters::{dynamic_resources, scheduling_gates};
use crate::framework::{Code, Event, Failure, Plugin, Plugins, Point};
use crate::inbox::Inbox;
use crate::metrics::{Laps, Metrics};
use crate::preemption::{Circumstances, post_filter};
use crate::profile::Profile;
use crate::queue::{Queue, Queued};
use crate::snapshot::PodInfo;
use crate::views::{
    CsiDriver, CsiNode, CsiStorageCapacity, Namespace, Node, PersistentVolume,
    PersistentVolumeClaim, Pod, PodDisruptionBudget, ReplicaSet, ReplicationController, Service,
    StatefulSet, StorageClass, VolumeAttachment,
};
use flights::InFlight;
use preemptions::{OBSERVE_TIMEOUT, Preemptions};
use standby::Standby;

/// Pods decided on before the loop looks around: 64 cycles of 50 µs are 3 ms.
const BATCH: usize = 64;
/// Costly pods end a batch early, so that the pods of other namespaces get into the queue.
const BATCH_TIME_MAX: Duration = Duration::from_millis(20);
/// Between looks at what time alone moves.
const TICK: Duration = Duration::from_secs(1);
/// Outcomes that wait for the loop: as many as there can be writes at once.
const OUTCOMES: usize = 1024;
/// Bindings that write at once, per unit of `parallelism`: each mostly waits for the store.
const BINDINGS_PER_UNIT: usize = 16;
/// Conditions written at once; they yield to bindings.
const NOTES_MAX: usize = 16;

/// All that the scheduler watches.
#[derive(Clone)]
struct Watched {
    pods: Informer<Pod>,
    nodes: Informer<Node>,
    namespaces: Informer<Namespace>,
    services: Informer<Service>,
    replication_controllers: Informer<ReplicationController>,
    replica_sets: Informer<ReplicaSet>,
    stateful_sets: Informer<StatefulSet>,
    budgets: Informer<PodDisruptionBudget>,
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
    classes: Informer<StorageClass>,
    csi_nodes: Informer<CsiNode>,
    csi_drivers: Informer<CsiDriver>,
    capacities: Informer<CsiStorageCapacity>,
    attachments: Informer<VolumeAttachment>,
    resource_claims: Informer<ResourceClaim>,
    slices: Informer<ResourceSlice>,
    device_classes: Informer<DeviceClass>,
    taint_rules: Informer<DeviceTaintRule>,
    minor: ServedMinor,
}

impl Watched {
    fn new(informers: &Informers) -> Self {
        Watched {
            // Pods that are done use nothing: they are not even fetched.
            pods: informers.selected(Selection {
                fields: Some("status.phase!=Succeeded,status.phase!=Failed".to_string()),
                ..Selection::default()
            }),
            nodes: informers.of(),
            namespaces: informers.of(),
            services: informers.of(),
            replication_controllers: informers.of(),
            replica_sets: informers.of(),
            stateful_sets: informers.of(),
            budgets: informers.of(),
            claims: informers.of(),
            volumes: informers.of(),
            classes: informers.of(),
            csi_nodes: informers.of(),
            csi_drivers: informers.of(),
            capacities: informers.of(),
            attachments: informers.of(),
            resource_claims: informers.of(),
            slices: informers.of(),
            device_classes: informers.of(),
            taint_rules: informers.of(),
            minor: informers.minor(),
        }
    }
}

/// The scheduler of a process.
pub struct Scheduler {
    access: Access,
    config: Arc<Config>,
    seams: Seams,
    informers: Informers,
    watched: Watched,
    standby: Arc<Standby>,
    extenders: Option<Extenders>,
    metrics: Metrics,
    /// As events name it: `default-scheduler-` and the host.
    instance: String,
}

impl Scheduler {
    /// A scheduler on a host. It keeps its informers and cache warm until the tasks end.
    pub fn new(
        access: Access,
        config: Config,
        host: &str,
        metrics: Metrics,
        seams: &Seams,
        tasks: &Tasks,
    ) -> Self {
        let informers = Informers::new(access.client(&Identity::Component, None), seams, tasks);
        let watched = Watched::new(&informers);
        let config = Arc::new(config);
        Scheduler {
            standby: Standby::start(&informers, &watched, &config, seams, tasks),
            watched,
            extenders: None,
            access,
            config,
            seams: seams.clone(),
            informers,
            metrics,
            instance: format!("{}-{host}", crate::config::DEFAULT_SCHEDULER),
        }
    }

    /// With extenders, and what carries requests to each.
    pub fn extended(mut self, all: Vec<(Extender, Post)>) -> Self {
        if !all.is_empty() {
            self.extenders = Some(Extenders::new(all, &self.informers, &self.watched.pods));
        }
        self
    }

    /// The informers of all that it reads.
    pub fn informers(&self) -> &Informers {
        &self.informers
    }

    /// How it works.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Schedules for a term, until it ends.
    pub async fn lead(&self, term: Leadership) {
        self.run(Some(&term.fence), &term.tasks).await;
    }

    /// Schedules until the tasks end; with a fence, writes happen as long as that holds.
    pub fn run<'a>(&'a self, fence: Option<&'a Fence>, tasks: &'a Tasks) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let backlog = Backlog::declare(tasks, self.seams.clock.now());
            tokio::select! {
                () = self.informers.caught_up(fence.map_or(0, |fence| fence.revision)) => {}
                () = tasks.cancelled() => return,
            }
            let client = self.access.client(&Identity::Component, fence);
            let (sender, outcomes) = mpsc::channel(OUTCOMES);
            let writer = Writer {
                events: Recorder::start(
                    &client,
                    crate::config::DEFAULT_SCHEDULER,
                    &self.instance,
                    &self.seams,
                    tasks,
                ),
                client,
                shown: Shown {
                    pods: self.watched.pods.clone(),
                    nodes: self.watched.nodes.clone(),
                    claims: self.watched.claims.clone(),
                    volumes: self.watched.volumes.clone(),
                    csi_nodes: self.watched.csi_nodes.clone(),
                },
                resource_claims: self.watched.resource_claims.clone(),
                extenders: self.extenders.clone(),
                slots: Arc::new(Semaphore::new(self.config.parallelism * BINDINGS_PER_UNIT)),
                durations: self.metrics.durations.clone(),
                seams: self.seams.clone(),
                tasks: tasks.clone(),
                done: sender,
            };
            let (state, _leading) = self.standby.promote(tasks, &self.metrics).await;
            let term = Term {
                state,
                writer,
                noting: HashMap::new(),
                next_start: 0,
                backlog,
                next_tick: self.seams.clock.now(),
            };
            term.run(tasks, outcomes).await;
        })
    }
}

/// The loop of a term and all that it owns.
struct Term {
    state: State,
    writer: Writer,
    /// By uid: pods of which a note is being written, with what tells when that is over, until a binding
    /// waits for it.
    noting: HashMap<String, Option<oneshot::Receiver<()>>>,
    next_start: usize,
    backlog: Backlog,
    next_tick: Instant,
}

/// The part of a term that follows the informers. A standby has only this, and so no means to write.
struct State {
    config: Arc<Config>,
    seams: Seams,
    metrics: Metrics,
    watched: Watched,
    inboxes: Inboxes,
    wake: Arc<Notify>,
    cache: Cache,
    queue: Queue,
    tasks: Tasks,
    in_flight: HashMap<String, InFlight>,
    /// Pods whose victims are being evicted.
    preempting: Preemptions,
    /// Notes that wait for their turn, the latest per pod.
    notes: HashMap<String, Note>,
}

/// Changes since the loop last looked.
struct Inboxes {
    pods: Inbox<Pod>,
    nodes: Inbox<Node>,
    namespaces: Inbox<Namespace>,
    services: Inbox<Service>,
    replication_controllers: Inbox<ReplicationController>,
    replica_sets: Inbox<ReplicaSet>,
    stateful_sets: Inbox<StatefulSet>,
    claims: Inbox<PersistentVolumeClaim>,
    volumes: Inbox<PersistentVolume>,
    classes: Inbox<StorageClass>,
    csi_nodes: Inbox<CsiNode>,
    csi_drivers: Inbox<CsiDriver>,
    capacities: Inbox<CsiStorageCapacity>,
    attachments: Inbox<VolumeAttachment>,
    resource_claims: Inbox<ResourceClaim>,
    slices: Inbox<ResourceSlice>,
    device_classes: Inbox<DeviceClass>,
    taint_rules: Inbox<DeviceTaintRule>,
}

impl Inboxes {
    fn new(watched: &Watched, wake: &Arc<Notify>) -> Self {
        Inboxes {
            pods: Inbox::of(&watched.pods, wake),
            nodes: Inbox::of(&watched.nodes, wake),
            namespaces: Inbox::of(&watched.namespaces, wake),
            services: Inbox::of(&watched.services, wake),
            replication_controllers: Inbox::of(&watched.replication_controllers, wake),
            replica_sets: Inbox::of(&watched.replica_sets, wake),
            stateful_sets: Inbox::of(&watched.stateful_sets, wake),
            claims: Inbox::of(&watched.claims, wake),
            volumes: Inbox::of(&watched.volumes, wake),
            classes: Inbox::of(&watched.classes, wake),
            csi_nodes: Inbox::of(&watched.csi_nodes, wake),
            csi_drivers: Inbox::of(&watched.csi_drivers, wake),
            capacities: Inbox::of(&watched.capacities, wake),
            attachments: Inbox::of(&watched.attachments, wake),
            resource_claims: Inbox::of(&watched.resource_claims, wake),
            slices: Inbox::of(&watched.slices, wake),
            device_classes: Inbox::of(&watched.device_classes, wake),
            taint_rules: Inbox::of(&watched.taint_rules, wake),
        }
    }
}

/// What gates a pod: its own gates, claims that are yet to be made, an eviction that is under way.
fn gate(config: &Config, cache: &Cache, preempting: &Preemptions, pod: &Pod) -> Option<Plugin> {
    let profile = config.profile(&pod.scheduler_name)?;
    if profile.has_gates && scheduling_gates::gate(pod).is_some() {
        return Some(Plugin::SchedulingGates);
    }
    let uses_devices =
        !pod.claims.is_empty() && profile.filters.contains(&Plugin::DynamicResources);
    if uses_devices && dynamic_resources::gate(cache.snapshot(), pod).is_some() {
        return Some(Plugin::DynamicResources);
    }
    preempting
        .contains(pod.uid())
        .then_some(Plugin::DefaultPreemption)
}

/// The gate of a term, with just the parts of it borrowed that it looks at.
macro_rules! gate_of {
    ($state:expr) => {
        &|pod: &Pod| gate(&$state.config, &$state.cache, &$state.preempting, pod)
    };
}
use gate_of;

impl Term {
    async fn run(mut self, tasks: &Tasks, mut outcomes: mpsc::Receiver<Done>) {
        loop {
            self.state.observe();
            while let Ok(done) = outcomes.try_recv() {
                self.finish(done);
            }
            self.tick();
            self.write_notes();
            let was_busy = tokio::select! {
                () = tasks.cancelled() => return,
                was_busy = self.place_some() => was_busy,
            };
            if was_busy {
                tokio::task::yield_now().await;
                continue;
            }
            let next = self
                .state
                .queue
                .next_flush()
                .unwrap_or(self.next_tick)
                .min(self.next_tick);
            tokio::select! {
                () = tasks.cancelled() => return,
                () = self.state.wake.notified() => {}
                done = outcomes.recv() => {
                    if let Some(done) = done {
                        self.finish(done);
                    }
                }
                () = sleep_until(next) => {}
            }
        }
    }

    fn tick(&mut self) {
        let now = self.state.seams.clock.now();
        if self
            .state
            .preempting
            .prune(&self.state.cache, &self.state.queue, now)
        {
            self.state
                .queue
                .ungate(Plugin::DefaultPreemption, now, gate_of!(self.state));
        }
        let is_due = self.state.queue.next_flush().is_some_and(|due| due <= now);
        if now < self.next_tick && !is_due {
            return;
        }
        self.state.queue.flush(now, gate_of!(self.state));
        if now >= self.next_tick {
            self.next_tick = now + TICK;
            self.backlog.check(&self.state.queue, now);
            self.state
                .metrics
                .sizes(self.state.queue.sizes(), self.state.cache.sizes());
            self.state.metrics.held(&self.state.queue.held);
        }
    }

    fn write_notes(&mut self) {
        while self.noting.len() < NOTES_MAX {
            // One after the other about the same pod, or the last might not be what stays.
            let mut next = self.state.notes.keys();
            let Some(uid) = next.find(|uid| !self.noting.contains_key(*uid)).cloned() else {
                return;
            };
            if let Some(note) = self.state.notes.remove(&uid) {
                let (is_over, over) = oneshot::channel();
                self.noting.insert(uid, Some(over));
                self.writer.note(note, is_over);
            }
        }
    }
}

// === deciding ===

impl Term {
    /// Decides on some pods; false if there are no more, or enough is on its way. It waits for
    /// extenders alone.
    async fn place_some(&mut self) -> bool {
        let end = self.state.seams.clock.now() + BATCH_TIME_MAX;
        for _ in 0..BATCH {
            if !self.place_next().await {
                return false;
            }
            if self.state.seams.clock.now() >= end {
                break;
            }
        }
        true
    }

    async fn place_next(&mut self) -> bool {
        let Ok(slot) = Arc::clone(&self.writer.slots).try_acquire_owned() else {
            return false;
        };
        let Some(queued) = self.state.queue.pop() else {
            return false;
        };
        let config = Arc::clone(&self.state.config);
        let pod = Arc::clone(&queued.pod);
        let Some(profile) = config.profile(&pod.scheduler_name) else {
            return true;
        };
        if pod.is_terminating() {
            let note = format!(
                "skip schedule deleting pod: {}/{}",
                pod.namespace(),
                pod.name()
            );
            let (kind, reason) = (EventType::Warning, "FailedScheduling");
            self.writer.event(&pod, kind, reason, "Scheduling", &note);
            return true;
        }
        if !self.state.cache.is_assumed(pod.uid()) {
            let (tasks, began) = (self.state.tasks.clone(), self.state.seams.clock.now());
            let span = Span::under(self.state.watched.pods.cause(&pod), "schedule")
                .with("k8s.namespace.name", pod.namespace())
                .with("k8s.pod.name", pod.name());
            let placing = span.around(self.place(queued.clone(), profile, slot));
            if let Err(panic) = tasks.isolate("scheduling cycle", placing).await
                && !self.state.in_flight.contains_key(pod.uid())
            {
                // It costs this pod. Ending the term would hand the same pod to every other master.
                self.state.vacate(&pod);
                self.failed(
                    queued,
                    format!("the scheduling cycle {panic}"),
                    profile,
                    began,
                );
            }
            let cost = self.state.seams.clock.now() - began;
            self.state.queue.charge(&pod, cost);
        }
        true
    }

    async fn place(&mut self, queued: Queued, profile: &Profile, slot: OwnedSemaphorePermit) {
        let began = self.state.seams.clock.now();
        let pod = Arc::clone(&queued.pod);
        let info = self.state.cache.prepare(&pod, &profile.defaults);
        let nominated = match self.state.queue.nominations.is_empty() {
            true => Nominated::default(),
            false => Nominated::new(
                self.state.cache.snapshot_mut(),
                self.state.queue.nominations.iter(),
            ),
        };
        let seed = self.state.seams.rng.next_u64();
        let durations = self.state.metrics.durations.clone();
        let clock = Arc::clone(&self.state.seams.clock);
        let mut laps = Laps::since(began, &durations, &*clock, &profile.name);
        let attempt = self
            .decide(&info, profile, &nominated, seed, &mut laps)
            .await;
        let snapshot = self.state.cache.snapshot();
        self.next_start = attempt.next_start;
        self.state
            .metrics
            .decided(self.state.seams.clock.now() - began);
        match attempt.decision {
            Decision::Place(placement) => {
                let reserved = reserve(snapshot, &info, profile, placement.id);
                laps.over(Point::Reserve, Code::of(&reserved));
                match reserved {
                    Ok(reservation) => {
                        self.state.cache.assume(&info, &placement.node);
                        let expected = self.state.queue.nominations.remove(pod.uid());
                        let elsewhere = expected.filter(|node| *node != placement.node);
                        self.state.unexpected(&pod, elsewhere);
                        let binding = self.reserved(queued, placement, reservation, profile, began);
                        self.writer.bind(binding, slot);
                    }
                    Err(Failure::Rejected(no)) => {
                        let plugins = [no.plugin].into_iter().collect();
                        let message = Diagnosis::of(1, vec![(placement.id, no)], None).message();
                        let nomination = Some(String::new());
                        self.unfit(queued, plugins, message, nomination, profile, began);
                    }
                    Err(Failure::Error(error)) => self.failed(queued, error, profile, began),
                }
            }
            Decision::Unfit(diagnosis) => {
                self.make_room(queued, &info, diagnosis, &nominated, profile, began)
                    .await;
            }
            Decision::Error(error) if error == NO_NODES => {
                // Every plugin may have something to say once there are nodes.
                let plugins: Plugins = profile.filters.iter().copied().collect();
                self.unfit(queued, plugins, error, Some(String::new()), profile, began);
            }
            Decision::Error(error) => self.failed(queued, error, profile, began),
        }
    }

    /// Runs PostFilter for a pod that fits nowhere.
    async fn make_room(
        &mut self,
        queued: Queued,
        info: &PodInfo,
        mut diagnosis: Diagnosis,
        nominated: &Nominated,
        profile: &Profile,
        began: Instant,
    ) {
        let plugins = diagnosis.plugins;
        // Where nobody could have made room, a nomination is void.
        let mut nomination = profile.post_filters.is_empty().then(String::new);
        if !profile.post_filters.is_empty() {
            let budgets = self.state.watched.budgets.list();
            let now = clock::now(&*self.state.seams.clock);
            let circumstances = Circumstances {
                budgets: &budgets,
                nominated,
                now,
                seed: self.state.seams.rng.next_u64(),
            };
            let snapshot = self.state.cache.snapshot();
            let durations = &self.state.metrics.durations;
            let mut laps = Laps::start(durations, &*self.state.seams.clock, &profile.name);
            let outcome = post_filter(snapshot, info, profile, &diagnosis, &circumstances);
            let outcome = self.confirm(&queued.pod, outcome, now).await;
            let code = match &outcome.eviction {
                Some(_) => Code::Success,
                None => Code::Unschedulable,
            };
            laps.over(Point::PostFilter, code);
            diagnosis.post_filter = outcome.message;
            if outcome.clears_nomination {
                nomination = Some(String::new());
            }
            if let Some(claim) = &outcome.release {
                self.writer.release_soon(claim);
            }
            let victims = outcome.eviction.as_ref().map(|one| one.victims.len());
            self.state.metrics.preempted(victims);
            if let Some(eviction) = outcome.eviction {
                nomination = Some(eviction.node.clone());
                self.evict(&queued.pod, eviction);
            }
        }
        self.unfit(
            queued,
            plugins,
            diagnosis.message(),
            nomination,
            profile,
            began,
        );
    }

    fn evict(&mut self, pod: &Arc<Pod>, mut eviction: crate::preemption::Eviction) {
        let nominated = self.state.queue.nominations.of(&eviction.node).iter();
        let losers: Vec<_> = nominated
            .filter(|one| one.priority < pod.priority)
            .map(Arc::clone)
            .collect();
        for loser in &losers {
            self.state.queue.nominations.remove(loser.uid());
        }
        // Who only waits for volumes or devices is tried again later: nothing of it runs yet.
        let (recalled, victims): (Vec<_>, Vec<_>) =
            eviction.victims.into_iter().partition(|victim| {
                self.state
                    .recall(victim.uid(), "preempted by DefaultPreemption")
            });
        eviction.victims = victims;
        for victim in &recalled {
            self.writer.preempted(pod, victim, &eviction.node, true);
        }
        if eviction
            .victims
            .iter()
            .all(|victim| victim.is_terminating())
            && losers.is_empty()
        {
            return;
        }
        self.state
            .preempting
            .start(pod.uid(), eviction.victims.clone());
        self.writer.evict(Eviction {
            preemptor: Arc::clone(pod),
            node: eviction.node,
            victims: eviction.victims,
            losers,
        });
    }

    /// A pod has to wait for something to change.
    fn unfit(
        &mut self,
        queued: Queued,
        plugins: Plugins,
        message: String,
        nomination: Option<String>,
        profile: &Profile,
        began: Instant,
    ) {
        self.state.metrics.attempted(
            "unschedulable",
            &profile.name,
            self.state.seams.clock.now() - began,
        );
        self.retry_later(queued, plugins, ("Unschedulable", message), nomination);
    }

    /// Something went wrong; the pod is tried again.
    fn failed(&mut self, queued: Queued, error: String, profile: &Profile, began: Instant) {
        tracing::warn!(pod = queued.pod.name(), %error, "cannot schedule a pod; retrying");
        self.state
            .metrics
            .attempted("error", &profile.name, self.state.seams.clock.now() - began);
        let nomination = Some(String::new());
        self.retry_later(
            queued,
            Plugins::default(),
            ("SchedulerError", error),
            nomination,
        );
    }

    fn retry_later(
        &mut self,
        queued: Queued,
        plugins: Plugins,
        (reason, message): (&'static str, String),
        nomination: Option<String>,
    ) {
        let pod = Arc::clone(&queued.pod);
        let now = self.state.seams.clock.now();
        self.state
            .queue
            .reject(queued, plugins, now, gate_of!(self.state));
        let expected = self
            .state
            .queue
            .nominations
            .add(&pod, nomination.as_deref());
        let known = self.state.queue.nominations.node_of(pod.uid());
        let left = expected.filter(|node| known != Some(&**node));
        self.state.unexpected(&pod, left);
        let (kind, event) = (EventType::Warning, "FailedScheduling");
        self.writer.event(&pod, kind, event, "Scheduling", &message);
        let note = Note {
            condition: Some((reason, message)),
            nominated: nomination,
            pod,
        };
        if is_news(&note) {
            self.state.notes.insert(note.pod.uid().to_string(), note);
        }
    }
}

// === outcomes ===

impl Term {
    fn finish(&mut self, done: Done) {
        match done {
            Done::Noted { uid } => drop(self.noting.remove(&uid)),
            // There is a slot again: the loop looks by itself.
            Done::Waits => {}
            Done::Bound { uid, bound } => self.bound(&uid, bound),
            Done::Preempted { uid, result } => {
                let wait = match result {
                    Ok(()) => OBSERVE_TIMEOUT,
                    Err(error) => {
                        tracing::warn!(uid, %error, "cannot evict preemption victims");
                        self.state.config.backoff_initial
                    }
                };
                self.state
                    .preempting
                    .written(&uid, self.state.seams.clock.now() + wait);
            }
        }
    }
}

impl State {
    fn happened(&mut self, event: &Event<'_>, concerns: impl Fn(&Pod) -> bool) {
        let now = self.seams.clock.now();
        let moved = self.queue.happened(event, concerns, now, gate_of!(self));
        if moved > 0 {
            self.metrics.came("active", &event.label(), moved);
        }
    }
}

#[cfg(test)]
mod tests;
