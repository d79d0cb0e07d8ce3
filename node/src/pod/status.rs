//! A pod's status as a pure function of its record.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use client::View;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    ContainerState, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting,
    ContainerStatus, HostIP, Pod, PodCondition, PodIP, PodStatus, ResourceRequirements,
    ResourceStatus, VolumeMount, VolumeMountStatus,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use node_base::spec::{EXIT_UNREPORTED, PodExt, is_resizing, statuses};

use super::conditions::{self, Verdict};
use super::lifecycle::{self, RESTARTING_ALL, RESTARTING_ALL_MESSAGE};
use super::record::{Exit, Failure, History, Record, Run, SHUTDOWN_REASON};
use super::resize::Allocation;
use super::roles::{self, Member, Role};
use crate::resources::amounts::qos_class;
use crate::resources::totals::{Side, Totals};

/// The conditions that only the node writes.
const OWN_CONDITIONS: [&str; 8] = [
    "PodReadyToStartContainers",
    "Initialized",
    "Ready",
    "ContainersReady",
    "PodScheduled",
    "PodResizePending",
    "PodResizeInProgress",
    "AllContainersRestarting",
];

/// The reason of the `DisruptionTarget` that the node writes; other components write it too.
const TERMINATED_BY_NODE: &str = "TerminationByKubelet";

/// The facts about the node that a status shows.
pub(super) struct NodeView<'a> {
    pub(super) ips: &'a [IpAddr],
    /// The scheme of container IDs.
    pub(super) runtime_name: &'a str,
    pub(super) has_recursive_read_only: bool,
    /// The health of a container's devices, by its name.
    pub(super) device_health: &'a dyn Fn(&str) -> Vec<ResourceStatus>,
}

pub(super) fn is_own_condition(condition: &PodCondition) -> bool {
    OWN_CONDITIONS.contains(&condition.type_.as_str()) || is_own_disruption(condition)
}

pub(super) fn is_own_disruption(condition: &PodCondition) -> bool {
    condition.reason.as_deref() == Some(TERMINATED_BY_NODE)
}

/// `others` are the pod's conditions in the API, for readiness gates.
pub(super) fn status(
    record: &Record,
    others: &[PodCondition],
    node: &NodeView<'_>,
    now: Timestamp,
) -> PodStatus {
    let pod = &*record.pod;
    let phase = phase(record);
    let cause = failure(record).filter(|_| phase == "Failed");
    let outcome = PodStatus {
        phase: Some(phase.into()),
        reason: cause.map(|failure| failure.reason.clone()),
        message: cause.map(|failure| failure.message.clone()),
        observed_generation: pod.metadata.generation,
        start_time: Some(time(record.start_time)),
        qos_class: Some(qos_class(pod).as_str().into()),
        ..PodStatus::default()
    };
    if record.is_rejected {
        return outcome;
    }
    let list = |selects: fn(Role) -> bool, is_sorted: bool| {
        let members = roles::members(pod)
            .enumerate()
            .filter(|(_, member)| selects(member.role));
        let mut list: Vec<_> = members
            .map(|(index, member)| container(record, index, &member, node, now))
            .collect();
        if is_sorted {
            list.sort_by(|a, b| a.name.cmp(&b.name));
        }
        non_empty(list)
    };
    let pod_ips = pod_ips(record, node.ips);
    let applied = record.applied_pod();
    PodStatus {
        host_ip: node.ips.first().map(ToString::to_string),
        host_ips: non_empty(
            node.ips
                .iter()
                .map(|ip| HostIP { ip: ip.to_string() })
                .collect(),
        ),
        pod_ip: pod_ips.first().map(ToString::to_string),
        pod_ips: non_empty(
            pod_ips
                .iter()
                .map(|ip| PodIP { ip: ip.to_string() })
                .collect(),
        ),
        conditions: Some(pod_conditions(record, phase, others, now)),
        init_container_statuses: list(|role| matches!(role, Role::Init | Role::Sidecar), false),
        container_statuses: list(|role| role == Role::Regular, true),
        ephemeral_container_statuses: list(|role| role == Role::Ephemeral, true),
        allocated_resources: quantities(Side::Requests.with_overhead(pod)),
        resources: Some(ResourceRequirements {
            requests: quantities(Side::Requests.with_overhead(&applied)),
            limits: quantities(Side::Limits.with_overhead(&applied)),
            claims: None,
        }),
        ..outcome
    }
}

