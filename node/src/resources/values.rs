//! The kernel's values for a pod's resources: those of its containers and its sandbox, which the
//! runtime applies, and those of its own cgroup.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, Pod};
use node_base::context::Amounts;
use node_base::spec::{PodExt, is_sidecar};

use super::amounts::{
    CPU, HUGEPAGES, MEMORY, Qos, all_containers, amount, amount_of, amounts, is_critical, limits,
    pod_limits, pod_requests, qos_class, requests, rounded,
};
use super::cpus::{exclusive_count, peak_count};
use super::master::MAX_POD_SHARES;
use super::totals::Side;
use crate::machine::Machine;
use crate::runtime::cri;

/// The CFS period in microseconds.
pub(crate) const CPU_PERIOD: i64 = 100_000;
/// Lifts a quota, which could only throttle a container with exclusive CPUs needlessly.
pub(crate) const NO_QUOTA: i64 = -1;
/// The kernel's bounds on `cpu.shares`.
pub(crate) const MIN_SHARES: i64 = 2;
pub(crate) const MAX_SHARES: i64 = 262_144;
/// The kernel's lower bound on the quota, and a round number below its upper bound of 2^44.
const MIN_QUOTA: i64 = 1_000;
const MAX_QUOTA: i64 = 17_000_000_000_000;

const GUARANTEED_OOM_SCORE: i64 = -997;
const BEST_EFFORT_OOM_SCORE: i64 = 1000;

/// The settings of a cgroup that the agent owns. `None` is unlimited.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) cpu_shares: i64,
    /// Microseconds per [`CPU_PERIOD`].
    pub(crate) cpu_quota: Option<i64>,
    pub(crate) memory: Option<i64>,
    pub(crate) pids: Option<i64>,
    /// Bytes by page size in bytes. Sizes that are not listed are left alone.
    pub(crate) hugepages: BTreeMap<i64, i64>,
}

impl Limits {
    pub(crate) fn unlimited(cpu_shares: i64) -> Self {
        Self {
            cpu_shares: cpu_shares.clamp(MIN_SHARES, MAX_SHARES),
            cpu_quota: None,
            memory: None,
            pids: None,
            hugepages: BTreeMap::new(),
        }
    }

    /// The limits of the `kubepods` cgroup. Memory includes the eviction threshold, so that
    /// eviction comes before the OOM killer.
    pub(crate) fn of_all_pods(machine: &Machine) -> Self {
        let mut memory = amount_of(&machine.capacity, MEMORY);
        memory -= amount_of(&machine.reserved, MEMORY).min(memory);
        let reserved_pids = positive(amount_of(&machine.reserved, "pid"));
        let mut shares = cpu_shares(amount_of(&machine.allocatable, CPU));
        if machine.has_master {
            shares = shares.min(MAX_POD_SHARES);
        }
        Self {
            memory: positive(memory),
            pids: reserved_pids.and_then(|reserved| positive(machine.max_pids - reserved)),
            ..Self::unlimited(shares)
        }
    }

    /// The limits of a pod's cgroup. It has one only if the pod or all its containers have.
    pub(crate) fn of_pod(pod: &Pod, machine: &Machine) -> Self {
        let (requests, total) = (pod_requests(pod), pod_limits(pod));
        let limit = |name| {
            let is_set = |resources| amount_of(&limits(resources), name) > 0;
            let is_declared = is_set(&pod.pod_spec().resources)
                || all_containers(pod).all(|container| is_set(&container.resources));
            positive(amount_of(&total, name)).filter(|_| is_declared)
        };
        let millicores = match qos_class(pod) {
            Qos::BestEffort => 0,
            _ => amount_of(&requests, CPU),
        };
        let has_exclusive_cpus = machine.cpu_policy.is_some() && peak_count(pod) > 0;
        let has_quota = !has_exclusive_cpus && !machine.ignores_cpu_limits;
        Self {
            cpu_shares: cpu_shares(millicores),
            cpu_quota: limit(CPU).filter(|_| has_quota).map(cpu_quota),
            memory: limit(MEMORY),
            pids: None,
            hugepages: hugepages(&requests, machine),
        }
    }

