//! The machine's addresses, networks and settings change under the agent.

use apiserver::testing::{eventually, until};
use node_base::context::PodRange;
use node_base::network_health::NetworkState;
use serde_json::json;

use crate::cluster::Cluster;

#[tokio::test]
async fn a_new_address_is_followed_and_settings_are_repaired() {
    let cluster = Cluster::start().await;
    let n1 = cluster.node(1, |config| config.node_ips.clear()).await;
    let n2 = cluster.node(2, |_| {}).await;
    let (a, b) = (n1.pod("a").await, n2.pod("b").await);
    a.reaches_pod(&b, "b").await;
    let renumber = "ip address del 192.168.7.1/24 dev eth0; ip address add 192.168.7.31/24 dev eth0
        ip route add default via 192.168.7.100";
    n1.host.sh(renumber).await;
    let conflist = n2.config.cni_conf_dir.join("99-trireme.conflist");
    let intact = std::fs::read(&conflist).unwrap();
    std::fs::write(&conflist, "{}").unwrap();
    n2.host
        .sh("echo 0 >/proc/sys/net/ipv4/conf/trireme-vxlan/forwarding")
        .await;
    until("the CNI file is restored", || async {
        std::fs::read(&conflist).unwrap() == intact
    })
    .await;
    until("the device has the new source", || async {
        n1.host
            .sh("ip -details link")
            .await
            .contains("local 192.168.7.31")
    })
    .await;
    let addresses = json!([{ "type": "InternalIP", "address": n1.ctx().node_ips()[0] }]);
    let patch = json!({ "status": { "addresses": addresses } });
    cluster
        .write("PATCH", "/api/v1/nodes/n1/status", &patch)
        .await;
    a.reaches_pod(&b, "b").await;
}

#[tokio::test]
async fn a_network_inside_the_pod_range_stays_reachable() {
    let cluster = Cluster::start().await;
    let mut n1 = cluster.node(1, |_| {}).await;
    let _n2 = cluster.node(2, |_| {}).await;
    let is_routed =
        "ip route | grep '10.244.2.0/24 via'; ip route | grep 'unreachable 10.244.1.0/24'";
    until("both ranges are routed", || async {
        n1.host.try_sh(is_routed).await.is_ok()
    })
    .await;
    cluster.outside.serve("outside").await;
    for lan in ["10.244.2", "10.244.1"] {
        cluster
            .outside
            .sh(&format!("ip address add {lan}.100/24 dev br0"))
            .await;
        n1.host
            .sh(&format!("ip address add {lan}.50/24 dev eth0"))
            .await;
        n1.host.reaches(&format!("{lan}.100:8080"), "outside").await;
        until("only an overlap with its own range blocks pods", || async {
            matches!(*n1.ctx().pod_range.borrow(), PodRange::Blocked(_)) == (lan == "10.244.1")
        })
        .await;
    }
    n1.restart(Some(&cluster)).await;
    let cause = "10.244.1.0/24 overlaps the network 10.244.1.0/24 of eth0";
    until("the overlap is reported", || async {
        let state = n1.ctx().network_health.state();
        matches!(state, NetworkState::Failed { message, .. } if message.contains(cause))
    })
    .await;
    n1.host.reaches("10.244.1.100:8080", "outside").await;
    n1.host
        .sh("ip address flush dev eth0 to 10.244.0.0/16")
        .await;
    until("the network works again", || async {
        n1.ctx().network_health.state() == NetworkState::Working
            && n1.host.try_sh(is_routed).await.is_ok()
    })
    .await;
}

#[tokio::test]
async fn sandboxes_of_an_earlier_pod_range_are_stale() {
    let cluster = Cluster::start().await;
    let mut n1 = cluster.node(1, |_| {}).await;
    let _old = n1.pod("old").await;
    n1.stop().await;
    cluster.delete("/api/v1/nodes/n1").await;
    let spec = json!({ "podCIDR": "10.244.9.0/24", "podCIDRs": ["10.244.9.0/24", "fd44:9::/64"] });
    let node = json!({ "metadata": { "name": "n1" }, "spec": spec });
    cluster.write("POST", "/api/v1/nodes", &node).await;
    n1.restart(Some(&cluster)).await;
    until("the old sandbox is stale", || async {
        n1.ctx().stale_sandboxes.borrow().contains("old")
    })
    .await;
    assert_eq!(n1.pod("new").await.v4, "10.244.9.2");
    n1.restart(Some(&cluster)).await;
    let stale = eventually("the sandboxes are checked again", || async {
        Some(n1.ctx().stale_sandboxes.borrow().clone()).filter(|it| !it.is_empty())
    });
    assert_eq!(Vec::from_iter(stale.await), ["old"]);
}

