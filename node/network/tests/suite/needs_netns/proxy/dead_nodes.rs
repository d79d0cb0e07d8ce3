//! Services while a node is dead, or only looks so.

use node_base::config::{Config, PodNetwork};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use super::*;

const WEB_V6: &str = "[fd96::80]:80";
const STICKY: &str = "10.96.0.81:80";

/// Replaces the host's firewall with one rule for all that arrives.
pub(super) async fn filter(host: &Host, rule: &str) {
    let chain = format!("chain c {{ type filter hook prerouting priority -400; {rule}; }}");
    let script = format!("table inet test; delete table inet test; table inet test {{ {chain}; }}");
    host.sh(&format!("nft '{script}'")).await;
}

/// Applies the verdict to the packets that match, and waits for `count` of them.
async fn receives(host: &Host, count: u32, matches: &str, verdict: &str) {
    filter(host, &format!("{matches} counter {verdict}")).await;
    until(&format!("{count} packets match {matches}"), || async {
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        let table = host.sh("nft list table inet test").await;
        let mut words = table.split_whitespace().skip_while(|it| *it != "packets");
        words.nth(1).unwrap().parse::<u32>().unwrap() >= count
    })
    .await;
}

fn saved(node: &Node) -> Option<String> {
    std::fs::read_to_string(node.config.run_dir.join("unreachable-endpoints.v1.json")).ok()
}

#[tokio::test]
async fn traffic_leaves_a_dead_node_and_returns() {
    let mut world = World::start().await;
    let spec = json!({
        "ipFamilyPolicy": "RequireDualStack",
        "clusterIPs": ["10.96.0.80", "fd96::80"],
        "ports": [{ "name": "http", "port": 80 }, { "name": "echo", "port": 80, "protocol": "UDP" }],
    });
    world.web(spec, &[world.b.endpoint()]).await;
    let World {
        cluster,
        n1,
        n2,
        a,
        b,
    } = &mut world;
    let sticky = json!({ "clusterIP": "10.96.0.81", "sessionAffinity": "ClientIP" });
    cluster.create_service("sticky", sticky).await;
    cluster.set_endpoints("sticky", &[b.endpoint()]).await;
    let flow_reaches = async |name: &str| {
        until(&format!("the UDP flow reaches {name}"), || async {
            let reply = a.host.datagram(4000, WEB, b"?").await;
            reply.is_ok_and(|reply| reply.starts_with(name.as_bytes()))
        })
        .await;
    };
    a.host.reaches(STICKY, "b").await;
    flow_reaches("b").await;
    for service in ["sticky", "web"] {
        cluster
            .set_endpoints(service, &[a.endpoint(), b.endpoint()])
            .await;
    }
    cluster
        .set_endpoints("web", &[a.endpoint_v6(), b.endpoint_v6()])
        .await;
    spreads(&a.host, WEB_V6, "ab").await;
    n2.stop().await;
    receives(&n2.host, 1, "icmpv6 type echo-request", "accept").await;

    filter(&n2.host, "drop").await;
    // Affinity sends its first SYN to the dead node.
    let pending = async {
        let connect = tokio::time::timeout(
            std::time::Duration::from_secs(40),
            TcpStream::connect(STICKY),
        );
        connect.await.unwrap().unwrap().read_u8().await.unwrap()
    };
    assert_eq!(a.host.run(pending).await, b'a');
    flow_reaches("a").await;
    spreads(&a.host, WEB_V6, "a").await;
    assert_eq!(saved(n1).unwrap(), r#"["10.244.2.2","fd44:2::2"]"#);

    n1.restart(None).await;
    assert_eq!(servers(&a.host, WEB).await, "a");
    cluster
        .delete("/api/v1/namespaces/default/services/sticky")
        .await;
    n1.restart(Some(cluster)).await;
    a.host.fails(STICKY, ConnectionRefused).await;
    assert_eq!(servers(&a.host, WEB).await, "a");

    // Without TCP, only echo replies can end the removal.
    filter(&n2.host, "meta l4proto tcp drop").await;
    until("the node is back", || async { saved(n1).unwrap() == "[]" }).await;
    filter(&n2.host, "accept").await;
    spreads(&a.host, WEB, "ab").await;
    spreads(&a.host, WEB_V6, "ab").await;
}

#[tokio::test]
async fn a_new_firewall_for_probes_removes_nothing() {
    let cluster = Cluster::start().await;
    let direct = |config: &mut Config| config.pod_network = PodNetwork::Direct;
    let (mut n1, n2) = (cluster.node(1, direct).await, cluster.node(2, direct).await);
    let (a, b) = (n1.pod("a").await, n2.pod("b").await);
    cluster
        .create_service("web", json!({ "clusterIP": "10.96.0.80" }))
        .await;
    cluster
        .set_endpoints("web", &[a.endpoint(), b.endpoint()])
        .await;
    let filter_a_whole_series = async |answers| {
        receives(&n2.host, answers, "icmp type echo-request", "accept").await;
        receives(&n2.host, 17, "icmp type echo-request", "drop").await;
    };
    filter_a_whole_series(1).await;
    assert_eq!(saved(&n1), None);

    // As under a NetworkPolicy, the agent cannot reach the endpoint's port.
    filter(&b.host, "tcp dport 8080 drop").await;
    filter_a_whole_series(12).await;
    assert_eq!(saved(&n1), None);

    // Only the clients' own traffic shows that the pod is alive.
    filter(&b.host, "ip saddr 192.168.7.1 drop").await;
    let traffic = async {
        loop {
            a.host.reaches(WEB, "b").await;
        }
    };
    tokio::select! {
        () = traffic => {}
        // A filtered peer is monitored again after ten answers.
        () = filter_a_whole_series(12) => {}
    }
    assert_eq!(saved(&n1), None);
    let reload = r#"saved=$(nft list ruleset); echo "flush ruleset; $saved" | nft -f -"#;
    n1.host.sh(reload).await;

    n1.config.dead_node_detection = false;
    n1.restart(Some(&cluster)).await;
    until("the table is removed", || async {
        !n1.host
            .sh("nft list tables")
            .await
            .contains("trireme-liveness")
    })
    .await;
}
