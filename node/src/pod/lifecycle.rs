//! The state transitions of a pod: pure functions from a record and news to the next record and
//! the events to emit. `plan` derives the actions from the result.

use std::time::Duration;

use client::{EventType, View};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Probe;
use node_base::spec::{PodExt, is_static};
use seams::Backoff;

use super::host::HostError;
use super::observation::Observation;
use super::record::{
    Exit, Failure, PendingStart, Record, Run, SHUTDOWN_REASON, Termination, after, seconds,
    shifted, until,
};
use super::resize::{self, Allocation};
use super::roles::{self, Member, OnExit, Role};
use crate::probes::Kind;
use crate::runtime::cri::ContainerState;

pub(super) const RESTARTING_ALL: &str = "RestartingAllContainers";
pub(super) const RESTARTING_ALL_MESSAGE: &str =
    "The container is removed because RestartAllContainers in place";

/// The back-off of the second restart; the first has none.
const INITIAL_BACKOFF: Duration = Duration::from_secs(10);
/// A run of this length resets the back-off.
const STABLE_RUN: Duration = Duration::from_secs(600);
const DEFAULT_GRACE_SECONDS: i64 = 30;

/// An event about the pod or one of its containers.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Notice {
    pub(super) container: Option<String>,
    pub(super) kind: EventType,
    pub(super) reason: &'static str,
    pub(super) message: String,
}

/// A record under change.
pub(super) struct Transition<'r> {
    record: &'r mut Record,
    now: Timestamp,
    pub(super) notices: Vec<Notice>,
}

/// The exit of a container that the runtime no longer has.
pub(super) fn lost(now: Timestamp) -> Exit {
    Exit {
        code: 137,
        reason: "ContainerStatusUnknown".into(),
        message: "The container could not be located when the pod was terminated".into(),
        at: now,
    }
}

/// The end of `activeDeadlineSeconds`.
pub(super) fn active_deadline(record: &Record) -> Option<Timestamp> {
    let limit = record.pod.pod_spec().active_deadline_seconds?;
    Some(after(
        shifted(record.start_time, record.start_shift),
        seconds(limit),
    ))
}

pub(super) fn grace_period(record: &Record) -> Duration {
    let grace = record.pod.pod_spec().termination_grace_period_seconds;
    seconds(grace.unwrap_or(DEFAULT_GRACE_SECONDS))
}

impl<'r> Transition<'r> {
    pub(super) fn new(record: &'r mut Record, now: Timestamp) -> Self {
        Self {
            record,
            now,
            notices: Vec::new(),
        }
    }

    fn notice(
        &mut self,
        container: Option<&str>,
        kind: EventType,
        reason: &'static str,
        message: String,
    ) {
        self.notices.push(Notice {
            container: container.map(String::from),
            kind,
            reason,
            message,
        });
    }

    /// Ends the pod. A later call can only shorten the grace period; the first cause counts.
    pub(super) fn terminate(
        &mut self,
        grace: Duration,
        failure: Option<Failure>,
        phase: Option<&str>,
    ) {
        let deadline = after(self.now, grace);
        let termination = self.record.termination.get_or_insert(Termination {
            deadline,
            failure,
            phase: None,
        });
        termination.deadline = termination.deadline.min(deadline);
        if let Some(phase) = phase {
            termination.phase = Some(phase.into());
        }
    }

    /// Fails the pod, even if it is already stopping because of a deletion or an exit.
    pub(super) fn evict(&mut self, grace: Duration, failure: Failure) {
        self.terminate(grace, None, None);
        if let Some(termination) = &mut self.record.termination
            && termination.phase.is_none()
            && !self.record.is_stopped
        {
            termination.failure.get_or_insert(failure);
        }
    }

    /// Ends the pod within `limit` because the machine shuts down. No controller replaces a static
    /// pod, so it is only suspended.
    pub(super) fn shut_down(&mut self, limit: Duration) {
        let pod = self.record.pod.clone();
        if is_static(&pod) && self.record.termination.is_none() {
            self.record.is_suspended = true;
            for member in roles::members(&pod) {
                if let Some(run) = self.record.live_mut(member.name()) {
                    run.must_restart |= member.policy(&pod) != "Never";
                }
            }
        }
        let failure = Failure {
            reason: SHUTDOWN_REASON.into(),
            message: "Pod was terminated in response to imminent node shutdown.".into(),
            is_disruption: true,
        };
        self.terminate(grace_period(self.record).min(limit), Some(failure), None);
    }

