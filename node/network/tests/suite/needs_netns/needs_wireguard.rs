//! Encryption with real packets. The devices are those of wireguard-go, which needs no kernel module.

use std::fs;
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt;

use apiserver::testing::until;
use client::pod_encryption::MODE_ANNOTATION;
use hosts::Capture;
use node_base::config::{Config, PodNetwork};
use node_base::context::PodRange;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::support::{Host, Node, Pod};

/// The payload of all test traffic, and the name with which pods answer.
const SECRET: &str = "confidential";
const KEY_FILE: &str = "pki/wireguard.json";
const STATE: &str = "ip route; ip -6 route; ip rule; ip -6 rule; nft list tables";

/// A node with a device, and with a pod that started before encryption.
async fn node(cluster: &Cluster, n: u8, configure: fn(&mut Config)) -> (Node, Pod) {
    let node = cluster.node(n, configure).await;
    node.host.add_wireguard().await;
    let pod = node.pod(SECRET).await;
    (node, pod)
}

async fn set_mode(cluster: &Cluster, nodes: &[&str], mode: Option<&str>) {
    let patch = json!({ "metadata": { "annotations": { MODE_ANNOTATION: mode } } });
    for node in nodes {
        cluster
            .write("PATCH", &format!("/api/v1/nodes/{node}"), &patch)
            .await;
    }
}

async fn encrypt(cluster: &Cluster, n1: &Node, n2: &Node) {
    set_mode(cluster, &["n1", "n2"], Some("regions")).await;
    n1.host
        .shows("ip -6 route", "fd44:2::/64 dev trireme-wg")
        .await;
    n2.host
        .shows("ip -6 route", "fd44:1::/64 dev trireme-wg")
        .await;
}

async fn capture(host: &Host) -> Capture {
    host.run(async { Capture::start().unwrap() }).await
}

/// Whether a datagram to any of the addresses passes `observer` in plain text.
async fn leaks(from: &Pod, addresses: &[&str], observer: &Host) -> bool {
    let capture = capture(observer).await;
    for address in addresses {
        let to = (address.to_string(), 8080_u16);
        let send = async move { UdpSocket::bind("[::]:0")?.send_to(SECRET.as_bytes(), to) };
        from.host.run(send).await.unwrap();
    }
    // Round trips behind the datagrams, through the same neighbours.
    from.host.reaches("192.168.7.100:8080", "outside").await;
    from.host.reaches("[fd07::100]:8080", "outside").await;
    capture.saw(SECRET).unwrap()
}

async fn cluster() -> Cluster {
    let cluster = Cluster::start().await;
    cluster.outside.serve("outside").await;
    // For replies while the first node does not masquerade.
    let routes = "ip route add 10.244.1.0/24 via 192.168.7.1; ip route add fd44:1::/64 via fd07::1";
    cluster.outside.sh(routes).await;
    cluster
}

