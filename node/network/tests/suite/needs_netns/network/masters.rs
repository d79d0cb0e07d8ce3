//! Pod ranges that cover a master, or a node that a master must answer. Those are behind the machine outside.

use std::sync::Arc;

use apiserver::testing::until;
use client::pod_encryption::MODE_ANNOTATION;
use node_base::protected::LocalMaster;
use serde_json::json;

use crate::cluster::Cluster;
use crate::support::Node;

async fn add_node(cluster: &Cluster, name: &str, address: &str, ranges: &[&str]) {
    let node = json!({
        "metadata": { "name": name },
        "spec": { "podCIDR": ranges[0], "podCIDRs": ranges },
        "status": { "addresses": [{ "type": "InternalIP", "address": address }] },
    });
    cluster.write("POST", "/api/v1/nodes", &node).await;
}

async fn has_route(node: &Node, range: &str) {
    until(&format!("{range} is routed"), || async {
        node.host.sh("ip route; ip -6 route").await.contains(range)
    })
    .await;
}

/// A node that knows no master routes the ranges as 0.2.0 does, and is cut off.
#[tokio::test]
async fn a_range_leaves_the_masters_alone_and_earlier_routes_are_released() {
    let masters = ["198.51.100.7:8080", "[fd51::7]:8080"];
    for mode in ["off", "all"] {
        let cluster = Cluster::start().await;
        cluster.outside.serve("master").await;
        let addresses = "ip address add 198.51.100.7/32 dev lo; ip address add fd51::7/128 dev lo";
        cluster.outside.sh(addresses).await;
        let mut n1 = cluster.node(1, |_| {}).await;
        let pod = n1.pod("a").await;
        // Without a device the guard is loaded all the same.
        let patch = json!({ "metadata": { "annotations": { MODE_ANNOTATION: mode } } });
        cluster.write("PATCH", "/api/v1/nodes/n1", &patch).await;
        let ranges = ["198.51.100.0/24", "fd51::/64"];
        add_node(&cluster, "greedy", "192.168.7.9", &ranges).await;
        add_node(&cluster, "n2", "192.168.7.2", &["10.244.2.0/24"]).await;
        for range in ["198.51.100.0/24", "fd51::/64", "10.244.2.0/24"] {
            has_route(&n1, range).await;
        }
        let saved = n1.config.root_dir.join("pki/wireguard.json");
        until("the guard is saved", || async {
            let text = std::fs::read_to_string(&saved).unwrap_or_default();
            mode == "off" || text.contains("10.244.2.0/24")
        })
        .await;
        assert!(n1.host.exchange(masters[0], "").await.is_err());

        n1.urls = masters.map(|it| format!("https://{it}")).into();
        n1.restart(None).await;
        for master in masters {
            n1.host.reaches(master, "master").await;
        }
        has_route(&n1, "10.244.2.0/24").await;

        n1.restart(Some(&cluster)).await;
        for master in masters {
            // Only a masqueraded connection gets a reply.
            pod.host.reaches(master, "master").await;
            n1.host.reaches(master, "master").await;
        }
    }
}

#[tokio::test]
async fn a_master_routes_no_unallocated_range_that_covers_a_node() {
    let cluster = Cluster::start().await;
    let mut n1 = cluster.node(1, |_| {}).await;
    n1.stop().await;
    let master = LocalMaster {
        pod_ranges: vec!["10.244.0.0/16".into()],
        ..LocalMaster::default()
    };
    n1.read_local_master = Arc::new(move || Ok(Some(master.clone())));
    add_node(&cluster, "far", "198.51.100.7", &["10.244.2.0/24"]).await;
    add_node(&cluster, "greedy", "192.168.7.9", &["198.51.100.0/24"]).await;
    // Its address takes no route from `far`.
    add_node(&cluster, "liar", "10.244.2.9", &["203.0.113.0/24"]).await;
    n1.restart(Some(&cluster)).await;
    has_route(&n1, "10.244.2.0/24").await;
    has_route(&n1, "203.0.113.0/24").await;
    assert!(!n1.host.sh("ip route").await.contains("198.51.100.0/24"));
}