    /// Lets a suspended pod start again.
    pub(super) fn resume(&mut self) {
        self.record.termination = None;
        self.record.is_suspended = false;
        self.record.is_stopped = false;
        self.record.is_released = false;
    }

    /// Takes in the runtime's state. `is_creating_sandbox` hides a sandbox that is half set up.
    pub(super) fn observed(
        &mut self,
        seen: &Observation,
        is_creating_sandbox: bool,
        max_backoff: Duration,
    ) {
        if !is_creating_sandbox {
            self.observed_sandboxes(seen);
        }
        let pod = self.record.pod.clone();
        for member in roles::members(&pod) {
            let name = member.name();
            let own = || seen.containers.iter().filter(|one| one.name == name);
            if let Some(run) = self.record.live(name)
                && own().all(|one| one.id != run.id)
            {
                self.exited(&member, lost(self.now));
            }
            for container in own() {
                if let Some(run) = &container.details {
                    self.observed_run(&member, run.clone(), max_backoff);
                }
                let is_current = self
                    .record
                    .live(name)
                    .is_some_and(|run| run.id == container.id);
                if is_current && container.state == ContainerState::ContainerUnknown {
                    let message = format!("Container {name} is in an unknown state");
                    self.kill(name, grace_period(self.record), message);
                }
            }
        }
    }

    fn observed_sandboxes(&mut self, seen: &Observation) {
        let record = &mut *self.record;
        let exists = |id: &String| seen.sandboxes.iter().any(|sandbox| sandbox.id == *id);
        record.stopped_sandboxes.retain(exists);
        let newest = seen.sandboxes.last();
        let ready =
            newest.filter(|one| one.is_ready && !record.stopped_sandboxes.contains(&one.id));
        if ready.map(|one| &one.id) == record.sandbox_id.as_ref() {
            return;
        }
        let was_ready = record.sandbox_id.take().is_some();
        if let Some(ready) = ready.filter(|one| record.pod.is_host_network() || !one.ips.is_empty())
        {
            record.sandbox_id = Some(ready.id.clone());
            record.pod_ips.clone_from(&ready.ips);
        } else if was_ready && record.termination.is_none() {
            let message = "Pod sandbox changed, it will be killed and re-created.";
            self.notice(None, EventType::Normal, "SandboxChanged", message.into());
        }
    }

    pub(super) fn observed_run(
        &mut self,
        member: &Member<'_>,
        mut run: Run,
        max_backoff: Duration,
    ) {
        let exit = run.exit.take();
        let history = self
            .record
            .containers
            .entry(member.name().into())
            .or_default();
        if history.run.as_ref().is_none_or(|known| known.id != run.id) {
            history.backoff = match &history.run {
                Some(last) if last.spec_image == run.spec_image => {
                    Backoff::new(INITIAL_BACKOFF, max_backoff).after(history.backoff)
                }
                _ => Duration::ZERO,
            };
            history.previous = history.run.replace(run);
            history.start_error = None;
        }
        if let Some(exit) = exit {
            self.exited(member, exit);
        }
    }

    pub(super) fn exited(&mut self, member: &Member<'_>, mut exit: Exit) {
        let (name, pod) = (member.name(), self.record.pod.clone());
        let is_ending = self.record.termination.is_some();
        let Some(history) = self.record.containers.get_mut(name) else {
            return;
        };
        let Some(run) = &mut history.run else { return };
        if run
            .running_since()
            .is_some_and(|start| until(start, exit.at) >= STABLE_RUN)
        {
            history.backoff = Duration::ZERO;
        }
        if self.record.is_restarting_all && run.kill_deadline.is_some() {
            exit.reason = RESTARTING_ALL.into();
            exit.message = RESTARTING_ALL_MESSAGE.into();
            history.backoff = Duration::ZERO;
        }
        run.exit = Some(exit);
        if !is_ending && !history.backoff.is_zero() && self.record.final_exit(member).is_none() {
            let message = format!(
                "Back-off restarting failed container {name} in pod {}_{}({})",
                pod.name(),
                pod.namespace(),
                pod.uid()
            );
            self.notice(Some(name), EventType::Warning, "BackOff", message);
        }
    }

    /// Takes in a start that failed.
    pub(super) fn start_failed(&mut self, name: &str, attempt: u32, image: &str, error: HostError) {
        let history = self.record.containers.entry(name.into()).or_default();
        let earlier = history.start_error.as_ref();
        let delay = PendingStart::next_delay(earlier.filter(|one| one.attempt == attempt));
        history.start_error = Some(PendingStart {
            attempt,
            image: image.into(),
            reason: error.reason.into(),
            message: error.message,
            delay,
            retry_at: after(self.now, error.retry_after.unwrap_or(delay)),
        });
    }

