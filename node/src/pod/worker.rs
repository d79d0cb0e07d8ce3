//! The loop of one pod: observe, advance the record, save it, publish the status, act.

use std::sync::Arc;
use std::time::Duration;

use client::{EventType, View};
use futures::FutureExt;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use node_base::pod_table::PodEntry;
use node_base::spec::{PodExt, is_static};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use super::actions::{Job, Outcome};
use super::jobs::Jobs;
use super::lifecycle::{Notice, Transition, grace_period};
use super::observation::{Observation, observe};
use super::plan::{Action, Plan, Situation};
use super::record::{Record, seconds, terminal_phase, until};
use super::resize::{self, Allocation, PendingResize};
use super::signals::{Mail, Signals, Source};
use super::status::{NodeView, before_terminal_phase, status};
use super::timing::Timing;
use super::trace::PodTrace;
use super::writer::{self, Report};
use super::{Services, clock_steps, record_file};
use crate::clock::uptime;
use crate::server::count_terminations;

/// A hung runtime must not hold up probe verdicts for longer.
const OBSERVE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which a failed observation or a deferred resize is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Deadlines are checked at least this often, since timers stop while the machine is suspended.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Worker {
    services: Arc<Services>,
    signals: Arc<Signals>,
    record: Arc<Record>,
    saved: Option<Arc<Record>>,
    seen: Observation,
    /// `seen` may lack the effect of an action that has ended.
    is_stale: bool,
    is_prepared: bool,
    /// As of the last plan; see [`Situation::holds_claims`].
    holds_claims: bool,
    jobs: Jobs,
    reports: watch::Sender<Option<Report>>,
}

impl Worker {
    pub(super) fn new(services: Arc<Services>, signals: Arc<Signals>, record: Record) -> Self {
        let (reports, receiver) = watch::channel(None);
        let ctx = &services.ctx;
        ctx.spawn_transient(
            "pod status",
            writer::run(ctx.clone(), receiver, signals.is_unreported.clone()),
        );
        Self {
            services,
            signals,
            record: Arc::new(record),
            saved: None,
            seen: Observation::default(),
            is_stale: true,
            is_prepared: false,
            holds_claims: false,
            jobs: Jobs::default(),
            reports,
        }
    }

    /// Runs until the pod is gone from its source and from the machine.
    pub(super) async fn run(mut self) {
        let ctx = self.services.ctx.clone();
        let mut timing = Timing::new(&self.record);
        let mut trace = PodTrace::new();
        loop {
            timing.before_sync();
            let mail = self.signals.take();
            let span = trace.before_sync(&mail.source, &self.services.admission.api_pods);
            let wake_at = spans::scoped(span, self.sync(mail)).await;
            trace.after_sync(&self.record.pod);
            timing.after_sync(&self.record, &self.jobs.running());
            let mut ended = tokio::select! {
                () = self.signals.posted() => None,
                () = sleep_until(wake_at) => None,
                ended = self.jobs.next(&ctx) => Some(ended),
            };
            while let Some((action, outcome)) = ended {
                if matches!((&action, &outcome), (Action::Purge, Outcome::Done)) {
                    return;
                }
                self.ended(action, outcome);
                ended = self.jobs.next(&ctx).now_or_never();
            }
        }
    }

    /// Returns the time of the next sync.
    async fn sync(&mut self, mail: Mail) -> Instant {
        self.is_stale |= mail.has_runtime_changed;
        if self.is_stale {
            self.observe().await;
        }
        let source = mail.source.clone();
        self.take_in(mail);
        let (now, planned_at) = (self.now(), Instant::now());
        let plan = self.plan(&source, now);
        self.update_status(&source, now);
        self.save().await;
        self.publish(&source);

        let job = |failures, cancel| Job {
            services: self.services.clone(),
            record: self.record.clone(),
            sandbox_attempt: self
                .seen
                .sandboxes
                .last()
                .map_or(0, |sandbox| sandbox.attempt),
            is_sandbox_used: self
                .seen
                .containers
                .iter()
                .any(|one| Some(&one.sandbox_id) == self.record.sandbox_id.as_ref()),
            failures,
            signals: self.signals.clone(),
            cancel,
        };
        // Probes go on while the runtime is down; anything else would act on an old observation.
        let may_start = |action: &Action| !self.is_stale || matches!(action, Action::Probe(..));
        let retry_at = self
            .jobs
            .reconcile(&self.services.ctx, &plan.actions, may_start, job);

        let is_deferred = self
            .record
            .pending_resize
            .as_ref()
            .is_some_and(PendingResize::is_deferred);
        let interval = if self.is_stale || is_deferred {
            RETRY_INTERVAL
        } else {
            RESYNC_INTERVAL
        };
        let delay = plan
            .wake_at
            .map_or(interval, |at| until(now, at).min(interval));
        let wake_at = planned_at + delay;
        retry_at.map_or(wake_at, |retry_at| retry_at.min(wake_at))
    }

