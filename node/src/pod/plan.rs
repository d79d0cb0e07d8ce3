//! The actions that a pod needs now, as a pure function of its record and the runtime's state.
//!
//! The plan is declarative: the worker starts the actions that are not running and cancels those
//! that the plan no longer has.

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::lifecycle::active_deadline;
use super::observation::Observation;
use super::record::{Record, Run};
use super::resize::Allocation;
use super::roles::{self, Member, Role};
use crate::probes::Kind;
use crate::runtime::cri::ContainerState;

/// One run of a container.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RunId {
    pub(super) container: String,
    pub(super) id: String,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    /// Sets up cgroup, directories and volumes.
    Prepare,
    RunSandbox {
        attempt: u32,
    },
    /// Pulls the image, creates the container and starts it.
    Start {
        container: String,
        attempt: u32,
        image: String,
    },
    PostStart(RunId),
    /// Reports verdicts until it is cancelled.
    Probe(RunId, Kind),
    /// Ends as soon as the container has exited, ahead of the next relist.
    AwaitExit(RunId),
    /// Applies the allocated resources.
    Resize,
    PreStop(RunId),
    /// Without a deadline, the container gets the shortest grace period.
    Stop {
        id: String,
        deadline: Option<Timestamp>,
    },
    StopSandbox {
        id: String,
    },
    RemoveContainer {
        run: RunId,
        attempt: u32,
    },
    RemoveSandbox {
        id: String,
    },
    /// Unprepares ResourceClaims. It runs beside `Release`, so that neither holds up the other.
    Unprepare,
    /// Removes volumes and cgroup, and all files of an evicted pod.
    Release,
    /// Removes the files of a pod that is gone from the API.
    Purge,
}

impl Action {
    /// Whether the runtime must be observed again after it.
    pub(super) fn affects_runtime(&self) -> bool {
        !matches!(
            self,
            Self::Prepare | Self::Probe(..) | Self::Unprepare | Self::Release | Self::Purge
        )
    }

    /// Whether it may bring a sandbox, container or mount into being even after its cancellation.
    pub(super) fn creates(&self) -> bool {
        matches!(
            self,
            Self::Prepare | Self::RunSandbox { .. } | Self::Start { .. }
        )
    }
}

/// The inputs of a plan.
pub(super) struct Situation<'a> {
    pub(super) record: &'a Record,
    pub(super) seen: &'a Observation,
    /// The actions under way, cancelled ones included.
    pub(super) running: &'a BTreeSet<Action>,
    /// `Prepare` has succeeded since the agent started.
    pub(super) is_prepared: bool,
    /// The pod has stopped, and its ResourceClaims are not all unprepared.
    pub(super) holds_claims: bool,
    /// The pod is gone from its source.
    pub(super) is_gone: bool,
    pub(super) now: Timestamp,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Plan {
    pub(super) actions: BTreeSet<Action>,
    /// The time at which the plan changes without any news.
    pub(super) wake_at: Option<Timestamp>,
}

impl Plan {
    fn add(&mut self, action: Action) {
        self.actions.insert(action);
    }

    fn wake(&mut self, at: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }
}