    /// Takes in the verdict of a probe of the run `id`.
    pub(super) fn probed(&mut self, name: &str, id: &str, kind: Kind, passed: bool) {
        let pod = self.record.pod.clone();
        let run = self.record.live_mut(name).filter(|run| run.id == id);
        let (Some(member), Some(run)) = (roles::member(&pod, name), run) else {
            return;
        };
        let (probe, label): (Option<&Probe>, _) = match (kind, passed) {
            (Kind::Readiness, _) => return run.passed_readiness = passed,
            (Kind::Startup, true) => return run.passed_startup = true,
            (Kind::Liveness, true) => return,
            (Kind::Startup, false) => (member.spec.startup_probe.as_ref(), "startup"),
            (Kind::Liveness, false) => (member.spec.liveness_probe.as_ref(), "liveness"),
        };
        // Also under `OnFailure`, although the container may exit with 0 on SIGTERM.
        let restarts = member.policy(&pod) != "Never";
        run.must_restart |= restarts;
        let grace = probe.and_then(|probe| probe.termination_grace_period_seconds);
        let grace = grace.map_or(grace_period(self.record), seconds);
        let suffix = if restarts { ", will be restarted" } else { "" };
        self.kill(
            name,
            grace,
            format!("Container {name} failed {label} probe{suffix}"),
        );
    }

    /// Takes in the end of the postStart hook of the run `id`.
    pub(super) fn ran_post_start(&mut self, name: &str, id: &str, succeeded: bool) {
        match self.record.live_mut(name).filter(|run| run.id == id) {
            Some(run) if succeeded => run.ran_post_start = true,
            Some(_) => self.kill(
                name,
                grace_period(self.record),
                "FailedPostStartHook".into(),
            ),
            None => {}
        }
    }

    /// Takes in the result of applying `allocation` to the cgroups.
    pub(super) fn resized(&mut self, allocation: Allocation, error: Option<String>) {
        let pod = self.record.pod.clone();
        for member in roles::members(&pod) {
            // It starts with the new resources even after an error, or the retry would restart it again.
            let name = member.name();
            if self.record.live(name).is_none()
                && self
                    .record
                    .applied_to(name)
                    .needs_restart(&allocation, &member.spec)
            {
                self.record
                    .restarted_with
                    .insert(name.into(), allocation.clone());
            }
        }
        match &error {
            None => {
                // A resize that follows a failed one has not stopped its containers yet.
                self.restart_for_resize(&allocation);
                self.record.applied = allocation;
                self.record.restarted_with.clear();
                let message = resize::describe("completed", &pod, None);
                self.notice(None, EventType::Normal, "ResizeCompleted", message);
            }
            Some(text) if self.record.resize_error.is_none() => {
                let message = resize::describe("error", &pod, Some(text));
                self.notice(None, EventType::Warning, "ResizeError", message);
            }
            Some(_) => {}
        }
        self.record.resize_error = error;
    }

    /// Draws the consequences of everything that was taken in.
    pub(super) fn advance(&mut self) {
        if self.record.termination.is_none() {
            self.check_restart_all();
            self.check_end();
        }
        let pod = self.record.pod.clone();
        // Other pods wait for the exit code, which decides their restarts and phase.
        if self.record.is_evicted() {
            for member in roles::members(&pod) {
                if self
                    .record
                    .live(member.name())
                    .is_some_and(|run| run.is_dead)
                {
                    self.exited(&member, lost(self.now));
                }
            }
        }
        if let Some(termination) = &self.record.termination {
            let grace = until(self.now, termination.deadline);
            return self.kill_all(grace, |_| true);
        }
        if self.record.sandbox_id.is_none() {
            self.kill_all(grace_period(self.record), |_| true);
            if !self.record.has_live_containers() {
                self.rewind(|member| matches!(member.role, Role::Init | Role::Sidecar));
            }
            return;
        }
        for member in roles::members(&pod) {
            let name = member.name();
            if self
                .record
                .live(name)
                .is_some_and(|run| run.has_old_image(&member))
            {
                self.replace(
                    name,
                    format!("Container {name} definition changed, will be restarted"),
                );
            }
        }
        if self.record.resize_error.is_none() {
            self.restart_for_resize(&Allocation::of(&pod));
        }
        for member in roles::members(&pod)
            .take(pod.init_containers().len())
            .skip(self.record.initialized)
        {
            let has_passed = match member.role {
                Role::Sidecar => self
                    .record
                    .live(member.name())
                    .is_some_and(|run| run.is_started(&member)),
                _ => self
                    .record
                    .final_exit(&member)
                    .is_some_and(|exit| exit.code == 0),
            };
            if !has_passed {
                break;
            }
            self.record.initialized += 1;
        }
    }

