//! The rules of the static policy: which containers get exclusive CPUs, and which CPUs.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Container, Pod};
use node_base::config::{Config, CpuSet, StaticCpuOptions};
use node_base::spec::{PodExt, is_sidecar};

use super::placement::pick;
use super::topology::{SYSTEM_DEVICES, Topology, online_cpus};
use crate::resources::amounts::{CPU, Qos, all_containers, amount_of, limits, qos_class, requests};

/// The exclusive CPUs of a pod, by container name.
pub(crate) type PodCpus = BTreeMap<String, CpuSet>;

/// The static policy on one machine.
#[derive(Debug, PartialEq)]
pub(crate) struct Policy {
    pub(crate) topology: Topology,
    pub(crate) options: StaticCpuOptions,
    reserved: CpuSet,
}

/// CPU settings that do not fit the machine.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum CpuSettingsError {
    /// Some of `reserved-cpus` do not exist. It holds those that do.
    #[error("reserved-cpus must be among this machine's online CPUs, which are {0}")]
    Offline(CpuSet),
    /// The shared pool could become empty.
    #[error(
        "cpu-manager-policy static needs reserved CPUs: set reserved-cpus, or cpu in system-reserved"
    )]
    NoReservation,
}

/// A pod that `full-pcpus-only` rejects. Clients match these texts.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AlignmentError {
    #[error(
        "SMT Alignment Error: requested {requested} cpus not multiple cpus per core = {threads}"
    )]
    PartialCore { requested: usize, threads: usize },
    #[error(
        "SMT Alignment Error: not enough free physical CPUs: available physical CPUs = {available}, \
         requested CPUs = {requested}, CPUs per core = {threads}"
    )]
    TooFewCores {
        available: usize,
        requested: usize,
        threads: usize,
    },
}

impl AlignmentError {
    pub(crate) const REASON: &str = "SMTAlignmentError";
}

impl Policy {
    /// `None` under the policy `none`. Blocks. The error may hold a [`CpuSettingsError`].
    pub(crate) fn detect(config: &Config, reserved_millicores: i64) -> io::Result<Option<Self>> {
        if !config.reserved_cpus.is_empty() {
            let online = online_cpus()?;
            if !config.reserved_cpus.is_subset(&online) {
                return Err(io::Error::other(CpuSettingsError::Offline(online)));
            }
        }
        let Some(options) = config.static_cpus else {
            return Ok(None);
        };
        let policy = Self::new(
            Topology::read(Path::new(SYSTEM_DEVICES))?,
            options,
            &config.reserved_cpus,
            reserved_millicores,
        );
        policy.map(Some).map_err(io::Error::other)
    }

    /// Without `reserved` CPUs, the millicores are rounded up and taken from the first cores.
    pub(crate) fn new(
        topology: Topology,
        options: StaticCpuOptions,
        reserved: &CpuSet,
        reserved_millicores: i64,
    ) -> Result<Self, CpuSettingsError> {
        let mut reserved = reserved.clone();
        if reserved.is_empty() {
            let count = usize::try_from(reserved_millicores)
                .unwrap_or(0)
                .div_ceil(1000);
            let by_core = topology.cores.iter().flat_map(|core| core.iter().copied());
            reserved = by_core.take(count).collect();
        }
        if reserved.is_empty() {
            return Err(CpuSettingsError::NoReservation);
        }
        Ok(Self {
            topology,
            options,
            reserved,
        })
    }

    /// The CPUs that can become exclusive.
    pub(crate) fn allocatable(&self) -> CpuSet {
        &self.topology.online - &self.reserved
    }

    /// The CPUs of all other containers. It is never empty, which a runtime would read as "all".
    pub(crate) fn shared_pool(&self, assigned: &CpuSet) -> CpuSet {
        let unreserved = &self.allocatable() - assigned;
        match self.options.strict_reservation && !unreserved.is_empty() {
            true => unreserved,
            false => &self.topology.online - assigned,
        }
    }

