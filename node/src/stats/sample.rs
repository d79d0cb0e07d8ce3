//! One reading of the cgroup counters of the node, its pods and their containers.

use std::collections::HashMap;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use node_base::pod_table::PodEntry;

use super::network::{Interface, interfaces};
use super::readable;
use crate::clock::uptime;
use crate::machine::Machine;
use crate::resources::cgroups::Hierarchy;
use crate::resources::cgroups::usage::{Cpu, Memory};
use crate::resources::kernel_files::read;

/// A sample that is older says too little about the current CPU rate.
const BASELINE_MAX_AGE: SignedDuration = SignedDuration::from_secs(120);

/// A pod to sample.
pub(super) struct Target {
    pub(super) entry: PodEntry,
    pub(super) cgroup: String,
}

/// The counters of one cgroup.
#[derive(Debug, Clone, Default)]
pub(crate) struct Group {
    pub(crate) path: String,
    pub(crate) started_at: Timestamp,
    pub(crate) cpu: Option<Cpu>,
    /// The CPU rate since the previous sample, or else since `started_at`.
    pub(crate) nano_cores: Option<u64>,
    pub(crate) memory: Option<Memory>,
}

/// A running container.
#[derive(Debug, Clone, Default)]
pub(crate) struct ContainerSample {
    pub(crate) name: String,
    pub(crate) id: String,
    pub(crate) image: String,
    pub(crate) group: Group,
}

/// A pod that has a cgroup.
#[derive(Debug, Clone, Default)]
pub(crate) struct PodSample {
    pub(crate) entry: PodEntry,
    pub(crate) group: Group,
    pub(crate) tasks: Option<u64>,
    pub(crate) containers: Vec<ContainerSample>,
}

/// All counters at one time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sample {
    pub(crate) time: Timestamp,
    uptime: Duration,
    /// Whether CPU rates are relative to a recent sample.
    pub(crate) has_baseline: bool,
    pub(crate) node: Group,
    pub(crate) all_pods: Group,
    /// The agent's own cgroup, unless that is the root.
    pub(crate) agent: Option<Group>,
    pub(crate) pods: Vec<PodSample>,
}

struct Reader<'a> {
    files: &'a Hierarchy,
    now: Timestamp,
    /// The time and CPU total of each cgroup in the previous sample.
    baseline: HashMap<&'a str, (Timestamp, u64)>,
}

impl Sample {
    /// Blocks.
    pub(super) fn read(
        machine: &Machine,
        all_pods: &str,
        targets: Vec<Target>,
        previous: Option<&Sample>,
        now: Timestamp,
    ) -> Self {
        // The wall clock may have stepped since the previous sample.
        let uptime = uptime();
        let age = previous.map_or(Duration::ZERO, |one| uptime.saturating_sub(one.uptime));
        let since = now.checked_sub(age).unwrap_or(now);
        let previous = previous.filter(|_| now.duration_since(since) < BASELINE_MAX_AGE);
        let baseline = previous.into_iter().flat_map(|sample| {
            let groups = sample.groups();
            groups.filter_map(move |group| Some((&*group.path, (since, group.cpu?.total))))
        });
        let reader = Reader {
            files: &machine.hierarchy,
            now,
            baseline: baseline.collect(),
        };
        let boot = Timestamp::from_second(machine.boot_time).unwrap_or_default();
        let own = readable(read("/proc/self/cgroup")).unwrap_or_default();
        let own = own_cgroup(&own, machine.cgroup_v2).map(|path| reader.group(path, boot));
        Self {
            time: now,
            uptime,
            has_baseline: previous.is_some(),
            node: reader.group("/", boot),
            all_pods: reader.group(all_pods, boot),
            agent: own.filter(|group| group.memory.is_some()),
            pods: targets
                .into_iter()
                .filter_map(|one| reader.pod(one))
                .collect(),
        }
    }

    fn groups(&self) -> impl Iterator<Item = &Group> {
        let containers = self.pods.iter().flat_map(|pod| &pod.containers);
        [&self.node, &self.all_pods]
            .into_iter()
            .chain(&self.agent)
            .chain(self.pods.iter().map(|pod| &pod.group))
            .chain(containers.map(|container| &container.group))
    }
}

impl PodSample {
    /// The interfaces of the pod's network namespace, as its sandbox or a container sees them.
    /// Blocks.
    pub(super) fn interfaces(&self, files: &Hierarchy) -> Option<Vec<Interface>> {
        let sandbox = self.entry.sandbox_id.as_ref();
        let sandbox = sandbox.and_then(|id| readable(files.container(&self.group.path, id))?);
        let containers = self.containers.iter().map(|one| &one.group.path);
        sandbox.iter().chain(containers).find_map(|cgroup| {
            let pid = *readable(files.processes(cgroup))?.first()?;
            readable(interfaces(pid.as_raw_nonzero()))
        })
    }
}

impl Reader<'_> {
    fn group(&self, path: &str, started_at: Timestamp) -> Group {
        let cpu = readable(self.files.cpu(path));
        let baseline = self.baseline.get(path).copied();
        let (since, before) = baseline.unwrap_or((started_at, 0));
        let rate = |cpu: Cpu| {
            let used = i128::from(cpu.total.checked_sub(before)?);
            let elapsed = self.now.duration_since(since).as_nanos();
            (used * 1_000_000_000).checked_div(elapsed)?.try_into().ok()
        };
        Group {
            path: path.into(),
            started_at,
            cpu,
            nano_cores: cpu.and_then(rate),
            memory: readable(self.files.memory(path)),
        }
    }

    fn pod(&self, Target { entry, cgroup }: Target) -> Option<PodSample> {
        if !self.files.exists(&cgroup) {
            return None;
        }
        let container = |status: &ContainerStatus| {
            let started_at = status.state.as_ref()?.running.as_ref()?.started_at.as_ref();
            let id = container_id(status)?;
            let path = readable(self.files.container(&cgroup, id))??;
            Some(ContainerSample {
                name: status.name.clone(),
                id: id.into(),
                image: status.image.clone(),
                group: self.group(&path, started_at.map_or(self.now, |time| time.0)),
            })
        };
        let status = entry.pod.status.as_ref();
        let started_at = status.and_then(|status| status.start_time.as_ref());
        Some(PodSample {
            group: self.group(&cgroup, started_at.map_or(self.now, |time| time.0)),
            tasks: readable(self.files.tasks(&cgroup)),
            containers: statuses(&entry.pod).filter_map(container).collect(),
            entry,
        })
    }
}

/// The statuses of a pod's containers of all kinds.
pub(super) fn statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let lists = pod.status.iter().flat_map(|status| {
        [
            &status.init_container_statuses,
            &status.container_statuses,
            &status.ephemeral_container_statuses,
        ]
    });
    lists.flatten().flatten()
}

/// The runtime's ID of a container, without the scheme.
pub(super) fn container_id(status: &ContainerStatus) -> Option<&str> {
    status
        .container_id
        .as_deref()
        .map(node_base::spec::runtime_id)
}

/// The memory cgroup in the text of `/proc/PID/cgroup`, unless it is the root.
fn own_cgroup(text: &str, is_v2: bool) -> Option<&str> {
    let wanted = if is_v2 { "" } else { "memory" };
    text.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        (controllers.split(',').any(|one| one == wanted) && path != "/").then_some(path)
    })
}
