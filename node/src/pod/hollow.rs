//! The lifecycle of a pod on a hollow node. It is that of a real node, whose planned actions are simulated.
//!
//! A step is a pure function of the stored pod, the saved record and the time. It takes all actions that are due, so
//! a pod that starts at once costs one write. Events are dropped.

mod behaviour;
mod script;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use client::View;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use node_base::config::DEFAULT_MAX_BACKOFF;
use node_base::spec::statuses;
use ring::digest::{SHA256, digest};
use serde_json::Value;

use super::admit::Rejection;
use super::host::HostError;
use super::lifecycle::Transition;
use super::observation::Observation;
use super::plan::{self, Action, RunId};
use super::record::{Exit, Record, Run, after, phase, seconds, terminal_phase, until};
use super::resize::{Allocation, PendingResize};
use super::roles::{self, Member, Role};
use super::status::{NodeView, status};
use super::status_patch;
use crate::probes::Kind;
pub use behaviour::Behaviour;
pub(crate) use behaviour::parse_span;

/// The interval at which a deferred resize is retried, and after which a failed pull backs off.
const RETRY: Duration = Duration::from_secs(10);
/// A pod that needs more rounds of actions continues in another step.
const ROUNDS_MAX: usize = 64;
/// The exit code after SIGKILL.
const KILLED: i32 = 137;

/// A record between two steps. It is text without the pod, since a process has up to 150 000 of them.
#[derive(Debug, Clone)]
pub(crate) struct Saved(Arc<str>);

impl Saved {
    fn new(mut record: Record) -> Option<Self> {
        record.pod = Arc::default();
        Some(Self(serde_json::to_string(&record).ok()?.into()))
    }

    fn record(&self) -> Option<Record> {
        client::from_slice(self.0.as_bytes()).ok()
    }
}

/// The pod with the resources that it was granted.
pub(crate) fn granted(pod: &Arc<Pod>, saved: Option<&Saved>) -> Arc<Pod> {
    let applied = saved.and_then(Saved::record).map(|record| record.applied);
    applied
        .unwrap_or_else(|| Allocation::reported(pod))
        .apply_to(pod)
}

/// The node's state, for one pod.
pub(crate) struct Situation<'a> {
    pub(crate) host_ips: &'a [IpAddr],
    pub(crate) pod_ips: &'a [IpAddr],
    pub(crate) behaviour: &'a Behaviour,
    /// The delay of every start and exit.
    pub(crate) slow: Duration,
    /// Whether the node starts containers.
    pub(crate) starts: bool,
    pub(crate) admit_resize: &'a dyn Fn(&Pod) -> Result<(), Rejection>,
    pub(crate) now: Timestamp,
}

/// The result of a step.
#[derive(Debug, Default)]
pub(crate) struct Step {
    pub(crate) saved: Option<Saved>,
    /// A strategic merge patch of the status.
    pub(crate) report: Option<Value>,
    /// Whether to delete the pod after the report.
    pub(crate) remove: bool,
    /// The time of the next step, unless the pod changes earlier.
    pub(crate) wake: Option<Timestamp>,
}

impl Situation<'_> {
    pub(crate) fn step(&self, mut stored: Pod, saved: Option<&Saved>) -> Step {
        if terminal_phase(&stored).is_some() {
            let grace = stored.metadata.deletion_grace_period_seconds;
            return Step {
                remove: stored.is_deleted() && grace != Some(0),
                ..Step::default()
            };
        }
        // Tests write such statuses for pods that they manage themselves.
        let is_foreign = phase(&stored) != "Pending" && statuses(&stored).next().is_none();
        if is_foreign && !stored.is_deleted() {
            return Step::default();
        }
        // A container without a readiness probe would ignore `ready-after`.
        let spec = stored.spec.get_or_insert_default();
        let init = spec.init_containers.iter_mut().flatten();
        for container in init.chain(&mut spec.containers) {
            container.readiness_probe.get_or_insert_default();
        }
        let stored = Arc::new(stored);
        let mut simulation = Simulation {
            at: self,
            record: saved
                .and_then(Saved::record)
                .unwrap_or_else(|| adopt(&stored, self.now)),
            wake: None,
        };
        simulation.take_in(&stored);
        simulation.settle();
        let (mut record, wake) = (simulation.record, simulation.wake);
        // A deletion raises the generation. Leaving that to the last report saves a write.
        if stored.is_deleted() && !record.is_stopped {
            let observed = record.status().and_then(|one| one.observed_generation);
            Arc::make_mut(&mut record.pod).metadata.generation = observed;
        }
        let node = NodeView {
            ips: self.host_ips,
            runtime_name: "containerd",
            has_recursive_read_only: true,
            device_health: &|_| Vec::new(),
        };
        let others = record.status().and_then(|one| one.conditions.as_deref());
        let own = status(&record, others.unwrap_or_default(), &node, self.now);
        Step {
            report: status_patch::patch(&stored, &own),
            remove: stored.is_deleted() && record.is_stopped,
            saved: Saved::new(record),
            wake,
        }
    }
}

