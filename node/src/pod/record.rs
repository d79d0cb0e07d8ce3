//! The state of a pod that neither the API nor the runtime has. It is saved before the worker acts
//! on it, so that a restarted agent continues without the API.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{
    ContainerStateTerminated, ContainerStatus, ContainerUser, Pod, PodStatus,
};
use node_base::pod_table::PodEntry;
use node_base::spec::{PodExt, awaits_exit, runtime_id, statuses};
use node_network::policy::PodUpdate;
use seams::Backoff;
use serde::{Deserialize, Serialize};

use super::conditions::is_terminal;
use super::resize::{Allocation, PendingResize};
use super::roles::{Member, OnExit};

const START_RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10));

/// The reason of a pod that the machine's shutdown has failed.
pub(super) const SHUTDOWN_REASON: &str = "Terminated";

/// The state of one pod.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    /// The pod with the resources that were allocated to it, and the latest computed status.
    #[serde(with = "shared")]
    pub(super) pod: Arc<Pod>,
    pub(super) boot_id: String,
    /// The wall clock minus the uptime; it changes when the clock steps (see `clock_steps`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) boot_time: Option<Timestamp>,
    pub(super) start_time: Timestamp,
    /// The sum of the clock's steps since `start_time`.
    #[serde(default, skip_serializing_if = "SignedDuration::is_zero")]
    pub(super) start_shift: SignedDuration,
    /// The resources in effect. They differ from the allocated ones during a resize.
    pub(super) applied: Allocation,
    /// The resources of containers that were restarted for a resize which has not completed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) restarted_with: BTreeMap<String, Allocation>,
    pub(super) pending_resize: Option<PendingResize>,
    pub(super) resize_error: Option<String>,
    /// The ready sandbox.
    pub(super) sandbox_id: Option<String>,
    /// Sandboxes whose network was released.
    pub(super) stopped_sandboxes: BTreeSet<String>,
    /// The addresses of the latest sandbox; a terminal pod keeps them.
    pub(super) pod_ips: Vec<IpAddr>,
    /// The number of leading init containers that have completed, or started if they are sidecars.
    pub(super) initialized: usize,
    pub(super) containers: BTreeMap<String, History>,
    /// Containers are being killed for a `RestartAllContainers` rule.
    pub(super) is_restarting_all: bool,
    pub(super) termination: Option<Termination>,
    /// A static pod was stopped for the machine's shutdown, and runs again afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_suspended: bool,
    /// Admission failed; `termination` has the reason.
    pub(super) is_rejected: bool,
    /// All containers and sandboxes have stopped for good.
    pub(super) is_stopped: bool,
    /// Volumes and cgroup are gone too.
    pub(super) is_released: bool,
}

/// The decision that a pod ends.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Termination {
    /// The end of the grace period.
    pub(super) deadline: Timestamp,
    /// Set if the node fails the pod, whatever the exit codes; only at a shutdown do they count.
    pub(super) failure: Option<Failure>,
    /// A terminal phase that another writer set.
    pub(super) phase: Option<String>,
}

/// The reason for which the node fails a pod.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Failure {
    pub(super) reason: String,
    pub(super) message: String,
    /// Whether the pod gets the condition `DisruptionTarget`.
    pub(super) is_disruption: bool,
}

/// The runs of one container of the spec.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct History {
    pub(super) run: Option<Run>,
    pub(super) previous: Option<Run>,
    /// The delay between the exit of `run` and the restart.
    pub(super) backoff: Duration,
    pub(super) start_error: Option<PendingStart>,
}

/// One runtime container that was started.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Run {
    pub(super) id: String,
    /// The restart count.
    pub(super) attempt: u32,
    /// The image as the spec named it; `None` if another agent started the container.
    pub(super) spec_image: Option<String>,
    pub(super) image: String,
    pub(super) image_id: String,
    pub(super) user: Option<ContainerUser>,
    pub(super) started_at: Option<Timestamp>,
    /// The sum of the clock's steps since `started_at`.
    #[serde(default, skip_serializing_if = "SignedDuration::is_zero")]
    pub(super) start_shift: SignedDuration,
    pub(super) exit: Option<Exit>,
    /// The sum of the clock's steps since the exit.
    #[serde(default, skip_serializing_if = "SignedDuration::is_zero")]
    pub(super) exit_shift: SignedDuration,
    pub(super) ran_post_start: bool,
    pub(super) ran_pre_stop: bool,
    pub(super) passed_startup: bool,
    pub(super) passed_readiness: bool,
    /// The end of its grace period, once it is being stopped.
    pub(super) kill_deadline: Option<Timestamp>,
    /// It is replaced whatever the restart policy says.
    pub(super) must_restart: bool,
    /// Its process has ended, but the runtime did not report an exit, as happens on a full disk.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_dead: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Exit {
    pub(super) code: i32,
    pub(super) reason: String,
    pub(super) message: String,
    pub(super) at: Timestamp,
}