impl Situation<'_> {
    pub(super) fn plan(&self) -> Plan {
        let mut plan = Plan::default();
        let members: Vec<Member<'_>> = roles::members(&self.record.pod).collect();
        for (index, member) in members.iter().enumerate() {
            if let Some(run) = self.record.live(member.name()) {
                self.supervise(&mut plan, &members, index, run);
            }
        }
        self.collect_garbage(&mut plan);
        match self.record.termination {
            Some(_) => self.shut_down(&mut plan),
            None => self.bring_up(&mut plan, &members),
        }
        plan
    }

    /// Whether a terminating pod has nothing left that runs or could start to run.
    pub(super) fn has_stopped(&self) -> bool {
        self.record.termination.is_some()
            && self.is_quiet()
            && self.unstopped_sandboxes().next().is_none()
    }

    fn is_quiet(&self) -> bool {
        let is_live = |state| {
            matches!(
                state,
                ContainerState::ContainerRunning | ContainerState::ContainerUnknown
            )
        };
        !self.running.iter().any(Action::creates)
            && !self.record.has_live_containers()
            && !self
                .seen
                .containers
                .iter()
                .any(|container| is_live(container.state))
    }

    fn unstopped_sandboxes(&self) -> impl Iterator<Item = &String> {
        let ids = self.seen.sandboxes.iter().map(|sandbox| &sandbox.id);
        ids.filter(|id| !self.record.stopped_sandboxes.contains(*id))
    }

    fn is_starting(&self, name: &str) -> bool {
        let starts = |action: &Action| matches!(action, Action::Start { container, .. } if container == name);
        self.running.iter().any(starts)
    }

    /// Hooks, probes and the stop of a running container.
    fn supervise(&self, plan: &mut Plan, members: &[Member<'_>], index: usize, run: &Run) {
        let member = &members[index];
        let spec = &member.spec;
        let id = RunId {
            container: member.name().into(),
            id: run.id.clone(),
        };
        if !run.is_dead {
            plan.add(Action::AwaitExit(id.clone()));
        }
        if run.is_started(member) && spec.readiness_probe.is_some() {
            plan.add(Action::Probe(id.clone(), Kind::Readiness));
        }
        let Some(deadline) = run.kill_deadline else {
            if !run.is_up(member) {
                plan.add(Action::PostStart(id));
            } else if !run.is_started(member) {
                plan.add(Action::Probe(id, Kind::Startup));
            } else if spec.liveness_probe.is_some() {
                plan.add(Action::Probe(id, Kind::Liveness));
            }
            return;
        };
        if self.now < deadline {
            let has_hook = spec
                .lifecycle
                .as_ref()
                .is_some_and(|hooks| hooks.pre_stop.is_some());
            if has_hook && !run.ran_pre_stop {
                plan.add(Action::PreStop(id));
                return plan.wake(deadline);
            }
            // A sidecar outlives all containers that started after it.
            let outlives = |later: &Member<'_>| {
                later.role != Role::Ephemeral && self.record.live(later.name()).is_some()
            };
            let is_ending = self.record.termination.is_some();
            if is_ending
                && member.role == Role::Sidecar
                && members[index + 1..].iter().any(outlives)
            {
                return plan.wake(deadline);
            }
        }
        let deadline = Some(deadline);
        plan.add(Action::Stop {
            id: id.id,
            deadline,
        });
    }

    /// Removes all but the last two runs of each container, and sandboxes that none of them is in.
    fn collect_garbage(&self, plan: &mut Plan) {
        let is_evicted = self.record.is_evicted() && self.record.is_stopped;
        let keeps_history = !(is_evicted || (self.is_gone && self.record.is_released));
        for container in &self.seen.containers {
            let history = self.record.containers.get(&container.name);
            let mut runs = history
                .into_iter()
                .flat_map(|one| one.run.iter().chain(&one.previous));
            let is_recorded = runs.any(|run| run.id == container.id);
            let is_current = self
                .record
                .live(&container.name)
                .is_some_and(|run| run.id == container.id);
            let id = container.id.clone();
            match container.state {
                _ if is_current || self.is_starting(&container.name) => {}
                ContainerState::ContainerRunning | ContainerState::ContainerUnknown => {
                    plan.add(Action::Stop { id, deadline: None });
                }
                _ if is_recorded && keeps_history => {}
                _ => plan.add(Action::RemoveContainer {
                    run: RunId {
                        container: container.name.clone(),
                        id,
                    },
                    attempt: container.attempt,
                }),
            }
        }
        // The newest sandbox carries the attempt counter.
        let count = self
            .seen
            .sandboxes
            .len()
            .saturating_sub(keeps_history.into());
        for sandbox in &self.seen.sandboxes[..count] {
            let is_used = self
                .seen
                .containers
                .iter()
                .any(|one| one.sandbox_id == sandbox.id);
            if !is_used && self.record.stopped_sandboxes.contains(&sandbox.id) {
                plan.add(Action::RemoveSandbox {
                    id: sandbox.id.clone(),
                });
            }
        }
    }

    fn shut_down(&self, plan: &mut Plan) {
        if !self.is_quiet() {
            return;
        }
        for id in self.unstopped_sandboxes() {
            plan.add(Action::StopSandbox { id: id.clone() });
        }
        if !self.record.is_stopped {
            return;
        }
        if self.holds_claims {
            plan.add(Action::Unprepare);
        }
        if !self.record.is_released {
            plan.add(Action::Release);
        } else if self.is_gone
            && !self.holds_claims
            && self.seen.sandboxes.is_empty()
            && self.seen.containers.is_empty()
        {
            plan.add(Action::Purge);
        }
    }

    fn bring_up(&self, plan: &mut Plan, members: &[Member<'_>]) {
        if let Some(deadline) = active_deadline(self.record) {
            plan.wake(deadline);
        }
        if !self.is_prepared {
            return plan.add(Action::Prepare);
        }
        let is_sandbox = |action: &&Action| matches!(action, Action::RunSandbox { .. });
        if let Some(action) = self.running.iter().find(is_sandbox) {
            return plan.add(action.clone());
        }
        let Some(sandbox) = &self.record.sandbox_id else {
            return self.replace_sandbox(plan);
        };
        for id in self.unstopped_sandboxes().filter(|id| *id != sandbox) {
            plan.add(Action::StopSandbox { id: id.clone() });
        }
        if !self.record.is_restarting_all && !self.resize(plan, members) {
            self.start_containers(plan, members);
        }
    }

    fn replace_sandbox(&self, plan: &mut Plan) {
        if !self.is_quiet() {
            return;
        }
        let mut unstopped = self.unstopped_sandboxes().peekable();
        if unstopped.peek().is_none() {
            let attempts = self
                .seen
                .sandboxes
                .iter()
                .map(|one| one.attempt.saturating_add(1));
            plan.add(Action::RunSandbox {
                attempt: attempts.max().unwrap_or(0),
            });
        }
        for id in unstopped {
            plan.add(Action::StopSandbox { id: id.clone() });
        }
    }

    /// Returns whether containers must wait for the resize. After an error they start between
    /// the retries.
    fn resize(&self, plan: &mut Plan, members: &[Member<'_>]) -> bool {
        let has_failed = self.record.resize_error.is_some();
        let allocated = Allocation::of(&self.record.pod);
        if !has_failed && allocated == self.record.applied {
            return false;
        }
        let holds_up = |member: &Member<'_>| {
            let is_stopping = self
                .record
                .live(member.name())
                .is_some_and(|run| run.kill_deadline.is_some());
            self.is_starting(member.name())
                || (is_stopping
                    && self
                        .record
                        .applied_to(member.name())
                        .needs_restart(&allocated, &member.spec))
        };
        if !members.iter().any(holds_up) {
            plan.add(Action::Resize);
        }
        !has_failed || self.running.contains(&Action::Resize)
    }

    /// First starts follow the order of the spec, each after the postStart hook of the one before.
    /// A container that cannot start does not hold up the next one, and restarts wait for nothing.
    fn start_containers(&self, plan: &mut Plan, members: &[Member<'_>]) {
        let mut is_blocked = false;
        for (index, member) in members.iter().enumerate() {
            let name = member.name();
            let is_due = match member.role {
                Role::Init => index == self.record.initialized,
                Role::Sidecar => index <= self.record.initialized,
                Role::Regular => {
                    self.record.is_initialized() && (!is_blocked || self.record.run(name).is_some())
                }
                Role::Ephemeral => true,
            };
            if let Some(run) = self.record.live(name) {
                is_blocked |= member.role == Role::Regular && !run.is_up(member);
            } else if is_due && self.record.final_exit(member).is_none() {
                is_blocked |= self.start(plan, member) && member.role == Role::Regular;
            }
        }
    }

    /// Returns whether the container is being started, rather than backing off.
    fn start(&self, plan: &mut Plan, member: &Member<'_>) -> bool {
        let name = member.name();
        let history = self.record.containers.get(name);
        let retry_at = history
            .and_then(|one| one.pending_error(member))
            .map(|error| error.retry_at);
        let backoff_end = history.and_then(|one| one.backoff_end(member));
        if let Some(at) = retry_at.max(backoff_end).filter(|at| *at > self.now) {
            plan.wake(at);
            return false;
        }
        let action = Action::Start {
            container: name.into(),
            attempt: history.map_or(0, |one| one.next_attempt()),
            image: member.image().into(),
        };
        // A container that was created and never started holds the name until it is removed.
        let is_reserved = self
            .seen
            .containers
            .iter()
            .any(|one| one.name == name && one.state == ContainerState::ContainerCreated);
        if self.running.contains(&action) || !(is_reserved || self.is_starting(name)) {
            plan.add(action);
        }
        true
    }
}