/// The record of a pod that is new to this process. The containers in its status still run.
fn adopt(stored: &Arc<Pod>, now: Timestamp) -> Record {
    let mut record = Record::new(stored.clone(), "", now);
    record.applied = Allocation::reported(stored);
    let histories = record.containers.values_mut();
    for run in histories.filter_map(|history| history.run.as_mut()) {
        run.spec_image = Some(run.image.clone());
        record.sandbox_id = Some(String::new());
    }
    record
}

/// A record during a step.
struct Simulation<'a> {
    at: &'a Situation<'a>,
    record: Record,
    wake: Option<Timestamp>,
}

impl Simulation<'_> {
    fn next(&mut self) -> Transition<'_> {
        Transition::new(&mut self.record, self.at.now)
    }

    /// Whether a time has come. If not, the step ends with a wake-up for it.
    fn is_due(&mut self, time: Timestamp) -> bool {
        if self.at.now < time && time < self.wake.unwrap_or(Timestamp::MAX) {
            self.wake = Some(time);
        }
        time <= self.at.now
    }

    /// Takes in the spec, with its resources if the node grants them, and a deletion.
    fn take_in(&mut self, stored: &Arc<Pod>) {
        let (now, record) = (self.at.now, &mut self.record);
        let is_resized = Allocation::of(stored) != record.applied;
        let refusal = is_resized.then(|| (self.at.admit_resize)(stored).err());
        record.pending_resize = refusal.flatten().map(PendingResize::from);
        record.pod = match record.pending_resize {
            Some(_) => record.applied.apply_to(stored),
            None => stored.clone(),
        };
        if let Some(end) = &stored.metadata.deletion_timestamp {
            // The deletion may be older than this process. Its time has whole seconds.
            let left = until(now, after(end.0, Duration::from_secs(1)));
            let grace = deletion_grace(stored).min(left);
            self.next().terminate(grace, None, None);
        }
    }

    /// Plans and acts until no action is due.
    fn settle(&mut self) {
        let (at, pod) = (self.at, self.record.pod.clone());
        let start_after = at.behaviour.start_after(&pod).saturating_add(at.slow);
        let start = after(self.record.start_time, start_after);
        let is_prepared = at.starts && (start <= at.now || self.record.sandbox_id.is_some());
        for _ in 0..ROUNDS_MAX {
            self.next().advance();
            let situation = plan::Situation {
                record: &self.record,
                seen: &Observation::default(),
                running: &BTreeSet::new(),
                is_prepared,
                holds_claims: false,
                is_gone: false,
                now: at.now,
            };
            self.wake = None;
            if situation.has_stopped() {
                (self.record.is_stopped, self.record.sandbox_id) = (true, None);
                return;
            }
            let plan = situation.plan();
            let mut has_acted = false;
            for action in plan.actions {
                has_acted |= self.act(&pod, action, start).is_some();
            }
            if !has_acted {
                let pending = self.record.pending_resize.as_ref();
                let retry = pending.filter(|one| one.is_deferred());
                let retry = retry.map(|_| after(at.now, RETRY));
                for time in plan.wake_at.into_iter().chain(retry) {
                    self.is_due(time);
                }
                return;
            }
        }
        self.wake = Some(at.now);
    }

    /// Completes an action; `None` if it has not ended yet.
    fn act(&mut self, pod: &Pod, action: Action, start: Timestamp) -> Option<()> {
        match action {
            Action::Prepare => (self.at.starts && self.is_due(start)).then_some(())?,
            Action::RunSandbox { .. } => {
                self.record.sandbox_id = Some(String::new());
                self.record.pod_ips = self.at.pod_ips.to_vec();
            }
            Action::Start {
                container, attempt, ..
            } => self.start(&roles::member(pod, &container)?, attempt),
            Action::PostStart(run) => self.next().ran_post_start(&run.container, &run.id, true),
            Action::PreStop(run) => self.record.live_mut(&run.container)?.ran_pre_stop = true,
            Action::Probe(run, kind) => self.probe(pod, &run, kind)?,
            Action::AwaitExit(run) => {
                let member = roles::member(pod, &run.container)?;
                let since = self.record.live(member.name())?.started_at?;
                let (span, code) = self.at.behaviour.exit(pod, &member)?;
                self.exit(&member, after(after(since, span), self.at.slow), code)?;
            }
            Action::Stop { id, deadline } => self.stop(pod, &id, deadline?)?,
            Action::Resize => self.next().resized(Allocation::of(pod), None),
            // There is nothing to clean up.
            Action::StopSandbox { .. }
            | Action::RemoveContainer { .. }
            | Action::RemoveSandbox { .. }
            | Action::Unprepare
            | Action::Release
            | Action::Purge => return None,
        }
        Some(())
    }

    fn start(&mut self, member: &Member<'_>, attempt: u32) {
        let (name, image) = (member.name(), member.image());
        if self.at.behaviour.unpullable.is_match(image) {
            let history = self.record.containers.get(name);
            let is_retry = history.is_some_and(|one| one.pending_error(member).is_some());
            let error = pull_error(image, is_retry);
            return self.next().start_failed(name, attempt, image, error);
        }
        let run = Run {
            id: fingerprint(&format!("{} {name} {attempt}", self.record.pod.uid())),
            attempt,
            spec_image: Some(image.into()),
            image: image.into(),
            image_id: format!("{}@sha256:{}", repository(image), fingerprint(image)),
            started_at: Some(self.at.now),
            ..Run::default()
        };
        self.next().observed_run(member, run, DEFAULT_MAX_BACKOFF);
    }

    fn probe(&mut self, pod: &Pod, run: &RunId, kind: Kind) -> Option<()> {
        let member = roles::member(pod, &run.container)?;
        let live = self.record.live(member.name())?;
        let (span, passes) = self.at.behaviour.verdict(pod, &member, kind)?;
        let is_news = match kind {
            Kind::Startup => true,
            Kind::Liveness => !passes,
            Kind::Readiness => passes && !live.passed_readiness,
        };
        let time = after(live.started_at?, span);
        (is_news && self.is_due(time))
            .then(|| self.next().probed(&run.container, &run.id, kind, passes))
    }

    /// Only a deletion takes time.
    fn stop(&mut self, pod: &Pod, id: &str, deadline: Timestamp) -> Option<()> {
        let (member, run) = roles::members(pod).find_map(|member| {
            let run = self.record.live(member.name())?;
            (run.id == id).then_some((member, run))
        })?;
        let (time, obeys) = if pod.is_deleted() {
            let (grace, span) = (deletion_grace(pod), self.at.behaviour.stop_after(pod));
            let early = grace.saturating_sub(span.unwrap_or(grace));
            let time = deadline.checked_sub(early).unwrap_or(deadline);
            (after(time, self.at.slow), span.is_some())
        } else {
            let obeys = member.role != Role::Regular || run.has_old_image(&member);
            (self.at.now, obeys)
        };
        self.exit(&member, time, if obeys { 0 } else { KILLED })
    }

    fn exit(&mut self, member: &Member<'_>, time: Timestamp, code: i32) -> Option<()> {
        let exit = Exit {
            code,
            reason: if code == 0 { "Completed" } else { "Error" }.into(),
            message: String::new(),
            at: self.at.now,
        };
        self.is_due(time).then(|| self.next().exited(member, exit))
    }
}

fn deletion_grace(pod: &Pod) -> Duration {
    seconds(pod.metadata.deletion_grace_period_seconds.unwrap_or(0))
}

/// The second failure is the last, so that such pods cost no further writes.
fn pull_error(image: &str, is_retry: bool) -> HostError {
    let cause = format!(
        "failed to pull and unpack image \"{image}\": failed to resolve reference \"{image}\": {image}: not found"
    );
    let back_off = format!("Back-off pulling image \"{image}\": ErrImagePull: {cause}");
    let (error, delay) = match is_retry {
        false => (HostError::new("ErrImagePull", cause), RETRY),
        true => (HostError::new("ImagePullBackOff", back_off), Duration::MAX),
    };
    HostError {
        retry_after: Some(delay),
        ..error
    }
}

/// An image without its tag.
fn repository(image: &str) -> &str {
    let image = image.split_once('@').map_or(image, |(name, _)| name);
    match image.rsplit_once(':') {
        Some((name, tag)) if !tag.contains('/') => name,
        _ => image,
    }
}

fn fingerprint(text: &str) -> String {
    hex::encode(digest(&SHA256, text.as_bytes()))
}