#[tokio::test]
async fn the_bridge_of_another_plugin_counts_only_while_it_has_pods() {
    let cluster = Cluster::start().await;
    let n1 = cluster.node(1, |_| {}).await;
    let n2 = cluster.node(2, |_| {}).await;
    let flannel = "ip link add cni0 up type bridge; ip link add old master cni0 type veth
        ip address add 10.244.1.1/24 dev cni0";
    n1.host.sh(flannel).await;
    until("new pods are blocked", || async {
        matches!(*n1.ctx().pod_range.borrow(), PodRange::Blocked(_))
    })
    .await;
    n1.host.sh("ip link del old").await;
    until("new pods may start", || async {
        *n1.ctx().pod_range.borrow() == PodRange::Usable
    })
    .await;
    let (a, b) = (n1.pod("a").await, n2.pod("b").await);
    a.reaches_pod(&b, "b").await;
}

#[tokio::test]
async fn the_mtu_is_followed_and_sysctls_are_restored() {
    let cluster = Cluster::start().await;
    let n1 = cluster.node(1, |_| {}).await;
    let conflist = n1.config.cni_conf_dir.join("99-trireme.conflist");
    let liberal = "/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal";
    let accept_ra = "/proc/sys/net/ipv6/conf/eth0/accept_ra";
    let change = format!("echo 0 >{liberal}; echo 1 >{accept_ra}; ip link set eth0 mtu 1400");
    for (change, mtu) in [("true", 1450), (change.as_str(), 1350)] {
        n1.host.sh(change).await;
        let check = format!(
            "grep 1 {liberal}; grep 2 {accept_ra}; grep {mtu} {}
            ip link show trireme-vxlan | grep 'mtu {mtu}'",
            conflist.display()
        );
        until("the settings fit the machine", || async {
            n1.host.try_sh(&check).await.is_ok()
        })
        .await;
    }
}

#[tokio::test]
async fn a_wider_network_overlaps_only_if_the_cluster_range_covers_it() {
    let cluster = Cluster::start().await;
    let mut n1 = cluster.node(1, |_| {}).await;
    let _n2 = cluster.node(2, |_| {}).await;
    n1.host.sh("ip address add 10.244.200.1/16 dev eth0").await;
    for (range, is_routed) in [
        (None, true),
        (Some("fd44::/16,10.244.0.0/16"), false),
        (Some("10.244.0.0/20"), true),
    ] {
        let patch = json!({ "metadata": { "annotations": { "trireme.io/cluster-cidr": range } } });
        cluster.write("PATCH", "/api/v1/nodes/n1", &patch).await;
        n1.restart(Some(&cluster)).await;
        until(&format!("the routes fit {range:?}"), || async {
            let state = n1.ctx().pod_range.borrow().clone();
            state != PodRange::Unchecked
                && (state == PodRange::Usable) == is_routed
                && n1.host.sh("ip route").await.contains("10.244.2.0/24") == is_routed
        })
        .await;
    }
}

#[tokio::test]
async fn routes_to_pods_deleted_while_the_agent_is_down_are_restored() {
    let cluster = Cluster::start().await;
    let mut n1 = cluster.node(1, |_| {}).await;
    let (a, b, c) = (n1.pod("a").await, n1.pod("b").await, n1.pod("c").await);
    n1.stop().await;
    for address in [&b.v4, &b.v6, &c.v4] {
        n1.host.sh(&format!("ip route del {address}")).await;
    }
    // A pod that has its route cannot take that of another.
    a.host
        .sh(&format!("ip address add {} dev eth0", b.v4))
        .await;
    n1.restart(Some(&cluster)).await;
    c.reaches_pod(&b, "b").await;
}
