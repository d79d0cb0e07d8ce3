//! Dead masters, and Services that name their addresses and ports. The machine outside plays the master, on port 8080.

use std::io::ErrorKind;
use std::sync::Arc;

use apiserver::testing::{eventually, until};
use node_base::protected::LocalMaster;
use serde_json::json;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use super::dead_nodes::filter;
use super::{WEB, World, servers, spreads};
use crate::cluster::Cluster;
use crate::support::{Host, endpoint, slice_json};

const API: &str = "10.96.0.1:443";

/// Its addresses on the nodes' link, and two behind it that lie in the Service range.
const MASTERS: [&str; 4] = [
    "192.168.7.100:8080",
    "[fd07::100]:8080",
    "10.96.9.1:8080",
    "10.96.9.2:8080",
];

async fn has_warning(cluster: &Cluster, service: &str, text: &str) {
    let path = format!(
        "/api/v1/namespaces/default/events?fieldSelector=reason%3DProtectedAddress,involvedObject.name%3D{service}"
    );
    until(&format!("{service} has a warning about {text}"), || async {
        let events = cluster.server.ask("GET", &path, "").await;
        events.doc.to_string().contains(text)
    })
    .await;
}

/// A node that knows no master loads the rules as 0.2.0 does, and is cut off.
#[tokio::test]
async fn services_leave_the_masters_alone_and_earlier_rules_are_released() {
    let mut world = World::start().await;
    let outside = &world.cluster.outside;
    outside.serve("master").await;
    outside.sh("ip route add local 10.96.9.0/24 dev lo").await;
    let web = json!({
        "ipFamilyPolicy": "RequireDualStack",
        "externalIPs": ["192.168.7.100", "fd07::100"],
        "ports": [{ "name": "http", "port": 80 }, { "name": "api", "port": 8080 }],
    });
    world.web(web, &[world.b.endpoint()]).await;
    let World { cluster, n1, a, .. } = &mut world;
    let same_port = json!({ "clusterIP": "10.96.9.1", "ports": [{ "port": 8080 }] });
    cluster.create_service("same-port", same_port).await;
    let other_port = json!({ "clusterIP": "10.96.9.2" });
    cluster.create_service("other-port", other_port).await;
    let balancer = json!({
        "type": "LoadBalancer",
        "loadBalancerSourceRanges": ["203.0.113.0/24"],
        "ports": [{ "port": 8080 }],
    });
    cluster.create_service("balancer", balancer).await;
    let ingress = json!({ "loadBalancer": { "ingress": [{ "ip": "192.168.7.100" }] } });
    let status = json!({ "status": ingress });
    cluster.patch_service("balancer/status", status).await;
    for master in MASTERS {
        until(&format!("{master} is captured"), || async {
            n1.host.exchange(master, "").await.is_err()
        })
        .await;
    }
    a.host.reaches(WEB, "b").await;

    n1.urls = MASTERS.map(|it| format!("https://{it}")).into();
    n1.restart(None).await;
    for master in MASTERS {
        n1.host.reaches(master, "master").await;
    }
    a.host.reaches(WEB, "b").await;

    n1.restart(Some(cluster)).await;
    cluster.set_endpoints("web", &[a.endpoint()]).await;
    n1.host.reaches("192.168.7.100:80", "a").await;
    for master in MASTERS {
        assert_eq!(servers(&n1.host, master).await, "m", "{master}");
        assert_eq!(servers(&a.host, master).await, "m", "{master}");
    }
    has_warning(cluster, "web", "192.168.7.100:8080 (and 1 more)").await;
    has_warning(cluster, "balancer", "192.168.7.100:8080").await;
    has_warning(cluster, "same-port", "10.96.9.1:8080").await;
}