/// One address per family, the node's primary family first.
pub(super) fn pod_ips(record: &Record, node_ips: &[IpAddr]) -> Vec<IpAddr> {
    if record.pod.is_host_network() {
        return node_ips.to_vec();
    }
    let primary = node_ips.first().is_none_or(IpAddr::is_ipv4);
    let of_family = |is_v4: bool| {
        record
            .pod_ips
            .iter()
            .find(|ip| ip.is_ipv4() == is_v4)
            .copied()
    };
    [primary, !primary]
        .into_iter()
        .filter_map(of_family)
        .collect()
}

fn quantities(totals: Totals) -> Option<BTreeMap<String, Quantity>> {
    let entries = totals
        .into_iter()
        .map(|(name, total)| (name, Quantity(total.to_string())));
    Some(BTreeMap::from_iter(entries)).filter(|all| !all.is_empty())
}

fn non_empty<T>(list: Vec<T>) -> Option<Vec<T>> {
    Some(list).filter(|list| !list.is_empty())
}

/// The API keeps whole seconds; more would make every status differ from the stored one.
fn time(at: Timestamp) -> Time {
    Time(Timestamp::from_second(at.as_second()).unwrap_or(at))
}

/// The node's reason for failing the pod, once it has stopped.
fn failure(record: &Record) -> Option<&Failure> {
    let failure = record.termination.as_ref()?.failure.as_ref();
    failure.filter(|_| record.is_stopped)
}

/// A terminal phase appears only after everything has stopped: the scheduler reuses the pod's
/// resources at once.
fn phase(record: &Record) -> &str {
    let termination = record.termination.as_ref();
    if let Some(phase) = termination.and_then(|termination| termination.phase.as_deref()) {
        return phase;
    }
    let mut runs = record
        .pod
        .pod_spec()
        .containers
        .iter()
        .map(|one| record.run(&one.name));
    if !record.is_stopped {
        return live_phase(record);
    }
    let succeeded = |run: Option<&Run>| {
        run.and_then(|run| run.exit.as_ref())
            .is_some_and(|exit| exit.code == 0)
    };
    // A Job that finishes within the shutdown's grace period must not run again.
    let may_succeed = failure(record).is_none_or(|failure| failure.reason == SHUTDOWN_REASON);
    match may_succeed && record.is_initialized() && runs.all(succeeded) {
        true => "Succeeded",
        false => "Failed",
    }
}

fn live_phase(record: &Record) -> &'static str {
    let mut containers = record.pod.pod_spec().containers.iter();
    match record.is_initialized() && containers.all(|one| record.run(&one.name).is_some()) {
        true => "Running",
        false => "Pending",
    }
}

/// A stopped pod as it is reported until its ResourceClaims are unprepared: the control plane
/// gives their devices to other pods as soon as it sees a terminal phase.
pub(super) fn before_terminal_phase(record: &Record) -> Arc<Pod> {
    let mut pod = Pod::clone(&record.pod);
    if let Some(status) = &mut pod.status {
        status.phase = Some(live_phase(record).into());
        (status.reason, status.message) = (None, None);
    }
    Arc::new(pod)
}

