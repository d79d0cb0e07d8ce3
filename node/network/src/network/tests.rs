//! Route planning and the views of API objects.

use node_base::config::{Config, PodNetwork};
use serde_json::json;

use super::plan::{Plan, plan};
use super::testing::slice;
use super::views::{NodeNetwork, NodeView};
use crate::support::endpoint;

fn node(cidrs: &[&str], addresses: &[&str]) -> NodeNetwork {
    NodeNetwork {
        cluster_cidrs: Vec::new(),
        private_addresses: Vec::new(),
        wireguard: Default::default(),
        pod_cidrs: cidrs.iter().map(|it| it.parse().unwrap()).collect(),
        addresses: addresses.iter().map(|it| it.parse().unwrap()).collect(),
    }
}

fn plan_for(mode: PodNetwork, own: &[&str], others: &[NodeNetwork]) -> Option<Plan> {
    let mut config = Config::new("n1");
    config.node_ips = vec!["192.168.7.1".parse().unwrap()];
    config.pod_network = mode;
    plan(&config, &config.node_ips, &node(own, &[]), others)
}

fn routes(plan: &Plan) -> Vec<String> {
    let routed = plan.routes.iter();
    (routed.filter_map(|(to, via)| Some(format!("{to} via {}", (*via)?)))).collect()
}

#[test]
fn there_is_no_plan_without_a_pod_cidr() {
    assert_eq!(plan_for(PodNetwork::Vxlan, &[], &[]), None);
}

#[test]
fn vxlan_carries_both_families_over_one() {
    let own = ["10.244.1.0/24", "fd44:1::/64"];
    let other = [node(&["10.244.2.0/24", "fd44:2::/64"], &["192.168.7.2"])];
    let plan = plan_for(PodNetwork::Vxlan, &own, &other).unwrap();
    let expected = ["10.244.2.0/24 via 10.244.2.0", "fd44:2::/64 via fd44:2::"];
    assert_eq!(routes(&plan), expected);
    let peers = Vec::from_iter(plan.tunnel.unwrap().peers);
    assert_eq!(peers, [(other[0].addresses[0], [0x0e, 0, 10, 244, 2, 0])]);

    let direct = plan_for(PodNetwork::Direct, &own, &other).unwrap();
    assert_eq!(routes(&direct), ["10.244.2.0/24 via 192.168.7.2"]);
    assert_eq!(direct.tunnel, None);
}

#[test]
fn ipv6_ranges_of_one_cluster_have_distinct_mac_addresses() {
    let mac = |n: u16| {
        let plan = plan_for(PodNetwork::Vxlan, &[&format!("fd44:0:0:{n:x}::/64")], &[]);
        plan.unwrap().tunnel.unwrap().mac
    };
    let macs: std::collections::BTreeSet<_> = (0..5000).map(mac).collect();
    assert_eq!(macs.len(), 5000);
}

#[test]
fn a_misconfigured_node_captures_no_traffic() {
    let others = [
        node(&["0.0.0.0/0"], &["192.168.7.2"]),
        node(&["10.244.1.128/25"], &["192.168.7.3"]),
        node(&["10.244.5.0/24"], &["127.0.0.1"]),
        node(&["10.244.6.0/24"], &[]),
        node(&["10.244.7.0/24"], &["192.168.7.7"]),
        node(&["10.244.7.0/24"], &["192.168.7.8"]),
    ];
    let plan = plan_for(PodNetwork::Direct, &["10.244.1.0/24"], &others).unwrap();
    assert_eq!(routes(&plan), ["10.244.7.0/24 via 192.168.7.7"]);
}

#[test]
fn a_node_view_prefers_internal_addresses_and_drops_the_rest() {
    let view: NodeView = client::from_value(json!({
        "metadata": { "name": "n1", "labels": { "topology.kubernetes.io/zone": "z1" } },
        "spec": {
            "podCIDR": "10.244.1.9/24",
            "taints": [{ "key": "ToBeDeletedByClusterAutoscaler", "effect": "NoSchedule" }],
        },
        "status": { "addresses": [
            { "type": "ExternalIP", "address": "198.51.100.1" },
            { "type": "Hostname", "address": "n1" },
            { "type": "InternalIP", "address": "192.168.7.1" },
        ] },
    }))
    .unwrap();
    let expected = node(&["10.244.1.0/24"], &["192.168.7.1", "198.51.100.1"]);
    assert_eq!(view.network.pod_cidrs, expected.pod_cidrs);
    assert_eq!(view.network.addresses, expected.addresses);
    assert_eq!((view.zone.as_deref(), view.is_leaving), (Some("z1"), true));
    assert_eq!(view.metadata.labels, None);
}

#[test]
fn a_slice_view_leaves_out_malformed_addresses() {
    let endpoints = [endpoint("10.0.0.1 }", "n1"), endpoint("10.0.0.2", "n1")];
    let view = slice("web", &endpoints);
    let addresses: Vec<_> = view.endpoints.iter().map(|it| it.address).collect();
    assert_eq!(addresses, [std::net::IpAddr::from([10, 0, 0, 2])]);
}