#[tokio::test]
async fn it_is_switched_on_and_off_and_outlasts_the_agent() {
    let cluster = cluster().await;
    let ((mut n1, a), (n2, b)) = (
        node(&cluster, 1, |_| {}).await,
        node(&cluster, 2, |_| {}).await,
    );
    cluster
        .create_service("web", json!({ "clusterIP": "10.96.0.80" }))
        .await;
    cluster.set_endpoints("web", &[b.endpoint()]).await;
    let wire = capture(&cluster.outside).await;
    a.reaches_pod(&b, SECRET).await;
    assert!(wire.saw(SECRET).unwrap());

    encrypt(&cluster, &n1, &n2).await;
    let wire = capture(&cluster.outside).await;
    a.reaches_pod(&b, SECRET).await;
    b.reaches_pod(&a, SECRET).await;
    a.host.reaches("10.96.0.80:80", SECRET).await;
    n1.host.reaches("10.96.0.80:80", SECRET).await;
    n1.host.reaches(&format!("[{}]:8080", b.v6), SECRET).await;
    n1.host
        .shows(
            "busybox ping -c 1 -W 1 -I 192.168.7.1 10.244.2.2",
            " 0% packet loss",
        )
        .await;
    let file = n1.config.root_dir.join(KEY_FILE);
    assert_eq!(
        fs::metadata(&file).unwrap().permissions().mode() & 0o777,
        0o600
    );
    let clamped = "nft 'add table t; add chain t c { type filter hook input priority 0; }
        add rule t c tcp option maxseg size != 1400 drop'";
    b.host.sh(clamped).await;
    a.reaches_pod(&b, SECRET).await;
    b.host.sh("nft flush ruleset").await;

    // Without the annotation too, a restart changes nothing. The foreign peer shows when it is over.
    set_mode(&cluster, &["n1"], None).await;
    let settings = "wg showconf trireme-wg | sort";
    let before = n1.host.sh(settings).await;
    let restart = async {
        n1.stop().await;
        n1.host
            .sh("wg set trireme-wg peer $(wg genkey | wg pubkey)")
            .await;
        n1.restart(Some(&cluster)).await;
        until("the foreign peer is removed", || async {
            n1.host.sh(settings).await == before
        })
        .await;
        let range = &n1.ctx().pod_range;
        until("the first pass is over", || async {
            *range.borrow() == PodRange::Usable
        })
        .await;
    };
    tokio::select! {
        () = restart => {}
        error = first_loss(&a) => panic!("{error}"),
    }
    assert!(
        n1.pod("new")
            .await
            .host
            .sh("ip link show eth0")
            .await
            .contains("mtu 1440")
    );
    assert!(!wire.saw(SECRET).unwrap());

    let firewall = "nft 'add table inet firewalld
        add chain inet firewalld input { type filter hook input priority 10; udp dport 51821 drop; }'";
    n1.host.sh(firewall).await;
    n1.restart(Some(&cluster)).await;
    cluster
        .server
        .watch_until(
            "/api/v1/events?watch=1",
            "to UDP port 51821; open that port",
        )
        .await;

    set_mode(&cluster, &["n1", "n2"], Some("off")).await;
    n1.host.shows("ip -6 route", "fd44:2::/64 via").await;
    a.reaches_pod(&b, SECRET).await;
    assert!(wire.saw(SECRET).unwrap());
    let state = n1.host.sh(&format!("{STATE}; wg show")).await;
    for trace in [
        "trireme-encryption",
        "blackhole",
        "unreachable 10.244.2.",
        "key",
    ] {
        assert!(!state.contains(trace), "{state}");
    }
    assert!(!file.exists());
}

/// Pings the second node's first pod. The wait for each reply is long, so a delay is no loss.
async fn first_loss(from: &Pod) -> std::io::Error {
    loop {
        if let Err(error) = from.host.try_sh("busybox ping -c 1 -W 30 10.244.2.2").await {
            return error;
        }
    }
}

