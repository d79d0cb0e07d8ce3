//! The parts of the Node that the agent shares with cloud controllers and CNI plugins: the
//! request for initialization, the addresses and the condition `NetworkUnavailable`.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Node, NodeAddress, NodeCondition, Taint};
use node_base::config::Config;
use node_base::network_health::{NetworkState, Part};

use crate::node_objects::Condition;

const NETWORK_UNAVAILABLE: &str = "NetworkUnavailable";
/// The reasons by which the agent recognizes the condition as its own.
const FAILURES: [(Part, &str); 7] = [
    (Part::Machine, "NodeAddressLost"),
    (Part::PodNetwork, "PodNetworkFailed"),
    (Part::Proxy, "ServiceProxyFailed"),
    (Part::Dns, "ClusterDNSFailed"),
    (Part::Policy, "NetworkPolicyFailed"),
    (Part::Plugins, "CNIPluginFailed"),
    (Part::Sandboxes, "PodSandboxFailed"),
];
/// A node that registers with this taint asks for a cloud controller.
const CLOUD_TAINT: &str = "node.cloudprovider.kubernetes.io/uninitialized";
const PROVIDED_IP: &str = "alpha.kubernetes.io/provided-node-ip";

/// The taints at registration.
pub(super) fn initial_taints(config: &Config) -> Vec<Taint> {
    let mut taints = config.taints.clone();
    if config.external_cloud && !has_cloud_taint(config) {
        taints.push(Taint {
            key: CLOUD_TAINT.into(),
            value: Some("true".into()),
            effect: "NoSchedule".into(),
            time_added: None,
        });
    }
    taints
}

fn has_cloud_taint(config: &Config) -> bool {
    config.taints.iter().any(|taint| taint.key == CLOUD_TAINT)
}

/// The annotation that passes `node-ip` to the cloud controller; an empty value removes it.
pub(super) fn provided_ips(config: &Config) -> Option<(String, String)> {
    let ips = Vec::from_iter(config.node_ips.iter().map(IpAddr::to_string));
    config
        .external_cloud
        .then(|| (PROVIDED_IP.into(), ips.join(",")))
}

pub(super) fn network_condition(node: &Node) -> Option<&NodeCondition> {
    let conditions = node.status.as_ref()?.conditions.as_ref()?;
    conditions
        .iter()
        .find(|one| one.type_ == NETWORK_UNAVAILABLE)
}

/// The condition to write, if any. A failure that another writer reports is never replaced.
pub(super) fn wanted_network_condition<'a>(
    state: &'a NetworkState,
    node: &Node,
) -> Option<Condition<'a>> {
    let failure = network_condition(node).filter(|one| one.status == "True");
    let is_own = failure.map(|one| {
        FAILURES
            .iter()
            .any(|own| one.reason.as_deref() == Some(own.1))
    });
    let (status, reason, message) = match (state, is_own) {
        (NetworkState::Failed { part, message }, None | Some(true)) => {
            let (_, reason) = FAILURES.iter().find(|own| own.0 == *part)?;
            ("True", *reason, message.as_str())
        }
        (NetworkState::Working, Some(true)) => (
            "False",
            "NetworkRecovered",
            "the node's network works again",
        ),
        _ => return None,
    };
    Some(Condition {
        kind: NETWORK_UNAVAILABLE,
        status,
        reason,
        message,
    })
}