    /// These limits, with CPU and memory raised to `current` where that is higher.
    pub(crate) fn at_least(self, current: &Self) -> Self {
        let max = |one: Option<i64>, other: Option<i64>| Some(one?.max(other?));
        Self {
            cpu_shares: self.cpu_shares.max(current.cpu_shares),
            cpu_quota: max(self.cpu_quota, current.cpu_quota),
            memory: max(self.memory, current.memory),
            ..self
        }
    }
}

fn positive(amount: i64) -> Option<i64> {
    (amount > 0).then_some(amount)
}

pub(crate) fn cpu_shares(millicores: i64) -> i64 {
    (millicores.saturating_mul(1024) / 1000).clamp(MIN_SHARES, MAX_SHARES)
}

pub(crate) fn cpu_quota(millicores: i64) -> i64 {
    let quota = millicores.saturating_mul(CPU_PERIOD / 1000);
    quota.clamp(MIN_QUOTA, MAX_QUOTA)
}

/// A limit for each page size that the machine can enforce; 0 for those not in `amounts`.
fn hugepages(amounts: &Amounts, machine: &Machine) -> BTreeMap<i64, i64> {
    let limit = |size: i64| {
        let is_of_size = |name: &str| {
            let suffix = name.strip_prefix(HUGEPAGES);
            suffix.is_some_and(|suffix| amount(MEMORY, suffix) == size)
        };
        let found = amounts.iter().find(|(name, _)| is_of_size(name));
        (size, found.map_or(0, |(_, bytes)| *bytes))
    };
    machine.hugetlb_sizes.iter().copied().map(limit).collect()
}

/// A page size as the hugetlb controller spells it, such as `2MB`.
pub(crate) fn page_size_name(bytes: i64) -> String {
    match bytes {
        ..0x10_0000 => format!("{}KB", bytes >> 10),
        0x10_0000..0x4000_0000 => format!("{}MB", bytes >> 20),
        _ => format!("{}GB", bytes >> 30),
    }
}

/// The limits of a container; a pod-level limit stands in for a missing one.
pub(crate) fn container_limits(pod: &Pod, container: &Container) -> Amounts {
    let mut effective = limits(&pod.pod_spec().resources);
    let mut own = limits(&container.resources);
    own.retain(|name, amount| *amount > 0 || name.starts_with(HUGEPAGES));
    effective.extend(own);
    effective
}

fn cpu_and_memory(requests: &Amounts, limits: &Amounts) -> cri::LinuxContainerResources {
    let cpu_limit = amount_of(limits, CPU);
    cri::LinuxContainerResources {
        cpu_shares: cpu_shares(requests.get(CPU).copied().unwrap_or(cpu_limit)),
        cpu_period: CPU_PERIOD,
        cpu_quota: positive(cpu_limit).map_or(0, cpu_quota),
        memory_limit_in_bytes: amount_of(limits, MEMORY),
        ..Default::default()
    }
}

/// The resources of a container, for its creation and for resizing it. Containers do not swap.
pub(crate) fn container_resources(
    pod: &Pod,
    container: &Container,
    machine: &Machine,
) -> cri::LinuxContainerResources {
    let limits = container_limits(pod, container);
    let mut resources = cpu_and_memory(&requests(&container.resources), &limits);
    let has_exclusive_cpus = machine.cpu_policy.is_some() && exclusive_count(pod, container) > 0;
    if has_exclusive_cpus || machine.ignores_cpu_limits {
        resources.cpu_quota = NO_QUOTA;
    }
    resources.oom_score_adj = oom_score_adj(pod, container, amount_of(&machine.capacity, MEMORY));
    resources.hugepage_limits = hugepages(&limits, machine)
        .into_iter()
        .map(|(size, bytes)| cri::HugepageLimit {
            page_size: page_size_name(size),
            limit: bytes.unsigned_abs(),
        })
        .collect();
    let unified = &mut resources.unified;
    if machine.cgroup_v2 && !machine.single_process_oom_kill {
        unified.insert("memory.oom.group".into(), "1".into());
    }
    match (machine.has_swap_controller, machine.cgroup_v2) {
        (true, true) => drop(unified.insert("memory.swap.max".into(), "0".into())),
        // On cgroup v1 the limit covers memory and swap together.
        (true, false) => resources.memory_swap_limit_in_bytes = resources.memory_limit_in_bytes,
        (false, _) => {}
    }
    resources
}