fn pod_conditions(
    record: &Record,
    phase: &str,
    others: &[PodCondition],
    now: Timestamp,
) -> Vec<PodCondition> {
    let pod = &*record.pod;
    let held = record
        .status()
        .and_then(|status| status.conditions.as_deref())
        .unwrap_or_default();
    let find = |all: &'_ [PodCondition], kind: &str| all.iter().position(|one| one.type_ == kind);
    let held_one = |kind: &str| find(held, kind).map(|index| &held[index]);
    let condition = |kind: &str, status: &str, reason: Option<&str>, message: Option<String>| {
        let unchanged = held_one(kind).filter(|held| held.status == status);
        let since = unchanged.and_then(|held| held.last_transition_time.clone());
        PodCondition {
            type_: kind.into(),
            status: status.into(),
            reason: reason.map(String::from),
            message,
            observed_generation: pod.metadata.generation,
            last_transition_time: Some(since.unwrap_or(time(now))),
            last_probe_time: None,
        }
    };
    let of = |kind, verdict: Verdict| {
        condition(
            kind,
            verdict.status(),
            verdict.reason,
            verdict.message.clone(),
        )
    };

    let was_initialized = held_one("Initialized").is_some_and(|held| held.status == "True");
    let incomplete = pod
        .init_containers()
        .iter()
        .skip(record.initialized)
        .filter(|_| !was_initialized);
    let incomplete: Vec<&str> = incomplete.map(|one| one.name.as_str()).collect();
    let members: Vec<Member<'_>> = roles::members(pod).collect();
    let unready = members
        .iter()
        .filter(|member| member.is_long_running() && !is_ready(record, member));
    let unready: Vec<&str> = unready.map(Member::name).collect();
    let containers_ready = conditions::containers_ready(phase, &unready);
    let gates = pod.pod_spec().readiness_gates.iter().flatten().map(|gate| {
        let kind = gate.condition_type.as_str();
        (
            kind,
            find(others, kind).map(|index| others[index].status.as_str()),
        )
    });
    let mut all = vec![
        of(
            "PodReadyToStartContainers",
            Verdict::plain(record.sandbox_id.is_some()),
        ),
        of("Initialized", conditions::initialized(phase, &incomplete)),
        of("Ready", conditions::ready(containers_ready.clone(), gates)),
        of("ContainersReady", containers_ready),
        of("PodScheduled", Verdict::plain(true)),
    ];
    if members.iter().any(Member::may_restart_all) {
        all.push(
            match record.is_restarting_all && record.termination.is_none() {
                true => {
                    let message = Some("container exited with restart policy rule".into());
                    condition(
                        "AllContainersRestarting",
                        "True",
                        Some("RestartAllContainersStarted"),
                        message,
                    )
                }
                false => of("AllContainersRestarting", conditions::inactive(phase)),
            },
        );
    }
    if let Some(failure) = failure(record).filter(|failure| failure.is_disruption) {
        let message = Some(failure.message.clone());
        all.push(condition(
            "DisruptionTarget",
            "True",
            Some(TERMINATED_BY_NODE),
            message,
        ));
    }
    if record.termination.is_some() {
        return all;
    }
    if let Some(pending) = &record.pending_resize {
        let message = Some(pending.message.clone());
        all.push(condition(
            "PodResizePending",
            "True",
            Some(&pending.reason),
            message,
        ));
    }
    let error = record.resize_error.clone();
    if error.is_some() || Allocation::of(pod) != record.applied || is_restarting_for_resize(record)
    {
        all.push(condition(
            "PodResizeInProgress",
            "True",
            error.as_ref().map(|_| "Error"),
            error,
        ));
    }
    all
}

/// A resize is in progress until the containers that it restarts run again.
fn is_restarting_for_resize(record: &Record) -> bool {
    let mut runs = record
        .containers
        .values()
        .filter_map(|history| history.run.as_ref());
    is_resizing(&record.pod) && runs.any(|run| run.must_restart)
}

fn is_ready(record: &Record, member: &Member<'_>) -> bool {
    record
        .run(member.name())
        .is_some_and(|run| match member.role {
            Role::Init => run.exit.as_ref().is_some_and(|exit| exit.code == 0),
            Role::Sidecar | Role::Regular => run.is_ready(member),
            Role::Ephemeral => false,
        })
}

fn container(
    record: &Record,
    index: usize,
    member: &Member<'_>,
    node: &NodeView<'_>,
    now: Timestamp,
) -> ContainerStatus {
    let none = History::default();
    let history = record.containers.get(member.name()).unwrap_or(&none);
    let run = history.run.as_ref();
    let id =
        |run: &Run| (!run.id.is_empty()).then(|| format!("{}://{}", node.runtime_name, run.id));
    let ended = |run: Option<&Run>| {
        let run = run?;
        Some(terminated(
            run.exit.as_ref()?,
            run.started_at,
            id(run),
            true,
        ))
    };
    let (state, last) = match (waiting(record, member, history, now), run) {
        // Containers that never ran end with the pod, except those that initialization never reached.
        (_, None)
            if record.is_stopped
                && member.role != Role::Ephemeral
                && (record.is_initialized() || index <= record.initialized) =>
        {
            (terminated(&lifecycle::lost(now), None, None, false), None)
        }
        (Some(waiting), _) => (
            waiting,
            ended(run).or_else(|| ended(history.previous.as_ref())),
        ),
        (None, _) => {
            let started_at = run.and_then(|run| run.started_at).map(time);
            let running = ContainerState {
                running: Some(ContainerStateRunning { started_at }),
                ..ContainerState::default()
            };
            (
                ended(run).unwrap_or(running),
                ended(history.previous.as_ref()),
            )
        }
    };
    let mounts = member.spec.volume_mounts.iter().flatten();
    let has_resources = run.is_some() && member.role != Role::Ephemeral;
    let allocated = member
        .spec
        .resources
        .as_ref()
        .and_then(|one| one.requests.clone());
    // Runtimes name an image by its ID if its tag has moved.
    let image = run
        .map(|run| run.image.as_str())
        .filter(|image| !image.is_empty() && !image.starts_with("sha256:"));
    ContainerStatus {
        name: member.name().into(),
        image: image.unwrap_or(member.image()).into(),
        image_id: run.map(|run| run.image_id.clone()).unwrap_or_default(),
        container_id: run.and_then(id),
        restart_count: run.map_or(0, |run| i32::try_from(run.attempt).unwrap_or(i32::MAX)),
        ready: is_ready(record, member),
        started: (member.role != Role::Ephemeral)
            .then(|| run.is_some_and(|run| run.is_started(member))),
        state: Some(state),
        last_state: Some(last.unwrap_or_default()),
        resources: has_resources.then(|| record.applied_to(member.name()).container(member.name())),
        allocated_resources: allocated.filter(|_| has_resources),
        allocated_resources_status: device_health(record, member.name(), node),
        user: run.and_then(|run| run.user.clone()),
        volume_mounts: non_empty(mounts.map(|mount| mount_status(mount, node)).collect()),
        ..ContainerStatus::default()
    }
}