    fn check_restart_all(&mut self) {
        let pod = self.record.pod.clone();
        let is_trigger = |member: Member<'_>| {
            let run = self
                .record
                .run(member.name())
                .filter(|run| !run.must_restart);
            let exit = run.and_then(|run| run.exit.as_ref());
            exit.is_some_and(|exit| member.on_exit(&pod, exit.code) == OnExit::RestartAll)
        };
        if !self.record.is_restarting_all && !roles::members(&pod).any(is_trigger) {
            return;
        }
        let restarts = |member: &Member<'_>| member.role != Role::Ephemeral;
        self.kill_all(Duration::ZERO, restarts);
        let is_live =
            |member: Member<'_>| restarts(&member) && self.record.live(member.name()).is_some();
        self.record.is_restarting_all = roles::members(&pod).any(is_live);
        if !self.record.is_restarting_all {
            self.rewind(restarts);
        }
    }

    /// Ends the pod at its deadline, when an init container has failed for good, or when all
    /// regular containers have finished.
    fn check_end(&mut self) {
        let (pod, grace) = (self.record.pod.clone(), grace_period(self.record));
        if active_deadline(self.record).is_some_and(|deadline| self.now >= deadline) {
            let message = "Pod was active on the node longer than the specified deadline";
            self.notice(None, EventType::Normal, "DeadlineExceeded", message.into());
            let failure = Failure {
                reason: "DeadlineExceeded".into(),
                message: message.into(),
                is_disruption: false,
            };
            return self.terminate(grace, Some(failure), None);
        }
        let with_role = |role| roles::members(&pod).filter(move |member| member.role == role);
        let code = |member: Member<'_>| self.record.final_exit(&member).map(|exit| exit.code);
        let init_failed = with_role(Role::Init).filter_map(code).any(|code| code != 0);
        let finished = with_role(Role::Regular).all(|member| code(member).is_some());
        if !self.record.is_restarting_all && (init_failed || finished) {
            self.terminate(grace, None, None);
        }
    }

    /// Starts initialization over; the selected containers run again.
    fn rewind(&mut self, selects: impl Fn(&Member<'_>) -> bool) {
        self.record.initialized = 0;
        for member in roles::members(&self.record.pod).filter(selects) {
            let history = self.record.containers.get_mut(member.name());
            if let Some(run) = history.and_then(|history| history.run.as_mut()) {
                run.must_restart = true;
            }
        }
    }

    fn restart_for_resize(&mut self, next: &Allocation) {
        let pod = self.record.pod.clone();
        for member in roles::members(&pod) {
            if self
                .record
                .applied_to(member.name())
                .needs_restart(next, &member.spec)
            {
                let name = member.name();
                self.replace(name, format!("Container {name} resize requires restart"));
            }
        }
    }

    /// Restarts a running container for a change of its spec, without back-off.
    fn replace(&mut self, name: &str, message: String) {
        let Some(run) = self.record.live_mut(name) else {
            return;
        };
        run.must_restart = true;
        if let Some(history) = self.record.containers.get_mut(name) {
            history.backoff = Duration::ZERO;
        }
        self.kill(name, grace_period(self.record), message);
    }

    fn kill_all(&mut self, grace: Duration, selects: impl Fn(&Member<'_>) -> bool) {
        let pod = self.record.pod.clone();
        for member in roles::members(&pod).filter(selects) {
            self.kill(
                member.name(),
                grace,
                format!("Stopping container {}", member.name()),
            );
        }
    }

    /// Starts or shortens the grace period of a running container.
    fn kill(&mut self, name: &str, grace: Duration, message: String) {
        let deadline = after(self.now, grace);
        let Some(run) = self.record.live_mut(name) else {
            return;
        };
        let earlier = run.kill_deadline;
        run.kill_deadline = Some(earlier.map_or(deadline, |earlier| earlier.min(deadline)));
        if earlier.is_none() {
            self.notice(Some(name), EventType::Normal, "Killing", message);
        }
    }
}