/// A start that failed and will be retried.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct PendingStart {
    pub(super) attempt: u32,
    pub(super) image: String,
    /// The waiting reason in the status.
    pub(super) reason: String,
    pub(super) message: String,
    /// The back-off, for errors that bring no delay of their own.
    pub(super) delay: Duration,
    pub(super) retry_at: Timestamp,
}

impl PendingStart {
    pub(super) fn next_delay(earlier: Option<&Self>) -> Duration {
        START_RETRY.after(earlier.map_or(Duration::ZERO, |earlier| earlier.delay))
    }
}

impl Record {
    /// The record of a pod that has none. A status from an earlier agent is taken over, so that
    /// restart counts never fall and finished containers do not run again.
    pub(super) fn new(pod: Arc<Pod>, boot_id: &str, now: Timestamp) -> Self {
        let status = pod.status.clone().unwrap_or_default();
        let containers =
            statuses(&pod).map(|(_, one)| (one.name.clone(), History::reported(one, now)));
        let pod_ips = status.pod_ips.iter().flatten();
        Self {
            boot_id: boot_id.into(),
            boot_time: None,
            start_shift: SignedDuration::ZERO,
            start_time: status.start_time.as_ref().map_or(now, |time| time.0),
            applied: Allocation::of(&pod),
            restarted_with: BTreeMap::new(),
            pending_resize: None,
            resize_error: None,
            sandbox_id: None,
            stopped_sandboxes: BTreeSet::new(),
            pod_ips: pod_ips.filter_map(|one| one.ip.parse().ok()).collect(),
            initialized: match phase(&pod) {
                "Running" | "Succeeded" => pod.init_containers().len(),
                _ => 0,
            },
            containers: containers.collect(),
            is_restarting_all: false,
            termination: None,
            is_suspended: false,
            is_rejected: false,
            is_stopped: false,
            is_released: false,
            pod,
        }
    }

    pub(super) fn entry(&self) -> PodEntry {
        PodEntry {
            pod: self.pod.clone(),
            sandbox_id: self.sandbox_id.clone(),
            is_active: !self.is_stopped && !self.is_rejected,
            is_evicted: self.is_evicted(),
            mirror_uid: None,
        }
    }

    pub(super) fn network_update<'a>(&'a self, stored: Option<&'a Pod>) -> PodUpdate<'a> {
        PodUpdate {
            pod: &self.pod,
            stored,
            sandbox: self.sandbox_id.as_deref().map(|id| (id, &self.pod_ips[..])),
            has_run: self.containers.values().any(|one| one.run.is_some()),
            is_stopped: self.is_stopped,
        }
    }

    /// An evicted pod keeps only its status: neither containers nor logs.
    pub(super) fn is_evicted(&self) -> bool {
        let failure = self
            .termination
            .as_ref()
            .and_then(|one| one.failure.as_ref());
        failure.is_some_and(|failure| failure.reason == "Evicted")
    }

    pub(super) fn status(&self) -> Option<&PodStatus> {
        self.pod.status.as_ref()
    }

    pub(super) fn run(&self, container: &str) -> Option<&Run> {
        self.containers.get(container)?.run.as_ref()
    }

    /// The run of a container that has not exited.
    pub(super) fn live(&self, container: &str) -> Option<&Run> {
        self.run(container).filter(|run| run.exit.is_none())
    }

    pub(super) fn live_mut(&mut self, container: &str) -> Option<&mut Run> {
        let run = self.containers.get_mut(container)?.run.as_mut();
        run.filter(|run| run.exit.is_none())
    }

    pub(super) fn has_live_containers(&self) -> bool {
        self.containers.keys().any(|name| self.live(name).is_some())
    }

    pub(super) fn is_initialized(&self) -> bool {
        self.initialized >= self.pod.init_containers().len()
    }

    /// The exit of a container that will not run again by its policy.
    pub(super) fn final_exit(&self, member: &Member<'_>) -> Option<&Exit> {
        let run = self.run(member.name()).filter(|run| !run.must_restart)?;
        let exit = run.exit.as_ref();
        exit.filter(|exit| member.on_exit(&self.pod, exit.code) == OnExit::Stay)
    }

    /// The resources in effect for one container.
    pub(super) fn applied_to(&self, container: &str) -> &Allocation {
        self.restarted_with.get(container).unwrap_or(&self.applied)
    }

    /// The pod with the resources in effect, from which its sandbox and cgroup are configured.
    pub(super) fn applied_pod(&self) -> Arc<Pod> {
        self.applied.apply_to(&self.pod)
    }
}

