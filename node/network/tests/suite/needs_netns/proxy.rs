//! Traffic through the proxy's rules in the kernel.

mod dead_nodes;
mod masters;

use std::collections::BTreeSet;
use std::io::ErrorKind::{ConnectionRefused, TimedOut};

use apiserver::testing::{eventually, until};
use node_base::config::{Config, NodePortAddresses};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;

use crate::cluster::Cluster;
use crate::support::{Host, Node, Pod, endpoint};

/// A frontend with more endpoints than this gets a chain of its own.
const MAX_SHARED_SLOTS: usize = 32;
const WEB: &str = "10.96.0.80:80";

/// Pod `a` is on the first node, `b` on the second.
struct World {
    cluster: Cluster,
    n1: Node,
    n2: Node,
    a: Pod,
    b: Pod,
}

impl World {
    async fn start() -> Self {
        let cluster = Cluster::start().await;
        let (n1, n2) = (cluster.node(1, |_| {}).await, cluster.node(2, |_| {}).await);
        let (a, b) = (n1.pod("a").await, n2.pod("b").await);
        let route = "ip route add 198.51.100.0/24 via 192.168.7.1";
        cluster.outside.sh(route).await;
        Self {
            cluster,
            n1,
            n2,
            a,
            b,
        }
    }

    async fn web(&self, mut spec: Value, endpoints: &[Value]) {
        spec["clusterIP"] = "10.96.0.80".into();
        self.cluster.create_service("web", spec).await;
        self.cluster.set_endpoints("web", endpoints).await;
    }
}

/// The servers that answer 40 connections.
async fn servers(client: &Host, address: &str) -> String {
    let mut names = BTreeSet::new();
    for _ in 0..40 {
        let reply = client.exchange(address, "").await;
        names.insert(reply.map_or('!', |reply| reply.chars().next().unwrap_or('!')));
    }
    String::from_iter(names)
}

async fn spreads(client: &Host, address: &str, expected: &str) {
    let what = format!("{address} is served by {expected}");
    until(&what, || async {
        servers(client, address).await == expected
    })
    .await;
}

async fn answers_http(client: &Host, address: &str, path: &str, parts: &[&str]) {
    let request = format!("GET {path} HTTP/1.1\r\nHost: node\r\n\r\n");
    until(&format!("{address} answers {parts:?}"), || async {
        let response = client.exchange(address, &request).await;
        response.is_ok_and(|response| parts.iter().all(|part| response.contains(part)))
    })
    .await;
}

#[tokio::test]
async fn cluster_ips_follow_their_endpoints() {
    let world = World::start().await;
    let World { cluster, a, b, .. } = &world;
    let spec = json!({
        "ipFamilyPolicy": "RequireDualStack",
        "clusterIPs": ["10.96.0.80", "fd96::80"],
    });
    world.web(spec, &[b.endpoint()]).await;
    cluster.set_endpoints("web", &[b.endpoint_v6()]).await;
    a.host.reaches(WEB, &format!("b {}", a.v4)).await;
    (a.host.reaches("[fd96::80]:80", &format!("b {}", a.v6))).await;
    for client in [&world.n1.host, &world.n2.host, &b.host] {
        client.reaches(WEB, "b").await;
        client.reaches("[fd96::80]:80", "b").await;
    }
    a.host.fails("10.96.0.80:81", ConnectionRefused).await;
    a.host.fails("[fd96::80]:81", ConnectionRefused).await;

    let both = [a.endpoint(), b.endpoint()];
    cluster.set_endpoints("web", &both).await;
    spreads(&a.host, WEB, "ab").await;
    cluster.set_endpoints("web", &[]).await;
    a.host.fails(WEB, ConnectionRefused).await;
    world.n1.host.fails(WEB, ConnectionRefused).await;

    cluster.set_endpoints("web", &both).await;
    let local = json!({ "spec": { "internalTrafficPolicy": "Local" } });
    cluster.patch_service("web", local).await;
    spreads(&a.host, WEB, "a").await;
    spreads(&b.host, WEB, "b").await;

    world.n1.host.serve("n1").await;
    let on_host = [endpoint("192.168.7.1", "n1")];
    cluster.set_endpoints("web", &on_host).await;
    a.host.reaches(WEB, "n1").await;
    world.n1.host.reaches(WEB, "n1").await;
    b.host.fails(WEB, TimedOut).await;
}