/// The addresses to write, if they differ. The agent owns `InternalIP` and `Hostname`, unless a
/// cloud controller maintains the list.
pub(super) fn wanted_addresses(
    config: &Config,
    ips: &[IpAddr],
    node: &Node,
) -> Option<Vec<NodeAddress>> {
    let entry = |kind: &str, address| NodeAddress {
        type_: kind.into(),
        address,
    };
    let internal = Vec::from_iter(ips.iter().map(|ip| entry("InternalIP", ip.to_string())));
    let current = node
        .status
        .iter()
        .flat_map(|status| status.addresses.iter().flatten());
    let is_own = |one: &NodeAddress| matches!(&*one.type_, "InternalIP" | "Hostname");
    let (own, others): (Vec<_>, Vec<_>) = current.cloned().partition(is_own);

    // A provider ID alone proves no controller: installers set one too.
    let provider = node
        .spec
        .as_ref()
        .and_then(|spec| spec.provider_id.as_ref());
    let asks_for_cloud = config.external_cloud || has_cloud_taint(config);
    let is_managed = provider.is_some_and(|id| !id.is_empty())
        && (!others.is_empty()
            || (asks_for_cloud && !own.is_empty())
            || internal.iter().all(|one| own.contains(one)));
    let wanted = [internal, vec![entry("Hostname", config.name.clone())]].concat();
    (!is_managed && own != wanted).then(|| [wanted, others].concat())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Addresses are `TYPE=ADDRESS` words. The node has 192.0.2.1.
    fn addresses(config: &Config, provider: &str, current: &str) -> Option<String> {
        let current = current.split(' ').filter_map(|one| one.split_once('='));
        let current =
            Vec::from_iter(current.map(|(kind, it)| json!({ "type": kind, "address": it })));
        let node =
            json!({ "spec": { "providerID": provider }, "status": { "addresses": current } });
        let ips = [IpAddr::from([192, 0, 2, 1])];
        let wanted = wanted_addresses(config, &ips, &client::from_value(node).unwrap())?;
        Some(
            Vec::from_iter(
                wanted
                    .iter()
                    .map(|one| format!("{}={}", one.type_, one.address)),
            )
            .join(" "),
        )
    }

    #[test]
    fn addresses_of_other_writers_are_kept() {
        let mut config = Config::new("n");
        let (own, old) = (
            "InternalIP=192.0.2.1 Hostname=n",
            "InternalIP=192.0.2.9 Hostname=n",
        );
        let external = |list| format!("{list} ExternalIP=198.51.100.1");
        for (provider, current, expected) in [
            ("", external(own), None),
            ("", external(old), Some(external(own))),
            ("x://n", old.into(), Some(own.into())),
            ("x://n", external(old), None),
            ("x://n", format!("InternalIP=fd00::1 {own}"), None),
        ] {
            assert_eq!(
                addresses(&config, provider, &current),
                expected,
                "{current}"
            );
        }
        config.taints =
            client::from_value(json!([{ "key": CLOUD_TAINT, "effect": "NoSchedule" }])).unwrap();
        assert_eq!(addresses(&config, "x://n", old), None);
        assert_eq!(addresses(&config, "x://n", ""), Some(own.into()));
    }

    #[test]
    fn only_a_known_recovery_clears_only_the_agents_own_failure() {
        use NetworkState::{Unknown, Working};
        let failed = NetworkState::Failed {
            part: Part::Dns,
            message: String::new(),
        };
        for (state, status, reason, expected) in [
            (&failed, "False", "RouteCreated", Some("True")),
            (&failed, "True", "NoRouteCreated", None),
            (&Working, "True", "NoRouteCreated", None),
            (&Working, "False", "CalicoIsUp", None),
            (&Working, "True", "ServiceProxyFailed", Some("False")),
            (&Unknown, "True", "ServiceProxyFailed", None),
        ] {
            let condition =
                json!({ "type": NETWORK_UNAVAILABLE, "status": status, "reason": reason });
            let node = client::from_value(json!({ "status": { "conditions": [condition] } }));
            let wanted = wanted_network_condition(state, &node.unwrap());
            assert_eq!(wanted.map(|one| one.status), expected, "{state:?} {reason}");
        }
    }

    #[test]
    fn an_external_cloud_gets_one_taint_and_the_addresses() {
        let mut config = Config::new("n");
        config.node_ips = vec![[192, 0, 2, 1].into(), "fd00::1".parse().unwrap()];
        assert!(initial_taints(&config).is_empty() && provided_ips(&config).is_none());
        config.external_cloud = true;
        assert_eq!(provided_ips(&config).unwrap().1, "192.0.2.1,fd00::1");
        assert_eq!(addresses(&config, "x://n", "InternalIP=192.0.2.9"), None);
        config.taints = initial_taints(&config);
        assert_eq!(config.taints[0].key, CLOUD_TAINT);
        assert_eq!(initial_taints(&config), config.taints);
    }
}
