//! The agent's counters and histograms, with the names, labels and buckets of kubelet and kube-proxy.
//! Like `client::metrics`, they belong to the process. `server::metrics` renders the page, and adds
//! the values that are read at each scrape.

use std::sync::{LazyLock, Mutex};

use jiff::Timestamp;
use seams::lock;
use seams::metrics::{Counter, Family, Gauge, Histogram, write_value};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

const OPERATION: &[&str] = &["operation_type"];
const RESOURCE: &[&str] = &["resource_name"];
const API_VERSION: &[&str] = &["server_api_version"];
const ALIGNMENT: &[&str] = &["boundary", "scope"];
const IP_FAMILY: &[&str] = &["ip_family"];

const DEFAULT_BUCKETS: &[f64] = &[
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
];
const POD_START_BUCKETS: &[f64] = &[
    0.5, 1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 20.0, 30.0, 45.0, 60.0, 120.0, 180.0, 240.0,
    300.0, 360.0, 480.0, 600.0, 900.0, 1200.0, 1800.0, 2700.0, 3600.0,
];
const STORAGE_BUCKETS: &[f64] = &[
    0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 15.0, 25.0, 50.0, 120.0, 300.0, 600.0,
];
const RUNTIME_BUCKETS: &[f64] = &exponential::<14>(0.005, 2.5);
static DRA_BUCKETS: LazyLock<[f64; 15]> = LazyLock::new(|| {
    let factor = 400_f64.powf(1.0 / 14.0);
    std::array::from_fn(|index| 0.1 * factor.powi(index as i32))
});
const PROXY_SYNC_BUCKETS: &[f64] = &exponential::<15>(0.001, 2.0);
static PROGRAMMING_BUCKETS: LazyLock<Vec<f64>> = LazyLock::new(|| {
    let whole = (1..60)
        .chain((60..120).step_by(5))
        .chain((120..=300).step_by(30));
    [0.25, 0.5]
        .into_iter()
        .chain(whole.map(f64::from))
        .collect()
});

/// When the issued serving certificate expires, in Unix seconds.
pub static SERVING_EXPIRY: Mutex<Option<i64>> = Mutex::new(None);

/// The last graceful shutdown of the machine.
pub static LAST_SHUTDOWN: Mutex<ShutdownTimes> = Mutex::new(ShutdownTimes { start: 0, end: 0 });

/// Unix seconds, or 0. `shutdown::times` stores them in this form.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct ShutdownTimes {
    /// When it began.
    pub start: i64,
    /// When it ended.
    pub end: i64,
}

/// Declares a static for each metric, from its type, name, labels, buckets and help text.
macro_rules! families {
    ($($item:ident: $kind:ty = $name:literal, $labels:expr, $buckets:expr, $help:literal;)*) => {
        $(#[doc = $help] pub static $item: LazyLock<Family<$kind>> =
            LazyLock::new(|| Family::new($name, $help, $labels, $buckets));)*

        fn write_families(out: &mut String) {
            $($item.write(out);)*
        }
    };
}