#[tokio::test]
async fn external_frontends_obey_policy_and_source_ranges() {
    let world = World::start().await;
    let World { cluster, a, b, .. } = &world;
    let outside = &cluster.outside;
    let spec = json!({
        "type": "LoadBalancer",
        "ipFamilyPolicy": "RequireDualStack",
        "ports": [{ "name": "http", "port": 80, "nodePort": 30080 }],
        "externalIPs": ["198.51.100.1"],
    });
    world.web(spec, &[b.endpoint()]).await;
    cluster.set_endpoints("web", &[b.endpoint_v6()]).await;
    let status = json!({ "status": { "loadBalancer": { "ingress": [{ "ip": "198.51.100.2" }] } } });
    cluster.patch_service("web/status", status).await;
    let on_n1 = ["192.168.7.1:30080", "198.51.100.1:80", "198.51.100.2:80"];
    for address in on_n1 {
        outside.reaches(address, "b 10.244.1.0").await;
        for client in [&a.host, &b.host, &world.n1.host] {
            client.reaches(address, "b").await;
        }
    }
    outside.reaches("[fd07::1]:30080", "b fd44:1::").await;
    let loopback = world.n1.host.exchange("127.0.0.1:30080", "").await;
    assert_eq!(loopback.unwrap_err().kind(), ConnectionRefused);

    let local = json!({ "externalTrafficPolicy": "Local", "healthCheckNodePort": 30081 });
    cluster.patch_service("web", json!({ "spec": local })).await;
    (outside.reaches("192.168.7.2:30080", "b 192.168.7.100")).await;
    outside.fails(on_n1[0], TimedOut).await;
    a.host.reaches(on_n1[1], &format!("b {}", a.v4)).await;
    world.n1.host.reaches(on_n1[0], "b").await;
    let (none, one) = ("\"localEndpoints\":0", "\"localEndpoints\":1");
    answers_http(outside, "192.168.7.1:30081", "/", &[" 503 ", none]).await;
    answers_http(outside, "[fd07::2]:30081", "/", &[" 200 ", one]).await;
    let healthy = [" 200 ", "lastUpdated"];
    answers_http(outside, "192.168.7.1:10256", "/healthz", &healthy).await;

    cluster.set_endpoints("web", &[a.endpoint()]).await;
    let allow = |range| json!({ "spec": { "loadBalancerSourceRanges": [range] } });
    outside.reaches(on_n1[2], "a 192.168.7.100").await;
    cluster.patch_service("web", allow("10.0.0.0/8")).await;
    outside.fails(on_n1[2], TimedOut).await;
    outside.reaches(on_n1[1], "a").await;
    cluster.patch_service("web", allow("192.168.7.64/26")).await;
    outside.reaches(on_n1[2], "a").await;

    cluster
        .delete("/api/v1/namespaces/default/services/web")
        .await;
    outside.fails(on_n1[0], ConnectionRefused).await;
    outside.fails("192.168.7.1:30081", ConnectionRefused).await;
}

#[tokio::test]
async fn affinity_keeps_a_client_on_one_endpoint() {
    let world = World::start().await;
    let World { cluster, a, b, .. } = &world;
    let both = [a.endpoint(), b.endpoint()];
    let spec = json!({
        "type": "NodePort",
        "ports": [{ "name": "http", "port": 80, "nodePort": 30080 }],
        "sessionAffinity": "ClientIP",
    });
    world.web(spec, &both[1..]).await;
    let clients = [(&a.host, WEB), (&cluster.outside, "192.168.7.1:30080")];
    for (client, address) in clients {
        client.reaches(address, "b").await;
    }
    cluster.set_endpoints("web", &both).await;
    until("the second endpoint is in the rules", || async {
        let rules = world.n1.host.sh("nft list table ip trireme-proxy").await;
        rules.contains(&format!("dnat to {}:8080", a.v4))
    })
    .await;
    for (client, address) in clients {
        assert_eq!(servers(client, address).await, "b");
    }
    cluster.set_endpoints("web", &both[..1]).await;
    spreads(&a.host, WEB, "a").await;
    cluster.set_endpoints("web", &both).await;
    let none = json!({ "spec": { "sessionAffinity": "None" } });
    cluster.patch_service("web", none).await;
    spreads(&a.host, WEB, "ab").await;
}