    /// The wall clock, with the record corrected for its steps.
    fn now(&mut self) -> Timestamp {
        let (now, uptime) = (self.services.ctx.now(), uptime());
        clock_steps::correct(Arc::make_mut(&mut self.record), now, uptime);
        now
    }

    async fn observe(&mut self) {
        let Services { ctx, runtime, .. } = &*self.services;
        // The node's Ready condition reports a runtime that is down.
        let Ok(Ok(seen)) = timeout(OBSERVE_TIMEOUT, observe(ctx, &**runtime, &self.record)).await
        else {
            return;
        };
        let max_backoff = ctx.config.max_restart_backoff;
        let is_creating = self
            .jobs
            .running()
            .iter()
            .any(|action| matches!(action, Action::RunSandbox { .. }));
        self.change(|next| next.observed(&seen, is_creating, max_backoff));
        (self.seen, self.is_stale) = (seen, false);
    }

    fn take_in(&mut self, mail: Mail) {
        if let Source::Present { pod, .. } = &mail.source {
            self.take_spec(pod);
            let is_shutting_down = *self.services.ctx.is_shutting_down.borrow();
            if self.record.is_suspended && self.record.is_released && !is_shutting_down {
                self.is_prepared = false;
                self.change(|next| next.resume());
            }
        }
        let (grace, is_stale) = (grace_period(&self.record), self.is_stale);
        let is_static = is_static(&self.record.pod);
        self.change(|next| {
            match &mail.source {
                Source::Unknown => {}
                Source::Gone if is_static => next.terminate(grace, None, None),
                Source::Gone => next.terminate(Duration::ZERO, None, None),
                Source::Present { pod, .. } => {
                    if pod.is_deleted() || terminal_phase(pod).is_some() {
                        let grace = pod
                            .metadata
                            .deletion_grace_period_seconds
                            .map_or(grace, seconds);
                        next.terminate(grace, None, terminal_phase(pod));
                    }
                }
            }
            if let Some((grace, failure)) = mail.eviction {
                next.evict(grace, failure);
            }
            if let Some(limit) = mail.shutdown {
                next.shut_down(limit);
            }
            for ((run, kind), passed) in mail.verdicts {
                next.probed(&run.container, &run.id, kind, passed);
            }
            if !is_stale {
                next.advance();
            }
        });
    }

    /// Adopts the source's spec, with its resources if the node can grant them.
    fn take_spec(&mut self, desired: &Arc<Pod>) {
        let allocated = Allocation::of(&self.record.pod);
        let mut pending = None;
        let mut pod = desired.clone();
        if Allocation::of(desired) != allocated {
            let grant = self
                .record
                .termination
                .is_none()
                .then(|| self.services.admission.resize(desired));
            match grant {
                Some(Ok(())) => self.event(
                    EventType::Normal,
                    "ResizeStarted",
                    resize::describe("started", desired, None),
                ),
                denied => {
                    pod = allocated.apply_to(desired);
                    pending = denied.and_then(Result::err);
                }
            }
        }
        let reason =
            |pending: &Option<PendingResize>| pending.as_ref().map(|one| one.reason.clone());
        if let Some(new) = pending
            .as_ref()
            .filter(|_| reason(&pending) != reason(&self.record.pending_resize))
        {
            let message = resize::describe(&new.reason, desired, Some(&new.message));
            self.event(
                EventType::Warning,
                &format!("Resize{}", new.reason),
                message,
            );
        }
        // The version changes with every status write, and would cause a save each time.
        let mut metadata = pod.metadata.clone();
        metadata.resource_version.iter_mut().for_each(String::clear);
        if metadata != self.record.pod.metadata || pod.spec != self.record.pod.spec {
            let status = self.record.pod.status.clone();
            Arc::make_mut(&mut self.record).pod = Arc::new(Pod {
                metadata,
                spec: pod.spec.clone(),
                status,
            });
            self.update_host();
        }
        if !pending.as_ref().is_some_and(PendingResize::is_deferred) {
            self.services.admission.withdraw_resize(desired);
        }
        if pending != self.record.pending_resize {
            Arc::make_mut(&mut self.record).pending_resize = pending;
        }
    }

    fn update_host(&self) {
        if self.is_prepared && !self.record.is_stopped {
            self.services.host.update(&self.record.applied_pod());
        }
    }

    fn plan(&mut self, source: &Source, now: Timestamp) -> Plan {
        self.holds_claims =
            self.record.is_stopped && self.services.host.holds_claims(&self.record.pod);
        let running = self.jobs.running();
        let situation = Situation {
            record: &self.record,
            seen: &self.seen,
            running: &running,
            is_prepared: self.is_prepared,
            holds_claims: self.holds_claims,
            is_gone: matches!(source, Source::Gone),
            now,
        };
        if self.is_stale || self.record.is_stopped || !situation.has_stopped() {
            return situation.plan();
        }
        Arc::make_mut(&mut self.record).is_stopped = true;
        self.plan(source, now)
    }

