//! The targets to which the agent connects for a master. A tunnel is no way into the node's network.

use std::net::IpAddr;

use api::values::ip::is_global_unicast;
use node_base::pod_table::PodEntry;
use node_base::spec::PodExt;

/// Whether `target` is an address of the node or of one of its running pods. Loopback and link-local addresses are
/// never allowed, whoever claims them.
pub(super) fn allows(target: IpAddr, node_ips: &[IpAddr], pods: &[PodEntry]) -> bool {
    let target = target.to_canonical();
    is_global_unicast(target)
        && (node_ips.contains(&target) || pods.iter().any(|pod| has_address(pod, target)))
}

/// The status of a finished pod keeps an address that the pod has released.
fn has_address(entry: &PodEntry, target: IpAddr) -> bool {
    entry.is_active && entry.pod.addresses().any(|address| address == target)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_node_and_its_running_pods_are_allowed() {
        let pod = |ips: &[&str], is_active| {
            let ips: Vec<_> = ips.iter().map(|ip| json!({ "ip": ip })).collect();
            let pod = client::from_value(json!({ "status": { "podIPs": ips } }));
            PodEntry {
                pod: Arc::new(pod.unwrap()),
                is_active,
                ..PodEntry::default()
            }
        };
        let pods = [
            pod(&["10.244.1.2", "fd00::2"], true),
            pod(&["10.244.1.3"], false),
            pod(&["169.254.1.1", "fe80::1", "0.0.0.0"], true),
        ];
        let node_ips: [IpAddr; 2] = ["192.0.2.1", "127.0.0.1"].map(|ip| ip.parse().unwrap());
        let allows = |target: &str| allows(target.parse().unwrap(), &node_ips, &pods);
        for target in ["192.0.2.1", "10.244.1.2", "fd00::2"] {
            assert!(allows(target), "{target}");
        }
        let denied = "192.0.2.2 10.244.1.3 127.0.0.1 ::ffff:127.0.0.1 169.254.1.1 fe80::1 0.0.0.0";
        for target in denied.split(' ') {
            assert!(!allows(target), "{target}");
        }
    }
}