impl History {
    fn reported(status: &ContainerStatus, now: Timestamp) -> Self {
        let attempt = u32::try_from(status.restart_count).unwrap_or(0);
        let base = Run {
            id: runtime_id(status.container_id.as_deref().unwrap_or_default()).into(),
            attempt,
            image: status.image.clone(),
            image_id: status.image_id.clone(),
            ran_post_start: true,
            passed_startup: status.started == Some(true),
            passed_readiness: status.ready,
            ..Run::default()
        };
        let ended = |state: &ContainerStateTerminated, attempt| Run {
            id: runtime_id(state.container_id.as_deref().unwrap_or_default()).into(),
            attempt,
            started_at: state.started_at.as_ref().map(|time| time.0),
            exit: Some(Exit {
                code: state.exit_code,
                reason: state.reason.clone().unwrap_or_default(),
                message: state.message.clone().unwrap_or_default(),
                at: state.finished_at.as_ref().map_or(now, |time| time.0),
            }),
            ..base.clone()
        };
        let state = status.state.clone().unwrap_or_default();
        let last = status.last_state.as_ref();
        let last = last.and_then(|state| state.terminated.as_ref());
        let current = match (&state.running, &state.terminated) {
            (_, Some(terminated)) => Some(ended(terminated, attempt)),
            (Some(running), None) => Some(Run {
                started_at: running.started_at.as_ref().map(|time| time.0),
                ..base.clone()
            }),
            (None, None) => awaits_exit(&state).then(|| base.clone()),
        };
        let (run, previous) = match current {
            Some(run) => (
                Some(run),
                last.map(|last| ended(last, attempt.saturating_sub(1))),
            ),
            None => (last.map(|last| ended(last, attempt)), None),
        };
        Self {
            run,
            previous,
            ..Self::default()
        }
    }

    pub(super) fn next_attempt(&self) -> u32 {
        self.run
            .as_ref()
            .map_or(0, |run| run.attempt.saturating_add(1))
    }

    /// The error that keeps the next run from starting. A new image clears it.
    pub(super) fn pending_error(&self, member: &Member<'_>) -> Option<&PendingStart> {
        let error = self.start_error.as_ref();
        error.filter(|error| error.attempt == self.next_attempt() && error.image == member.image())
    }

    /// The end of the restart back-off. A new image clears it.
    pub(super) fn backoff_end(&self, member: &Member<'_>) -> Option<Timestamp> {
        let run = self.run.as_ref().filter(|run| !run.has_old_image(member))?;
        Some(after(
            shifted(run.exit.as_ref()?.at, run.exit_shift),
            self.backoff,
        ))
    }
}

impl Run {
    /// The start, corrected for later steps of the clock.
    pub(super) fn running_since(&self) -> Option<Timestamp> {
        Some(shifted(self.started_at?, self.start_shift))
    }

    pub(super) fn has_old_image(&self, member: &Member<'_>) -> bool {
        self.spec_image
            .as_ref()
            .is_some_and(|image| image != member.image())
    }

    /// It runs and its postStart hook has finished.
    pub(super) fn is_up(&self, member: &Member<'_>) -> bool {
        let hooks = member.spec.lifecycle.as_ref();
        let has_hook = hooks.is_some_and(|hooks| hooks.post_start.is_some());
        self.exit.is_none() && (self.ran_post_start || !has_hook)
    }

    pub(super) fn is_started(&self, member: &Member<'_>) -> bool {
        self.is_up(member) && (self.passed_startup || member.spec.startup_probe.is_none())
    }

    pub(super) fn is_ready(&self, member: &Member<'_>) -> bool {
        !self.is_dead
            && self.is_started(member)
            && (self.passed_readiness || member.spec.readiness_probe.is_none())
    }
}

/// Serializes the value behind an `Arc`.
mod shared {
    use std::sync::Arc;

    use k8s_openapi::api::core::v1::Pod;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(pod: &Arc<Pod>, to: S) -> Result<S::Ok, S::Error> {
        Pod::serialize(pod, to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<Pod>, D::Error> {
        Pod::deserialize(from).map(Arc::new)
    }
}

pub(super) fn phase(pod: &Pod) -> &str {
    let phase = pod
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    phase.unwrap_or("Pending")
}

/// The pod's phase if it is terminal.
pub(crate) fn terminal_phase(pod: &Pod) -> Option<&str> {
    Some(phase(pod)).filter(|phase| is_terminal(phase))
}

/// Saturates: durations come from specs.
pub(super) fn after(start: Timestamp, duration: Duration) -> Timestamp {
    start.checked_add(duration).unwrap_or(Timestamp::MAX)
}

/// Unchanged if the result is out of range.
pub(super) fn shifted(time: Timestamp, shift: SignedDuration) -> Timestamp {
    time.checked_add(shift).unwrap_or(time)
}

/// Zero if `end` has passed.
pub(super) fn until(now: Timestamp, end: Timestamp) -> Duration {
    Duration::try_from(end.duration_since(now)).unwrap_or_default()
}

/// Zero for a negative number.
pub(super) fn seconds(count: i64) -> Duration {
    Duration::from_secs(u64::try_from(count).unwrap_or(0))
}