families! {
    POD_STARTS: Histogram = "kubelet_pod_start_duration_seconds", &[], POD_START_BUCKETS,
        "Time from a pod's admission until it was running.";
    POD_SYNCS: Histogram = "kubelet_pod_worker_duration_seconds", OPERATION, DEFAULT_BUCKETS,
        "Time from the wake-up of a pod's worker until its actions had ended.";
    RELISTS: Histogram = "kubelet_pleg_relist_duration_seconds", &[], DEFAULT_BUCKETS,
        "Time to list all sandboxes and containers.";
    RELIST_INTERVALS: Histogram = "kubelet_pleg_relist_interval_seconds", &[], DEFAULT_BUCKETS,
        "Time between the starts of two relists.";
    RUNTIME_CALLS: Counter = "kubelet_runtime_operations_total", OPERATION, (),
        "Calls to the container runtime.";
    RUNTIME_ERRORS: Counter = "kubelet_runtime_operations_errors_total", OPERATION, (),
        "Failed calls to the container runtime.";
    RUNTIME_DURATIONS: Histogram = "kubelet_runtime_operations_duration_seconds", OPERATION,
        RUNTIME_BUCKETS, "Latency of calls to the container runtime.";
    CGROUP_OPERATIONS: Histogram = "kubelet_cgroup_manager_duration_seconds", OPERATION,
        DEFAULT_BUCKETS, "Time to create, update or destroy a cgroup.";
    VOLUME_OPERATIONS: Histogram = "storage_operation_duration_seconds",
        &["migrated", "operation_name", "status", "volume_plugin"], STORAGE_BUCKETS,
        "Time to mount or unmount a volume.";
    DRA_OPERATIONS: Histogram = "dra_operations_duration_seconds", &["is_error", "operation_name"],
        DRA_BUCKETS.as_slice(), "Time to prepare or unprepare all ResourceClaims of a pod.";
    DRA_CALLS: Histogram = "dra_grpc_operations_duration_seconds",
        &["driver_name", "grpc_status_code", "method_name"], DRA_BUCKETS.as_slice(),
        "Latency of calls to DRA drivers.";
    CSI_OPERATIONS: Histogram = "csi_operations_seconds",
        &["driver_name", "grpc_status_code", "method_name", "migrated"], STORAGE_BUCKETS,
        "Latency of calls to CSI drivers.";
    EVICTIONS: Counter = "kubelet_evictions", &["eviction_signal"], (),
        "Evicted pods.";
    DEVICE_REGISTRATIONS: Counter = "kubelet_device_plugin_registration_total", RESOURCE, (),
        "Accepted registrations of device plugins.";
    DEVICE_ALLOCATIONS: Histogram = "kubelet_device_plugin_alloc_duration_seconds", RESOURCE,
        DEFAULT_BUCKETS, "Latency of Allocate calls to device plugins.";
    POD_RESOURCES_REQUESTS: Counter = "kubelet_pod_resources_endpoint_requests_total",
        API_VERSION, (), "Requests to the pod-resources API.";
    POD_RESOURCES_LISTS: Counter = "kubelet_pod_resources_endpoint_requests_list",
        API_VERSION, (), "List requests to the pod-resources API.";
    POD_RESOURCES_GETS: Counter = "kubelet_pod_resources_endpoint_requests_get",
        API_VERSION, (), "Get requests to the pod-resources API.";
    POD_RESOURCES_ALLOCATABLE: Counter = "kubelet_pod_resources_endpoint_requests_get_allocatable",
        API_VERSION, (), "GetAllocatableResources requests to the pod-resources API.";
    POD_RESOURCES_LIST_ERRORS: Counter = "kubelet_pod_resources_endpoint_errors_list",
        API_VERSION, (), "Failed List requests to the pod-resources API.";
    POD_RESOURCES_GET_ERRORS: Counter = "kubelet_pod_resources_endpoint_errors_get",
        API_VERSION, (), "Failed Get requests to the pod-resources API.";
    PROVIDER_RUNS: Histogram = "kubelet_credential_provider_plugin_duration", &["plugin_name"],
        DEFAULT_BUCKETS, "Run time of image credential providers in seconds.";
    PROVIDER_ERRORS: Counter = "kubelet_credential_provider_plugin_errors_total", &["plugin_name"], (),
        "Failed runs of image credential providers.";
    PROVIDER_CONFIG: Gauge = "kubelet_credential_provider_config_info", &["hash"], (),
        "The hash of the image credential providers' configuration.";
    PINNING_REQUESTS: Counter = "kubelet_cpu_manager_pinning_requests_total", &[], (),
        "Attempts to give a container exclusive CPUs.";
    PINNING_ERRORS: Counter = "kubelet_cpu_manager_pinning_errors_total", &[], (),
        "Failed attempts to give a container exclusive CPUs.";
    SHARED_MILLICORES: Gauge = "kubelet_cpu_manager_shared_pool_size_millicores", &[], (),
        "CPUs that are neither reserved nor exclusive, in millicores.";
    EXCLUSIVE_CPUS: Gauge = "kubelet_cpu_manager_exclusive_cpu_allocation_count", &[], (),
        "Exclusive CPUs.";
    EXCLUSIVE_CPUS_PER_NUMA: Gauge = "kubelet_cpu_manager_allocation_per_numa", &["numa_node"], (),
        "Exclusive CPUs by NUMA node.";
    ALIGNED_CONTAINERS: Counter = "kubelet_container_aligned_compute_resources_count", ALIGNMENT, (),
        "Containers whose exclusive CPUs were aligned to a boundary.";
    ALIGNMENT_FAILURES: Counter = "kubelet_container_aligned_compute_resources_failure_count",
        ALIGNMENT, (), "Rejections for CPUs that could not be aligned to a boundary.";
    SERVING_RENEWAL_ERRORS: Counter = "kubelet_server_expiration_renew_errors", &[], (),
        "Failed renewals of the serving certificate.";
    POLICY_SYNCS: Histogram = "trireme_network_policy_sync_duration_seconds", &[],
        PROXY_SYNC_BUCKETS, "Time to compute and load the NetworkPolicy rules.";
    POLICY_SYNC_FAILURES: Counter = "trireme_network_policy_sync_failures_total", &[], (),
        "Failed attempts to load the NetworkPolicy rules.";
    UNREACHABLE_NODES: Gauge = "trireme_proxy_unreachable_nodes", &[], (),
        "Nodes whose endpoints this node avoids because they do not answer.";
    NODE_PROBES: Counter = "trireme_proxy_node_probes_total", &[], (),
        "ICMP echo requests sent to other nodes.";
    PROXY_SYNCS: Histogram = "kubeproxy_sync_proxy_rules_duration_seconds", IP_FAMILY,
        PROXY_SYNC_BUCKETS, "Time to compute and load the Service rules.";
    NETWORK_PROGRAMMING: Histogram = "kubeproxy_network_programming_duration_seconds", IP_FAMILY,
        PROGRAMMING_BUCKETS.as_slice(), "Time from a change of a pod or Service until its rules were loaded.";
}