#[tokio::test]
async fn udp_flows_leave_removed_endpoints_only() {
    let world = World::start().await;
    let World { cluster, a, b, .. } = &world;
    let flows = [
        (&a.host, "10.96.0.80:80"),
        (&cluster.outside, "192.168.7.1:30080"),
    ];
    let flows_reach = async |name: &str| {
        for (client, address) in flows {
            until(&format!("the flow to {address} reaches {name}"), || async {
                let reply = client.datagram(4000, address, b"?").await;
                reply.is_ok_and(|reply| reply.starts_with(name.as_bytes()))
            })
            .await;
        }
    };
    // A flow from before the Service has a conntrack entry without translation.
    assert!(flows[1].0.datagram(4000, flows[1].1, b"?").await.is_err());
    let port = json!({ "name": "echo", "port": 80, "protocol": "UDP", "nodePort": 30080 });
    let spec = json!({ "type": "NodePort", "ports": [port] });
    world.web(spec, &[b.endpoint()]).await;
    flows_reach("b").await;

    let mut terminating = b.endpoint();
    terminating["conditions"] = json!({ "ready": false, "serving": true, "terminating": true });
    let replaced = [a.endpoint(), terminating];
    cluster.set_endpoints("web", &replaced).await;
    until("new flows reach the new endpoint", || async {
        let reply = a.host.datagram(0, WEB, b"?").await;
        reply.is_ok_and(|reply| reply.starts_with(b"a"))
    })
    .await;
    flows_reach("b").await;
    cluster.set_endpoints("web", &replaced[..1]).await;
    flows_reach("a").await;
    cluster.set_endpoints("web", &[]).await;
    until("the flow is rejected", || async {
        let reply = a.host.datagram(4000, WEB, b"?").await;
        reply.is_err_and(|error| error.kind() == ConnectionRefused)
    })
    .await;
}

#[tokio::test]
async fn rules_replace_a_saved_ruleset_and_outlast_the_agent() {
    let mut world = World::start().await;
    world.cluster.create_dns_service().await;
    let saved = eventually("all tables are loaded", || async {
        let rules = world.n1.host.try_sh("nft list ruleset").await.ok()?;
        let tables = [
            "ip trireme-proxy",
            "ip6 trireme-proxy",
            "trireme-pods",
            "notrack",
        ];
        tables.iter().all(|it| rules.contains(it)).then_some(rules)
    })
    .await;
    world.web(json!({}), &[world.b.endpoint()]).await;
    world.a.host.reaches(WEB, "b").await;
    let edited = saved.replace("policy accept;", "policy accept; counter;");
    world
        .n1
        .host
        .sh(&format!("echo 'flush ruleset; {edited}' | nft -f -"))
        .await;
    until("all tables are restored", || async {
        let rules = world.n1.host.try_sh("nft list ruleset").await;
        rules.is_ok_and(|rules| !rules.contains("counter"))
    })
    .await;
    world.a.host.reaches(WEB, "b").await;

    world.n1.restart(None).await;
    answers_http(
        &world.n1.host,
        "127.0.0.1:10249",
        "/proxyMode",
        &["nftables"],
    )
    .await;
    assert_eq!(servers(&world.a.host, WEB).await, "b");
    (world
        .cluster
        .delete("/api/v1/namespaces/default/services/web"))
    .await;
    world.n1.restart(Some(&world.cluster)).await;
    world.a.host.fails(WEB, ConnectionRefused).await;
}