#[tokio::test]
async fn no_fault_exposes_plain_text() {
    let configure: fn(&mut Config) = |config| {
        config.pod_network = PodNetwork::Direct;
        config.node_ips.reverse();
        config.cluster_cidrs = vec!["10.244.0.0/16".parse().unwrap()];
    };
    let cluster = cluster().await;
    let ((mut n1, a), (mut n2, b)) = (
        node(&cluster, 1, configure).await,
        node(&cluster, 2, configure).await,
    );
    let (wire, pod_a) = (&cluster.outside, [a.v4.as_str(), a.v6.as_str()]);
    // The peer's pod, one of an unknown node, and Services.
    let targets = [
        b.v4.as_str(),
        b.v6.as_str(),
        "10.244.9.2",
        "10.96.0.80",
        "fd96::80",
    ];
    a.reaches_pod(&b, SECRET).await;
    assert!(leaks(&a, &targets, wire).await && leaks(&b, &pod_a, &a.host).await);

    // Like an earlier release, the peer has no key and keeps sending plain text.
    n2.stop().await;
    set_mode(&cluster, &["n1"], Some("all")).await;
    n1.host.shows("ip -6 rule", "blackhole").await;
    assert!(!leaks(&a, &targets, wire).await && !leaks(&b, &pod_a, &a.host).await);
    n2.restart(Some(&cluster)).await;
    encrypt(&cluster, &n1, &n2).await;
    a.reaches_pod(&b, SECRET).await;

    n1.host.shows("ip link show trireme-wg", "mtu 1420").await;
    n1.stop().await;
    for damage in [
        "ip route add 10.244.2.0/25 via 192.168.7.100; ip route add fd44:2::/65 via fd07::100",
        "ip route del 10.244.2.0/25; ip route del fd44:2::/65; nft flush ruleset",
        "ip link del trireme-wg",
    ] {
        n1.host.sh(damage).await;
        assert!(!leaks(&a, &targets, wire).await, "{damage}");
    }

    // As after a reboot, without a master.
    n1.host
        .sh("for v in -4 -6; do ip $v route flush proto 116; ip $v rule del priority 116; done")
        .await;
    for target in targets {
        assert!(leaks(&a, &[target], wire).await, "{target}");
    }
    n1.restart(None).await;
    n1.host.shows("ip -6 rule", "blackhole").await;
    assert!(!leaks(&a, &targets, wire).await);

    // A damaged file holds new pods back, and is replaced once a master answers.
    fs::write(n1.config.root_dir.join(KEY_FILE), "{").unwrap();
    n1.restart(None).await;
    until("pods wait", || async {
        matches!(*n1.ctx().pod_range.borrow(), PodRange::Blocked(_))
    })
    .await;
    n1.host.start_wireguard().await;
    n1.restart(Some(&cluster)).await;
    a.reaches_pod(&b, SECRET).await;
    let file: Value =
        client::from_slice(&fs::read(n1.config.root_dir.join(KEY_FILE)).unwrap()).unwrap();
    assert_eq!(file["mode"], "regions");
}

async fn set_region(cluster: &Cluster, node: &str, region: &str) {
    let patch = json!({ "metadata": { "labels": { "topology.kubernetes.io/region": region } } });
    let path = format!("/api/v1/nodes/{node}");
    cluster.write("PATCH", &path, &patch).await;
}

#[tokio::test]
async fn it_follows_a_new_region_and_restores_a_flushed_guard() {
    let cluster = cluster().await;
    let (n1, a) = node(&cluster, 1, |_| {}).await;
    let (n2, b) = node(&cluster, 2, |_| {}).await;
    encrypt(&cluster, &n1, &n2).await;
    set_region(&cluster, "n1", "eu").await;
    for (region, route, is_plain) in [("eu", "via", true), ("us", "dev trireme-wg", false)] {
        set_region(&cluster, "n2", region).await;
        n1.host
            .shows("ip -6 route", &format!("fd44:2::/64 {route}"))
            .await;
        n2.host
            .shows("ip -6 route", &format!("fd44:1::/64 {route}"))
            .await;
        let wire = capture(&cluster.outside).await;
        a.reaches_pod(&b, SECRET).await;
        assert_eq!(wire.saw(SECRET).unwrap(), is_plain, "{region}");
    }

    // Without its Node the agent has no plan, so no periodic pass can restore the table.
    cluster.delete("/api/v1/nodes/n1").await;
    until("the agent has no plan", || async {
        matches!(*n1.ctx().pod_range.borrow(), PodRange::Blocked(_))
    })
    .await;
    for damage in [
        "nft flush ruleset",
        "nft flush table inet trireme-encryption",
    ] {
        n1.host.sh(damage).await;
        let list = "nft list table inet trireme-encryption";
        n1.host.shows(list, "saddr 10.244.2.0/24 drop").await;
    }
}