/// Observes its own lifetime, so that failed and cancelled operations count too.
#[must_use]
pub struct Timer {
    histogram: Histogram,
    started: Instant,
}

impl Timer {
    /// Starts an observation for the series with these label values.
    pub fn start(family: &Family<Histogram>, labels: &[&str]) -> Self {
        Self {
            histogram: family.of(labels),
            started: Instant::now(),
        }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.histogram.observe(self.started.elapsed().as_secs_f64());
    }
}

/// Appends all metrics of this module.
pub fn write(out: &mut String, now: Timestamp) {
    // `rate` misses the first event of a series that did not exist before it.
    POD_STARTS.of(&[]);
    POLICY_SYNC_FAILURES.of(&[]);
    SERVING_RENEWAL_ERRORS.of(&[]);
    write_families(out);
    let ShutdownTimes { start, end } = *lock(&LAST_SHUTDOWN);
    for (name, help, time) in [
        (
            "kubelet_graceful_shutdown_start_time_seconds",
            "Unix time at which the last graceful shutdown began.",
            start,
        ),
        (
            "kubelet_graceful_shutdown_end_time_seconds",
            "Unix time at which the last graceful shutdown ended.",
            end,
        ),
    ] {
        write_value(out, name, help, time as f64);
    }
    let left = lock(&SERVING_EXPIRY).map(|expiry| (expiry - now.as_second()) as f64);
    let name = "kubelet_certificate_manager_server_ttl_seconds";
    let help = "Time until the serving certificate expires; infinite while it is self-signed.";
    write_value(out, name, help, left.unwrap_or(f64::INFINITY));
}

const fn exponential<const N: usize>(first: f64, factor: f64) -> [f64; N] {
    let (mut bounds, mut index) = ([first; N], 1);
    while index < N {
        bounds[index] = bounds[index - 1] * factor;
        index += 1;
    }
    bounds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computed_buckets_equal_upstream_s() {
        assert_eq!(RUNTIME_BUCKETS[13].to_string(), "745.0580596923828");
        assert_eq!(PROXY_SYNC_BUCKETS[14].to_string(), "16.384");
        assert_eq!(PROGRAMMING_BUCKETS.len(), 80);
        assert!(PROGRAMMING_BUCKETS.is_sorted());
    }
}
