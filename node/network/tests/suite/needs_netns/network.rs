//! The pod network against the kernel.

mod combinations;
mod machine;
mod masters;

use apiserver::testing::until;
use node_base::config::{Config, PodNetwork};
use serde_json::json;

use crate::cluster::Cluster;
use crate::support::Host;

/// Pods of two nodes reach each other and the outside, also after `damage` on the first node.
async fn connects_and_repairs(configure: fn(&mut Config), mtu: &str, damage: &[&str]) {
    let cluster = Cluster::start().await;
    let n1 = cluster.node(1, configure).await;
    let n2 = cluster.node(2, configure).await;
    let (a, b) = (n1.pod("a").await, n2.pod("b").await);
    cluster.outside.serve("outside").await;
    assert!(a.host.sh("ip link show eth0").await.contains(mtu));
    for damage in ["true"].iter().chain(damage) {
        n1.host.sh(damage).await;
        a.reaches_pod(&b, "b").await;
        b.reaches_pod(&a, "a").await;
        n1.host.reaches(&format!("{}:8080", b.v4), "b").await;
        n1.host.reaches(&format!("[{}]:8080", b.v6), "b").await;
        (a.host.reaches("192.168.7.100:8080", "outside 192.168.7.1")).await;
        a.host.reaches("[fd07::100]:8080", "outside fd07::1").await;
    }
    cluster.delete("/api/v1/nodes/n2").await;
    until("nothing leads to the deleted node", || async {
        let state = n1.host.sh("ip route; ip -6 route; bridge fdb").await;
        !["10.244.2.", "fd44:2:", "dst "]
            .iter()
            .any(|it| state.contains(it))
    })
    .await;
}

#[tokio::test]
async fn vxlan_connects_pods_and_is_repaired() {
    let damage = [
        "ip route del 10.244.2.0/24",
        "ip route replace 10.244.2.0/24 via 192.168.7.100",
        "ip route replace 10.244.2.0/24 via 10.244.2.0 dev eth0 onlink proto 116",
        "ip route replace fd44:2::/64 via fd07::100 proto 116",
        "ip route add fd44::/16 via fd07::100; ip route del fd44:2::/64",
        "ip route del 10.244.1.2; ip route del fd44:1::2",
        "ip neighbour replace 10.244.2.0 lladdr 02:00:00:00:00:01 dev trireme-vxlan",
        "bridge fdb replace 0e:00:0a:f4:02:00 dev trireme-vxlan dst 192.168.7.100",
        "ip link del trireme-vxlan",
        "ip link set trireme-vxlan down",
        "nft flush ruleset",
    ];
    connects_and_repairs(|_| {}, "mtu 1450", &damage).await;
}

#[tokio::test]
async fn vxlan_runs_over_ipv6() {
    connects_and_repairs(|config| config.node_ips.reverse(), "mtu 1430", &[]).await;
}

#[tokio::test]
async fn direct_routes_connect_pods_and_are_repaired() {
    let direct = |config: &mut Config| config.pod_network = PodNetwork::Direct;
    connects_and_repairs(direct, "mtu 1500", &["ip route del fd44:2::/64"]).await;
}

#[tokio::test]
async fn pods_pass_a_forward_policy_of_drop() {
    let cluster = Cluster::start().await;
    let mut n1 = cluster.node(1, |_| {}).await;
    let (a, b) = (n1.pod("a").await, n1.pod("b").await);
    let device = n1.host.sh("ip -o link show trireme-vxlan").await;
    n1.stop().await;
    let policy = "iptables -P FORWARD DROP; ip6tables -P FORWARD DROP";
    n1.host.sh(policy).await;
    let blocked = format!("{}:8080", b.v4);
    a.host.fails(&blocked, std::io::ErrorKind::TimedOut).await;
    n1.restart(Some(&cluster)).await;
    a.reaches_pod(&b, "b").await;
    assert_eq!(n1.host.sh("ip -o link show trireme-vxlan").await, device);

    let chain = n1.host.sh("iptables -S FORWARD").await;
    assert_eq!(chain.matches("trireme-pods").count(), 1, "{chain}");
}

#[tokio::test]
async fn host_ports_work_without_exposing_loopback_services() {
    let cluster = Cluster::start().await;
    let mut n1 = cluster.node(1, |_| {}).await;
    let ports = json!([{ "hostPort": 8000, "containerPort": 8080, "protocol": "tcp" }]);
    let (a, b) = (n1.pod_with_ports("a", ports).await, n1.pod("b").await);
    for client in [&cluster.outside, &n1.host, &a.host, &b.host] {
        client.reaches("192.168.7.1:8000", "a").await;
    }
    n1.host.reaches("127.0.0.1:8000", "a").await;

    n1.host.serve("n1").await;
    a.host.reaches("192.168.7.1:8080", "n1").await;
    let via_node = "echo 1 >/proc/sys/net/ipv4/conf/eth0/route_localnet
        ip addr del 127.0.0.1/8 dev lo; ip route add 127.0.0.1 via 10.244.1.1";
    a.host.sh(via_node).await;
    (a.host.fails("127.0.0.1:8080", std::io::ErrorKind::TimedOut)).await;
    n1.stop().await;
    n1.host.sh("nft flush ruleset").await;
    a.host.reaches("127.0.0.1:8080", "n1").await;

    n1.config.pod_network = PodNetwork::None;
    n1.restart(Some(&cluster)).await;
    (a.host.fails("127.0.0.1:8080", std::io::ErrorKind::TimedOut)).await;
    for program in ["iptables-save", "ip6tables-save"] {
        n1.host.shows(program, ":KUBE-IPTABLES-HINT").await;
    }
}

#[tokio::test]
async fn switching_off_removes_an_earlier_run() {
    let cluster = Cluster::start().await;
    let mut n1 = cluster.node(1, |_| {}).await;
    let state = "nft list tables | sed /-loopback/d; ip link; ip route";
    until("all is configured", || async {
        let state = n1.host.sh(state).await;
        ["-pods", "-proxy", "-vxlan"]
            .iter()
            .all(|it| state.contains(it))
    })
    .await;
    n1.config.pod_network = PodNetwork::None;
    n1.config.service_proxy = false;
    n1.config.dns = false;
    n1.restart(Some(&cluster)).await;
    until("all is removed", || async {
        let state = n1.host.sh(state).await;
        !state.contains("trireme") && !state.contains("10.244.")
    })
    .await;
    assert!(!n1.config.cni_conf_dir.join("99-trireme.conflist").exists());
}

#[tokio::test]
async fn the_default_address_is_the_source_of_the_default_route() {
    let host = Host::new().await;
    let default = || host.run(async { node_network::network::default_node_ips() });
    let error = default().await.unwrap_err().to_string();
    assert!(error.contains("no default route"), "{error}");
    let link = "ip link add eth0 type veth peer name eth1; ip link set eth0 up; ip link set eth1 up
        ip addr add fd07::1/64 dev eth0; ip route add default via fd07::100";
    host.sh(link).await;
    assert_eq!(default().await.unwrap()[0].to_string(), "fd07::1");
    let v4 = "ip addr add 192.168.7.1/24 dev eth0; ip route add default via 192.168.7.100";
    host.sh(v4).await;
    assert_eq!(default().await.unwrap()[0].to_string(), "192.168.7.1");
}