#[tokio::test]
async fn connections_spread_over_any_number_of_endpoints() {
    let cluster = Cluster::start().await;
    let n1 = cluster.node(1, |_| {}).await;
    cluster
        .outside
        .sh("ip route add local 198.51.100.0/24 dev lo")
        .await;
    let listener = cluster
        .outside
        .run(tokio::net::TcpListener::bind("0.0.0.0:8080"))
        .await
        .unwrap();
    cluster
        .create_service("web", json!({ "clusterIP": "10.96.0.80" }))
        .await;
    let reply_with_own_address = async {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let own = stream.local_addr().unwrap().ip().to_string();
            stream.write_all(own.as_bytes()).await.unwrap();
        }
    };
    let reach_all = async {
        for (first, count) in [(1, MAX_SHARED_SLOTS), (100, MAX_SHARED_SLOTS + 1)] {
            let all =
                BTreeSet::from_iter((first..first + count).map(|n| format!("198.51.100.{n}")));
            let endpoints = Vec::from_iter(all.iter().map(|it| endpoint(it, "other")));
            cluster.set_endpoints("web", &endpoints).await;
            until("every endpoint gets connections", || async {
                let mut reached = BTreeSet::new();
                for _ in 0..count * 10 {
                    match n1.host.exchange(WEB, "").await {
                        Ok(address) => reached.insert(address),
                        Err(_) => return false,
                    };
                }
                reached == all
            })
            .await;
        }
    };
    tokio::select! {
        () = reply_with_own_address => {}
        () = reach_all => {}
    }
}

#[tokio::test]
async fn a_network_inside_the_service_range_stays_reachable() {
    let mut world = World::start().await;
    world.web(json!({}), &[world.b.endpoint()]).await;
    let World { cluster, n1, a, .. } = &mut world;
    n1.host.reaches(WEB, "b").await;
    n1.host.fails("10.96.0.80:81", ConnectionRefused).await;
    n1.host.serve("n1").await;
    cluster.outside.serve("outside").await;

    n1.stop().await;
    n1.host.sh("ip addr add 10.100.0.1/24 dev eth0").await;
    let lan = "ip addr add 10.100.0.100/24 dev br0; ip addr add 10.101.0.100/24 dev br0";
    cluster.outside.sh(lan).await;
    let neighbour_and_routed = ["10.100.0.100:8080", "10.101.0.100:8080"];
    cluster.outside.reaches("10.100.0.1:8080", "n1").await;
    for address in neighbour_and_routed {
        n1.host.reaches(address, "outside").await;
    }

    let on_own_address = json!({ "clusterIP": "10.100.0.1", "ports": [{ "port": 8080 }] });
    cluster.create_service("own", on_own_address).await;
    cluster
        .create_service("neighbour", json!({ "clusterIP": "10.100.0.100" }))
        .await;
    n1.restart(Some(cluster)).await;
    for address in neighbour_and_routed {
        a.host.reaches(address, "outside").await;
        n1.host.reaches(address, "outside").await;
    }
    cluster.outside.reaches("10.100.0.1:8080", "n1").await;
    a.host.reaches(WEB, "b").await;
}

#[tokio::test]
async fn node_ports_can_be_limited_to_the_primary_address() {
    let cluster = Cluster::start().await;
    let limit = |config: &mut Config| config.node_port_addresses = NodePortAddresses::Primary;
    let node = cluster.node(1, limit).await;
    node.host
        .sh("ip address add 192.168.7.51/24 dev eth0")
        .await;
    let pod = node.pod("a").await;
    let spec = json!({
        "type": "LoadBalancer",
        "externalTrafficPolicy": "Local",
        "healthCheckNodePort": 30090,
        "ports": [{ "name": "http", "port": 80, "nodePort": 30080 }],
    });
    cluster.create_service("web", spec).await;
    cluster.set_endpoints("web", &[pod.endpoint()]).await;
    let client = &cluster.outside;
    client.reaches("192.168.7.1:30080", "a").await;
    client.fails("192.168.7.51:30080", ConnectionRefused).await;
    answers_http(client, "192.168.7.1:30090", "/", &["200 OK"]).await;
    assert_eq!(client.exchange("192.168.7.51:30090", "").await.unwrap(), "");
}
