//! Gives each pod a worker: pods of the API, static pods, and orphans that only the machine has.
//! Nothing is an orphan before its source has been read completely.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use client::{EventType, View};
use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use node_base::spec::{PodExt, is_static};
use seams::{Duty, Evidence, lock};
use tokio::sync::{Notify, watch};
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::admit::Rejection;
use super::lifecycle::Transition;
use super::record::{Failure, Record, phase, seconds};
use super::signals::{Signals, Source};
use super::static_pods::{StaticPod, is_mirror};
use super::worker::Worker;
use super::workers::{Handle, Workers};
use super::{Services, host_ports, record_file, relist};
use crate::devices::cpus;

/// The interval of the search for directories and cgroups without a pod.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// The delay before a worker that panicked starts again.
const PANIC_DELAY: Duration = Duration::from_secs(10);

/// Clones share the workers.
#[derive(Clone)]
pub(crate) struct Manager {
    services: Arc<Services>,
    workers: Workers,
    /// A source has changed, or a worker has ended.
    changed: Arc<Notify>,
}

/// The pods that the sources have.
struct Sources {
    pods: BTreeMap<String, Source>,
    /// The UIDs of API pods that cannot be read. They are not gone.
    unreadable: BTreeSet<String>,
    has_api: bool,
    has_static: bool,
}

impl Manager {
    pub(crate) const DUTY: Duty =
        Duty::new("pod-workers", "give each pod a worker").every(SWEEP_INTERVAL);

    pub(crate) fn new(services: Services, workers: Workers) -> Self {
        Self {
            services: Arc::new(services),
            workers,
            changed: Arc::default(),
        }
    }