    fn ended(&mut self, action: Action, outcome: Outcome) {
        self.is_stale |= action.affects_runtime();
        let record = Arc::make_mut(&mut self.record);
        match (action, outcome) {
            (_, Outcome::Cancelled) => {}
            (Action::Prepare, Outcome::Done) => {
                self.is_prepared = true;
                self.update_host();
            }
            (
                Action::Start {
                    container,
                    attempt,
                    image,
                },
                Outcome::StartFailed(error),
            ) => self.change(|next| next.start_failed(&container, attempt, &image, error)),
            (Action::PostStart(run), outcome) => {
                let succeeded = matches!(outcome, Outcome::Done);
                self.change(|next| next.ran_post_start(&run.container, &run.id, succeeded));
            }
            (Action::PreStop(run), _) => {
                if let Some(run) = record
                    .live_mut(&run.container)
                    .filter(|live| live.id == run.id)
                {
                    run.ran_pre_stop = true;
                }
            }
            (Action::AwaitExit(run), Outcome::ExitUnreported) => {
                if let Some(run) = record
                    .live_mut(&run.container)
                    .filter(|live| live.id == run.id)
                {
                    run.is_dead = true;
                }
            }
            (Action::StopSandbox { id }, Outcome::Done) => {
                record.stopped_sandboxes.insert(id);
            }
            (Action::Release, Outcome::Done) => record.is_released = true,
            (Action::Resize, Outcome::Resized(allocation, error)) => {
                self.change(|next| next.resized(allocation, error));
                self.update_host();
            }
            _ => {}
        }
    }

    fn change(&mut self, change: impl FnOnce(&mut Transition<'_>)) {
        let now = self.now();
        let mut transition = Transition::new(Arc::make_mut(&mut self.record), now);
        change(&mut transition);
        for Notice {
            container,
            kind,
            reason,
            message,
        } in transition.notices
        {
            let pod = &self.record.pod;
            let subject =
                container.map_or_else(|| pod.reference(), |name| pod.container_reference(&name));
            self.services
                .ctx
                .recorder
                .event(&subject, kind, reason, message);
        }
    }

    fn event(&self, kind: EventType, reason: &str, message: String) {
        self.services
            .ctx
            .recorder
            .event(&self.record.pod.reference(), kind, reason, message);
    }

    fn update_status(&mut self, source: &Source, now: Timestamp) {
        let Services {
            ctx,
            host,
            runtime_name,
            admission,
            ..
        } = &*self.services;
        let node = NodeView {
            ips: &ctx.node_ips(),
            runtime_name,
            has_recursive_read_only: host.has_recursive_read_only(&self.record.pod),
            device_health: &|container| admission.devices.health(&self.record.pod, container),
        };
        let stored = source.stored().and_then(|stored| stored.status.as_ref());
        let others = stored.and_then(|status| status.conditions.as_deref());
        let mut status = status(&self.record, others.unwrap_or_default(), &node, now);
        // The control plane names the pod's claims here, and the record keeps them for a restart.
        if let Some(known) = stored.or(self.record.status()) {
            status.resource_claim_statuses = known.resource_claim_statuses.clone();
            status.extended_resource_claim_status = known.extended_resource_claim_status.clone();
        }
        if self.record.status() != Some(&status) {
            let old = self.record.pod.clone();
            Arc::make_mut(&mut Arc::make_mut(&mut self.record).pod).status = Some(status);
            count_terminations(&old, &self.record.pod);
        }
    }

    /// A full disk must not keep pods from stopping, so a failure is only logged.
    async fn save(&mut self) {
        if self.saved.as_ref() == Some(&self.record) || self.jobs.running().contains(&Action::Purge)
        {
            return;
        }
        match record_file::save(&self.services.ctx, &self.record).await {
            Ok(()) => self.saved = Some(self.record.clone()),
            Err(error) => {
                let pod = client::Key::of(&*self.record.pod);
                tracing::warn!(%pod, %error, "cannot save the pod's record; check the node's disk");
            }
        }
    }

    fn publish(&self, source: &Source) {
        let record = &self.record;
        let mirror = source
            .stored()
            .filter(|stored| stored.uid() != record.pod.uid());
        // An orphan has only a UID.
        if !record.pod.name().is_empty() {
            self.services.table.publish(PodEntry {
                mirror_uid: mirror.map(|mirror| mirror.uid().into()),
                ..record.entry()
            });
        }
        let mut network = record.network_update(source.stored().map(|stored| &**stored));
        // Until the runtime has confirmed it, the sandbox may be from before a reboot.
        network.sandbox = network.sandbox.filter(|_| !self.is_stale);
        self.services.host.track_network(&network);
        self.signals.is_stopped.send_replace(record.is_stopped);
        let is_released = record.is_released && !self.holds_claims;
        self.signals.is_released.send_replace(is_released);
        // A mirror pod must not leave a terminal phase, so it never shows a suspension.
        let stored = source.stored().filter(|_| !record.is_suspended);
        let report = stored.map(|stored| Report {
            stored: stored.clone(),
            own: match self.holds_claims {
                true => before_terminal_phase(record),
                false => record.pod.clone(),
            },
            may_delete: is_released && mirror.is_none(),
            span: spans::current(),
        });
        self.reports.send_replace(report);
    }
}