#[tokio::test]
async fn a_master_keeps_its_own_ports_and_its_peers() {
    let mut world = World::start().await;
    let World { cluster, n1, b, .. } = &mut world;
    cluster.outside.serve("witness").await;
    n1.host.serve("master").await;
    let master = LocalMaster {
        listeners: [8080, 30080, 30081]
            .map(|port| ([0, 0, 0, 0], port).into())
            .into(),
        peer_ports: vec![8080],
        ..LocalMaster::default()
    };
    n1.read_local_master = Arc::new(move || Ok(Some(master.clone())));
    n1.restart(Some(cluster)).await;
    let spec = json!({
        "type": "LoadBalancer",
        "clusterIP": "10.96.0.80",
        "externalIPs": ["192.168.7.1", "192.168.7.100"],
        "externalTrafficPolicy": "Local",
        "healthCheckNodePort": 30081,
        "ports": [{ "name": "http", "port": 8080, "nodePort": 30080 }],
    });
    cluster.create_service("web", spec).await;
    cluster.set_endpoints("web", &[b.endpoint()]).await;
    n1.host.reaches("10.96.0.80:8080", "b").await;
    assert_eq!(servers(&cluster.outside, "192.168.7.1:8080").await, "m");
    assert_eq!(servers(&n1.host, "192.168.7.100:8080").await, "w");
    cluster.outside.reaches("192.168.7.2:30080", "b").await;
    for port in ["192.168.7.1:30080", "192.168.7.1:30081"] {
        let error = cluster.outside.exchange(port, "").await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
    }
    has_warning(cluster, "web", "node port 30080 (and 3 more)").await;
}

#[tokio::test]
async fn only_the_api_servers_own_slice_serves_kubernetes() {
    let World { cluster, n1, b, .. } = &World::start().await;
    let mut slice = slice_json("kubernetes", &[b.endpoint()]);
    slice["ports"] = json!([{ "name": "https", "port": 8080 }]);
    let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
    cluster.write("POST", slices, &slice).await;
    has_warning(cluster, "kubernetes", "kubernetes-4").await;
    // Changes are loaded in order.
    let web = json!({ "clusterIP": "10.96.0.80" });
    cluster.create_service("web", web).await;
    let listed = || async {
        let rules = n1.host.try_sh("nft list table ip trireme-proxy").await;
        rules.unwrap_or_default()
    };
    until("a later Service is loaded", || async {
        listed().await.contains("10.96.0.80")
    })
    .await;
    let rules = listed().await;
    assert!(rules.contains("192.0.2.1 . 6443") && !rules.contains(&b.v4));
}

/// Makes pod `b` and the machine outside the endpoints of the Service `kubernetes`.
async fn publish_masters(world: &World) {
    let World { cluster, b, .. } = world;
    let masters = [b.endpoint(), endpoint("192.168.7.100", "m")];
    let mut slice = slice_json("kubernetes", &masters);
    slice["ports"] = json!([{ "name": "https", "port": 8080 }]);
    let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
    cluster.write("POST", slices, &slice).await;
    let unlabelled = json!({ "metadata": { "labels": null } });
    let own = format!("{slices}/kubernetes");
    cluster.write("PATCH", &own, &unlabelled).await;
}

#[tokio::test]
async fn a_dead_master_leaves_the_kubernetes_service() {
    let world = World::start().await;
    let World { cluster, a, .. } = &world;
    let master = cluster.outside.serve("m").await;
    publish_masters(&world).await;
    spreads(&a.host, API, "bm").await;
    master.abort();
    spreads(&a.host, API, "b").await;
    cluster.outside.serve("m").await;
    spreads(&a.host, API, "bm").await;
}

/// An idle connection through the Service to the server with this initial, which has closed its direction.
async fn connection_to(client: &Host, initial: char) -> TcpStream {
    let attempt = || {
        client.run(async move {
            let mut stream = TcpStream::connect(API).await.ok()?;
            let mut reply = String::new();
            stream.read_to_string(&mut reply).await.ok()?;
            reply.starts_with(initial).then_some(stream)
        })
    };
    eventually("a connection reaches the server", attempt).await
}

#[tokio::test]
async fn idle_connections_to_a_silent_master_are_reset() {
    let world = World::start().await;
    world.cluster.outside.serve("m").await;
    publish_masters(&world).await;
    spreads(&world.a.host, API, "bm").await;
    let kept = connection_to(&world.a.host, 'm').await;
    let of_pod = connection_to(&world.a.host, 'b').await;
    let of_node = connection_to(&world.n1.host, 'b').await;
    // Delayed acknowledgements must pass: conntrack takes a repeated FIN for the end of the connection.
    filter(&world.b.host, "tcp dport 8080 tcp flags syn drop").await;
    for stream in [of_pod, of_node] {
        until("the connection is reset", || async {
            stream.take_error().unwrap().is_some()
        })
        .await;
    }
    assert!(kept.take_error().unwrap().is_none());
}