    /// Adopts the pods on record, then follows the sources and the runtime.
    pub(crate) async fn run(
        self,
        mut static_pods: watch::Receiver<Option<Vec<StaticPod>>>,
        evidence: Evidence,
    ) {
        let ctx = &self.services.ctx;
        let admission = &self.services.admission;
        let (mut addresses, mut stale) =
            (ctx.addresses.subscribe(), ctx.stale_sandboxes.subscribe());
        let mut device_health = ctx.device_health.subscribe();
        let mut leftovers = self.adopt().await;
        let table = self.services.table.clone();
        let evictions = host_ports::evict_captures(ctx.clone(), table, self.workers.clone());
        let duty = Duty::new(
            "protected-host-ports",
            "evict pods from protected host ports",
        );
        ctx.keep(duty, |evidence| evidence.each_poll(evictions));
        let changed = self.changed.clone();
        let _pods = admission
            .api_pods
            .on_change(move |_, _| changed.notify_one());
        let changed = self.changed.clone();
        let _node = admission.node.on_change(move |_, _| changed.notify_one());
        let workers = self.workers.clone();
        let (in_runtime, mut listed) = watch::channel(BTreeSet::new());
        let wake = move |uid: &str| {
            if let Some(signals) = workers.signals(uid) {
                signals.runtime_changed();
            }
        };
        ctx.keep(relist::DUTY, |evidence| {
            let runtime = self.services.runtime.clone();
            relist::run(runtime, ctx.relists.clone(), in_runtime, wake, evidence)
        });
        let mut sweep = interval(SWEEP_INTERVAL);
        sweep.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ctx.sync_loop.record();
            evidence.succeeded();
            let sources = self.sources(static_pods.borrow_and_update().as_deref());
            self.dispatch(&sources);
            if sources.has_api && sources.has_static {
                self.remove_orphans(&sources, std::mem::take(&mut leftovers));
            }
            tokio::select! {
                () = self.changed.notified() => {}
                () = admission.api_pods.synced(), if !sources.has_api => {}
                Ok(()) = static_pods.changed() => {}
                Ok(()) = addresses.changed() => self.workers.observe_again(),
                Ok(()) = stale.changed() => self.workers.observe_again(),
                Ok(()) = device_health.changed() => self.workers.renew_statuses(),
                Ok(()) = listed.changed() => leftovers.extend(listed.borrow().iter().cloned()),
                _ = sweep.tick() => leftovers.extend(self.services.host.pod_uids().await),
            }
        }
    }

    /// Starts the workers of the pods that ran in this boot. After a reboot a pod may be running
    /// elsewhere, so it waits for its source. Returns the UIDs of all records.
    pub(super) async fn adopt(&self) -> BTreeSet<String> {
        let Services {
            ctx,
            table,
            boot_id,
            ..
        } = &*self.services;
        let uids = record_file::uids(ctx).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot list the pod records; pods are adopted once the API is reachable");
            Vec::new()
        });
        for uid in &uids {
            let record = record_file::load(ctx, uid).await;
            if let Some(record) = record.filter(|record| record.boot_id == *boot_id) {
                table.publish(record.entry());
                self.spawn(record.pod, Source::Unknown);
            }
        }
        table.set_adopted();
        uids.into_iter().collect()
    }

    fn sources(&self, static_pods: Option<&[StaticPod]>) -> Sources {
        let informer = &self.services.admission.api_pods;
        let has_api = informer.is_synced();
        // Before the list: a pod that becomes readable in between is in both, never in neither.
        let unreadable = informer.unreadable().into_iter();
        let unreadable = unreadable
            .filter_map(|pod| pod.metadata.uid.clone())
            .collect();
        let api_pods = informer
            .list()
            .into_iter()
            .filter(|pod| has_api && !is_mirror(pod));
        let api_pods = api_pods.map(|pod| (pod.clone(), Some(pod)));
        let from_files = static_pods.into_iter().flatten();
        let from_files = from_files.map(|one| (one.pod.clone(), one.mirror.clone()));
        let entry =
            |(pod, stored): (Arc<Pod>, _)| (pod.uid().to_string(), Source::Present { pod, stored });
        Sources {
            pods: api_pods.chain(from_files).map(entry).collect(),
            unreadable,
            has_api,
            has_static: static_pods.is_some(),
        }
    }

    fn dispatch(&self, sources: &Sources) {
        let workers = lock(&self.workers.0).clone();
        for (uid, handle) in &workers {
            let is_read = match handle.static_name {
                Some(_) => sources.has_static,
                None => sources.has_api && !sources.unreadable.contains(uid),
            };
            match sources.pods.get(uid) {
                Some(source) => handle.signals.set_source(source.clone()),
                None if is_read => handle.signals.set_source(Source::Gone),
                None => {}
            }
        }
        let has_node = !self.services.admission.node.is_empty();
        let may_start = |pod: &Pod| match static_name(pod) {
            Some(name) => workers
                .values()
                .all(|one| one.static_name.as_ref() != Some(&name)),
            None => has_node,
        };
        let new = sources
            .pods
            .iter()
            .filter_map(|(uid, source)| match source {
                Source::Present { pod, .. } if !workers.contains_key(uid) && may_start(pod) => {
                    Some((pod, source))
                }
                _ => None,
            });
        let mut new: Vec<_> = new.collect();
        new.sort_by_key(|(pod, _)| &pod.metadata.creation_timestamp);
        for (pod, source) in new {
            self.spawn(pod.clone(), source.clone());
        }
    }

    fn remove_orphans(&self, sources: &Sources, candidates: BTreeSet<String>) {
        for uid in candidates {
            let exists = sources.pods.contains_key(&uid) || sources.unreadable.contains(&uid);
            if !exists && self.workers.signals(&uid).is_none() {
                let mut pod = Pod::default();
                pod.metadata.uid = Some(uid);
                self.spawn(Arc::new(pod), Source::Gone);
            }
        }
    }

    fn spawn(&self, pod: Arc<Pod>, source: Source) {
        let uid = pod.uid().to_string();
        // UIDs become paths, and those of orphans come from labels that any CRI client can set.
        if uid.is_empty()
            || !uid
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        {
            return;
        }
        let signals = Arc::new(Signals::default());
        signals.set_source(source);
        let handle = Handle {
            signals: signals.clone(),
            static_name: static_name(&pod),
        };
        lock(&self.workers.0).insert(uid.clone(), handle);
        let manager = self.clone();
        self.services.ctx.spawn_transient("pod worker", async move {
            let tasks = &manager.services.ctx.tasks;
            while tasks.isolate("pod worker", Box::pin(manager.work(&pod, &signals))).await.is_err() {
                tracing::error!(pod = %client::Key::of(&*pod), "the pod's worker panicked; restarting it");
                sleep(PANIC_DELAY).await;
            }
            manager.services.table.remove(&uid);
            lock(&manager.workers.0).remove(&uid);
            manager.changed.notify_one();
        });
    }

    async fn work(&self, pod: &Arc<Pod>, signals: &Arc<Signals>) {
        let Services { ctx, boot_id, .. } = &*self.services;
        let mut record = match record_file::load(ctx, pod.uid()).await {
            Some(record) => record,
            None => self.admitted(pod, signals).await,
        };
        if record.boot_id != *boot_id {
            record.boot_id.clone_from(boot_id);
            record.boot_time = None;
        }
        Worker::new(self.services.clone(), signals.clone(), record)
            .run()
            .await;
    }

    /// The first record of a pod. One that has already started or ended is not admitted again.
    async fn admitted(&self, pod: &Arc<Pod>, signals: &Signals) -> Record {
        let Services { ctx, boot_id, .. } = &*self.services;
        let mut record = Record::new(pod.clone(), boot_id, ctx.now());
        if matches!(signals.source(), Source::Gone) || pod.is_deleted() || phase(pod) != "Pending" {
            return record;
        }
        if let Err(Rejection { reason, message }) = self.admit(pod).await {
            cpus::count_rejection(&reason);
            ctx.recorder
                .event(&pod.reference(), EventType::Warning, &reason, &message);
            let failure = Failure {
                reason,
                message: format!("Pod was rejected: {message}"),
                is_disruption: false,
            };
            record.is_rejected = true;
            Transition::new(&mut record, ctx.now()).terminate(Duration::ZERO, Some(failure), None);
        }
        record
    }

    async fn admit(&self, pod: &Arc<Pod>) -> Result<(), Rejection> {
        let Services {
            ctx,
            table,
            admission,
            ..
        } = &*self.services;
        let denial = match admission.admit(pod).await {
            Ok(()) => return Ok(()),
            Err(denial) if denial.victims.is_empty() => return Err(denial.rejection),
            Err(denial) => denial,
        };
        let is_victim = |pod: &Arc<Pod>| denial.victims.iter().any(|uid| uid == pod.uid());
        let victims = table
            .list()
            .into_iter()
            .map(|entry| entry.pod)
            .filter(is_victim);
        let preempt = |victim: Arc<Pod>| async move {
            let message = "Preempted in order to admit critical pod";
            ctx.recorder.event(
                &victim.reference(),
                EventType::Warning,
                "Preempting",
                message,
            );
            let failure = Failure {
                reason: "Preempting".into(),
                message: message.into(),
                is_disruption: true,
            };
            let grace = victim.pod_spec().termination_grace_period_seconds;
            self.workers
                .stop(
                    victim.uid(),
                    grace.map(seconds).unwrap_or_default(),
                    failure,
                )
                .await;
        };
        join_all(victims.map(preempt)).await;
        admission
            .admit(pod)
            .await
            .map_err(|denial| denial.rejection)
    }
}

fn static_name(pod: &Pod) -> Option<client::Key> {
    is_static(pod).then(|| client::Key::of(pod))
}
