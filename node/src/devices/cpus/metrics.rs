//! Updates the CPU manager's metrics.

use node_base::config::CpuSet;
use node_base::metrics::{
    ALIGNED_CONTAINERS, ALIGNMENT_FAILURES, EXCLUSIVE_CPUS, EXCLUSIVE_CPUS_PER_NUMA,
    PINNING_ERRORS, PINNING_REQUESTS, SHARED_MILLICORES,
};

use crate::resources::cpus::{AlignmentError, PodCpus, Policy};

const BY_CORE: &[&str] = &["physical_cpu", "container"];
const BY_CACHE: &[&str] = &["uncore_cache", "container"];

/// Creates the counters, so that `rate` sees their first increase.
pub(super) fn register() {
    PINNING_REQUESTS.of(&[]);
    PINNING_ERRORS.of(&[]);
    ALIGNED_CONTAINERS.of(BY_CORE);
    ALIGNED_CONTAINERS.of(BY_CACHE);
    ALIGNMENT_FAILURES.of(BY_CORE);
}

pub(super) fn count_assignment(policy: &Policy, pod: &PodCpus) {
    for cpus in pod.values() {
        PINNING_REQUESTS.of(&[]).inc();
        if policy.options.full_cores_only {
            ALIGNED_CONTAINERS.of(BY_CORE).inc();
        }
        if policy
            .topology
            .caches
            .iter()
            .any(|cache| cpus.is_subset(cache))
        {
            ALIGNED_CONTAINERS.of(BY_CACHE).inc();
        }
    }
}

pub(super) fn count_failure() {
    PINNING_REQUESTS.of(&[]).inc();
    PINNING_ERRORS.of(&[]).inc();
}

/// Counts a pod's final rejection if it is for its CPUs. Admission itself may run several times.
pub(crate) fn count_rejection(reason: &str) {
    if reason == AlignmentError::REASON {
        count_failure();
        ALIGNMENT_FAILURES.of(BY_CORE).inc();
    }
}

pub(super) fn set_pools(policy: &Policy, assigned: &CpuSet) {
    EXCLUSIVE_CPUS.of(&[]).set(assigned.len() as i64);
    SHARED_MILLICORES
        .of(&[])
        .set((&policy.allocatable() - assigned).len() as i64 * 1000);
    for (id, cpus) in &policy.topology.numa_nodes {
        EXCLUSIVE_CPUS_PER_NUMA
            .of(&[&id.to_string()])
            .set(cpus.within(assigned).len() as i64);
    }
}