    /// Checks a pod whose requests fit beside `others`. That alone guarantees enough CPUs unless
    /// they must be full cores, since [`Self::assign`] never gives a pod more than it requests.
    pub(crate) fn admit(&self, pod: &Pod, others: &[Arc<Pod>]) -> Result<(), AlignmentError> {
        if !self.options.full_cores_only {
            return Ok(());
        }
        let threads = self.topology.threads_per_core();
        let mut counts = all_containers(pod).map(|container| exclusive_count(pod, container));
        if let Some(requested) = counts.find(|count| !count.is_multiple_of(threads)) {
            return Err(AlignmentError::PartialCore { requested, threads });
        }
        let used: usize = others.iter().map(|other| peak_count(other)).sum();
        let available = self
            .topology
            .full_cores(&self.allocatable())
            .len()
            .saturating_sub(used);
        match peak_count(pod) {
            requested if requested > available => Err(AlignmentError::TooFewCores {
                available,
                requested,
                threads,
            }),
            _ => Ok(()),
        }
    }

    /// Chooses [`peak_count`] CPUs outside `assigned`; `None` if too few are free. Init containers
    /// borrow the CPUs of the containers that start after them.
    pub(crate) fn assign(&self, pod: &Pod, assigned: &CpuSet) -> Option<PodCpus> {
        let mut free = &self.allocatable() - assigned;
        if self.options.full_cores_only {
            free = self.topology.full_cores(&free);
        }
        let pick =
            |from: &CpuSet, count| pick(&self.topology, from, count, self.options.align_by_cache);
        let mut cpus = PodCpus::new();
        let sidecars = pod.init_containers().iter().filter(|one| is_sidecar(one));
        for container in sidecars.chain(&pod.pod_spec().containers) {
            let own = pick(&free, exclusive_count(pod, container))?;
            free = &free - &own;
            cpus.insert(container.name.clone(), own);
        }
        let mut idle = CpuSet::union_of(cpus.values());
        for container in pod.init_containers() {
            if let Some(of_sidecar) = cpus.get(&container.name) {
                idle = &idle - of_sidecar;
                continue;
            }
            let count = exclusive_count(pod, container);
            let extra = pick(&free, count.saturating_sub(idle.len()))?;
            (free, idle) = (&free - &extra, CpuSet::union_of([&idle, &extra]));
            cpus.insert(container.name.clone(), pick(&idle, count)?);
        }
        cpus.retain(|_, own| !own.is_empty());
        Some(cpus)
    }
}

/// The number of CPUs that the static policy gives to a container alone.
pub(crate) fn exclusive_count(pod: &Pod, container: &Container) -> usize {
    let pod_level = &pod.pod_spec().resources;
    let has_pod_level = !requests(pod_level).is_empty() || !limits(pod_level).is_empty();
    let millicores = millicores(container);
    if millicores % 1000 != 0 || has_pod_level || qos_class(pod) != Qos::Guaranteed {
        return 0;
    }
    usize::try_from(millicores / 1000).unwrap_or(0)
}

/// The most exclusive CPUs that a pod uses at one time.
pub(crate) fn peak_count(pod: &Pod) -> usize {
    let (mut running, mut peak) = (0_usize, 0);
    for (index, container) in pod
        .init_containers()
        .iter()
        .chain(&pod.pod_spec().containers)
        .enumerate()
    {
        let with_it = running.saturating_add(exclusive_count(pod, container));
        peak = with_it.max(peak);
        if index >= pod.init_containers().len() || is_sidecar(container) {
            running = with_it;
        }
    }
    peak
}

/// Whether the static policy allows a resize: Guaranteed containers keep their CPU requests.
pub(crate) fn allows_resize(current: &Pod, wanted: &Pod) -> bool {
    qos_class(current) != Qos::Guaranteed
        || all_containers(current)
            .map(millicores)
            .eq(all_containers(wanted).map(millicores))
}

fn millicores(container: &Container) -> i64 {
    amount_of(&requests(&container.resources), CPU)
}