/// A pod that has stopped keeps the last health, which may explain its failure.
fn device_health(record: &Record, name: &str, node: &NodeView<'_>) -> Option<Vec<ResourceStatus>> {
    if !record.is_stopped {
        return non_empty((node.device_health)(name));
    }
    let (_, last) = statuses(&record.pod).find(|(_, status)| status.name == name)?;
    last.allocated_resources_status.clone()
}

/// `None` if the container shows as running or terminated.
fn waiting(
    record: &Record,
    member: &Member<'_>,
    history: &History,
    now: Timestamp,
) -> Option<ContainerState> {
    let state = |reason: &str, message: Option<String>| ContainerState {
        waiting: Some(ContainerStateWaiting {
            reason: Some(reason.into()),
            message,
        }),
        ..ContainerState::default()
    };
    let pod = &record.pod;
    let creating = || match pod.init_containers().is_empty() {
        true => state("ContainerCreating", None),
        false => state("PodInitializing", None),
    };
    let error = history.pending_error(member);
    let error = error.map(|error| state(&error.reason, Some(error.message.clone())));
    let Some(run) = &history.run else {
        return error.or_else(|| Some(creating()));
    };
    let Some(exit) = &run.exit else {
        if run.is_dead {
            let message = "The process has ended, but the runtime has not recorded its exit. The node's disk may be full.";
            return Some(state(EXIT_UNREPORTED, Some(message.into())));
        }
        return (!run.is_up(member) && run.kill_deadline.is_none()).then(creating);
    };
    if record.termination.is_some() || record.final_exit(member).is_some() {
        return None;
    }
    if history.backoff_end(member).is_some_and(|end| end > now) {
        let message = backoff_message(pod, member.name(), history.backoff);
        return Some(state("CrashLoopBackOff", Some(message)));
    }
    let restarting = || state(RESTARTING_ALL, Some(RESTARTING_ALL_MESSAGE.into()));
    // The API rejects a step from terminated to running that the restart policy does not explain.
    let is_replaced = run.must_restart && run.kill_deadline.is_some();
    error
        .or_else(|| (exit.reason == RESTARTING_ALL).then(restarting))
        .or_else(|| is_replaced.then(|| state("ContainerCreating", None)))
}

fn terminated(
    exit: &Exit,
    started_at: Option<Timestamp>,
    container_id: Option<String>,
    has_run: bool,
) -> ContainerState {
    let text = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    ContainerState {
        terminated: Some(ContainerStateTerminated {
            exit_code: exit.code,
            reason: text(&exit.reason),
            message: text(&exit.message),
            started_at: started_at.map(time),
            finished_at: has_run.then(|| time(exit.at)),
            container_id,
            signal: None,
        }),
        ..ContainerState::default()
    }
}

fn mount_status(mount: &VolumeMount, node: &NodeView<'_>) -> VolumeMountStatus {
    let read_only = mount.read_only.filter(|is| *is);
    let is_recursive = node.has_recursive_read_only
        && matches!(
            mount.recursive_read_only.as_deref(),
            Some("Enabled" | "IfPossible")
        );
    VolumeMountStatus {
        name: mount.name.clone(),
        mount_path: mount.mount_path.clone(),
        read_only,
        recursive_read_only: read_only
            .map(|_| if is_recursive { "Enabled" } else { "Disabled" }.into()),
        ..VolumeMountStatus::default()
    }
}

/// The message of `CrashLoopBackOff`.
fn backoff_message(pod: &Pod, container: &str, backoff: Duration) -> String {
    format!(
        "back-off {} restarting failed container={container} pod={}_{}({})",
        api::values::duration::format(i64::try_from(backoff.as_nanos()).unwrap_or(i64::MAX)),
        pod.name(),
        pod.namespace(),
        pod.uid(),
    )
}