/// A sandbox's overhead and the total of its containers, by which runtimes size virtual machines.
pub(crate) fn sandbox_resources(
    pod: &Pod,
) -> (
    Option<cri::LinuxContainerResources>,
    Option<cri::LinuxContainerResources>,
) {
    let overhead = pod.pod_spec().overhead.as_ref().map(|overhead| {
        let overhead = amounts(Some(overhead));
        cpu_and_memory(&overhead, &overhead)
    });
    let total = cpu_and_memory(
        &rounded(&Side::Requests.of_pod(pod)),
        &rounded(&Side::Limits.of_pod(pod)),
    );
    (Some(overhead.unwrap_or_default()), Some(total))
}

/// Burstable containers lie between the other classes: the larger the request, the lower the score.
fn oom_score_adj(pod: &Pod, container: &Container, memory_capacity: i64) -> i64 {
    let spec = pod.pod_spec();
    let is_node_critical =
        is_critical(pod) && spec.priority_class_name.as_deref() == Some("system-node-critical");
    match qos_class(pod) {
        _ if is_node_critical => return GUARANTEED_OOM_SCORE,
        Qos::Guaranteed => return GUARANTEED_OOM_SCORE,
        Qos::BestEffort => return BEST_EFFORT_OOM_SCORE,
        Qos::Burstable => {}
    }
    let request_of = |one: &Container| amount_of(&requests(&one.resources), MEMORY);
    let mut request = request_of(container);
    if is_sidecar(container)
        && pod
            .init_containers()
            .iter()
            .any(|one| one.name == container.name)
    {
        // A sidecar is not killed before the regular containers that depend on it.
        request = request.max(spec.containers.iter().map(request_of).min().unwrap_or(0));
    }
    // The containers share equally what the pod requests beyond their own requests.
    let unassigned = amount_of(&requests(&spec.resources), MEMORY)
        - amount_of(&rounded(&Side::Requests.of_containers(pod)), MEMORY);
    let share = unassigned.max(0) / all_containers(pod).count().max(1) as i64;
    let per_mille = request.saturating_add(share).saturating_mul(1000) / memory_capacity.max(1);
    (1000 - per_mille).clamp(1000 + GUARANTEED_OOM_SCORE, BEST_EFFORT_OOM_SCORE - 1)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::resources::amounts::tests::{container, pod};

    fn machine(cgroup_v2: bool) -> Machine {
        Machine {
            capacity: [(MEMORY.into(), 1000 << 20)].into(),
            cgroup_v2,
            has_swap_controller: true,
            hugetlb_sizes: vec![2 << 20, 1 << 30],
            ..Machine::default()
        }
    }

    fn first(spec: Value, cgroup_v2: bool) -> cri::LinuxContainerResources {
        let pod = pod("p", spec);
        let container = all_containers(&pod).next().unwrap();
        container_resources(&pod, container, &machine(cgroup_v2))
    }

    #[test]
    fn container_values_follow_requests_and_limits() {
        let requests = json!({ "cpu": "250m", "memory": "100Mi" });
        let limits = json!({ "cpu": "1500m", "memory": "200Mi", "hugepages-2Mi": "4Mi" });
        let spec = json!({ "containers": [container("a", requests, limits)] });
        let v1 = first(spec.clone(), false);
        assert_eq!((v1.cpu_shares, v1.cpu_quota), (256, 150_000));
        assert_eq!(v1.memory_limit_in_bytes, 200 << 20);
        assert_eq!(v1.memory_swap_limit_in_bytes, 200 << 20);
        assert_eq!(v1.oom_score_adj, 900);
        assert!(v1.unified.is_empty());
        let pages = v1.hugepage_limits.iter();
        let pages: Vec<_> = pages.map(|one| (&*one.page_size, one.limit)).collect();
        assert_eq!(pages, [("2MB", 4 << 20), ("1GB", 0)]);
        let v2 = first(spec, true);
        assert_eq!(v2.unified["memory.oom.group"], "1");
        assert_eq!(v2.unified["memory.swap.max"], "0");
    }

    #[test]
    fn a_container_without_limits_gets_those_of_the_pod() {
        let resources = json!({
            "requests": { "memory": "200Mi" }, "limits": { "cpu": "1", "memory": "300Mi" },
        });
        let containers = json!([{ "name": "a" }, { "name": "b" }]);
        let values = first(
            json!({ "containers": containers, "resources": resources }),
            false,
        );
        assert_eq!((values.cpu_shares, values.cpu_quota), (1024, 100_000));
        assert_eq!(values.memory_limit_in_bytes, 300 << 20);
        assert_eq!(values.oom_score_adj, 900);
    }

    #[test]
    fn oom_scores_order_the_classes() {
        let score = |spec| first(spec, false).oom_score_adj;
        let requesting = |memory| container("a", json!({ "memory": memory }), json!({}));
        let both = json!({ "cpu": "1", "memory": "1Mi" });
        assert_eq!(score(json!({ "containers": [{ "name": "a" }] })), 1000);
        assert_eq!(score(json!({ "containers": [requesting("1")] })), 999);
        assert_eq!(score(json!({ "containers": [requesting("8Ei")] })), 3);
        let guaranteed = container("a", both.clone(), both);
        assert_eq!(score(json!({ "containers": [guaranteed] })), -997);
        let with_sidecar = json!({
            "initContainers": [{ "name": "s", "restartPolicy": "Always" }],
            "containers": [requesting("500Mi")],
        });
        assert_eq!(score(with_sidecar), 500);
    }

    #[test]
    fn a_pod_is_limited_only_if_every_container_is() {
        let a = container(
            "a",
            json!({ "cpu": "1m" }),
            json!({ "cpu": "1m", "memory": "1Mi" }),
        );
        let b = container("b", json!({}), json!({ "memory": "2Mi" }));
        let of = |spec| Limits::of_pod(&pod("p", spec), &machine(false));
        let both = of(json!({ "containers": [a, b] }));
        assert_eq!((both.cpu_quota, both.memory), (None, Some(3 << 20)));
        let alone = of(json!({ "containers": [a] }));
        assert_eq!((alone.cpu_shares, alone.cpu_quota), (2, Some(1000)));
        let grown = alone.at_least(&both);
        assert_eq!((grown.cpu_quota, grown.memory), (None, Some(3 << 20)));
    }

    #[test]
    fn extreme_cpu_amounts_stay_within_the_kernel_bounds() {
        assert_eq!(cpu_shares(i64::MAX), MAX_SHARES);
        assert!(cpu_quota(i64::MAX) < 1 << 44);
    }

    #[test]
    fn quotas_and_group_kills_can_be_turned_off() {
        let mut machine = machine(true);
        machine.ignores_cpu_limits = true;
        machine.single_process_oom_kill = true;
        let limited = container("a", json!({}), json!({ "cpu": "1" }));
        let pod = pod("p", json!({ "containers": [limited] }));
        let values = container_resources(&pod, &pod.pod_spec().containers[0], &machine);
        assert_eq!((values.cpu_shares, values.cpu_quota), (1024, NO_QUOTA));
        assert!(!values.unified.contains_key("memory.oom.group"));
        assert_eq!(Limits::of_pod(&pod, &machine).cpu_quota, None);
    }
}
