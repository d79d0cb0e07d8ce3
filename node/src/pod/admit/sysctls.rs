//! The sysctls that a pod may set: the safe ones, and namespaced ones that the node allows.

use api::minor::Minor;
use k8s_openapi::api::core::v1::Pod;
use node_base::spec::PodExt;

use super::Rejection;
use crate::pod::config::normalize_sysctl;

/// Sysctls that cannot affect other pods or the node.
const SAFE: [&str; 12] = [
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_wmem",
];
const SAFE_SINCE_1_37: [&str; 2] = [
    "net.ipv4.tcp_notsent_lowat",
    "net.ipv4.tcp_slow_start_after_idle",
];

const IPC_PREFIXES: [&str; 4] = ["fs.mqueue.", "kernel.msg", "kernel.sem", "kernel.shm"];

pub(super) fn check(pod: &Pod, allowed_unsafe: &[String], minor: Minor) -> Result<(), Rejection> {
    let context = pod.pod_spec().security_context.as_ref();
    for sysctl in context.iter().flat_map(|one| one.sysctls.iter().flatten()) {
        let name = normalize_sysctl(&sysctl.name);
        if let Some(problem) = problem(&name, pod, allowed_unsafe, minor) {
            let message = format!("forbidden sysctl: {name:?} {problem}");
            return Err(Rejection::new("SysctlForbidden", message));
        }
    }
    Ok(())
}

fn problem(name: &str, pod: &Pod, allowed_unsafe: &[String], minor: Minor) -> Option<&'static str> {
    let mut patterns = allowed_unsafe.iter().map(|one| normalize_sysctl(one));
    let is_allowed = patterns.any(|pattern| match pattern.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => name == pattern,
    });
    let is_safe =
        SAFE.contains(&name) || (minor >= Minor::V1_37 && SAFE_SINCE_1_37.contains(&name));
    if !is_allowed && !is_safe {
        Some("not allowlisted")
    } else if name.starts_with("net.") {
        pod.is_host_network()
            .then_some("not allowed with host Net enabled")
    } else if IPC_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
        (pod.pod_spec().host_ipc == Some(true)).then_some("not allowed with host IPC enabled")
    } else {
        Some("not known to be namespaced")
    }
}
