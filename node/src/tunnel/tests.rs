//! Requests through API servers that have no route to the nodes.

mod aggregation;
mod backend;
mod fixture;

use std::time::Duration;

use apiserver::testing::until;
use apiserver_protocol::user::{MASTERS, NODES};
use hosts::Balancer;
use http::HeaderMap;
use tunnel::upgrade::{self, NODE_PATH, RELAY_PATH};

use fixture::{DAY, Fixture, MASTER_USER, authority, url};

const POD: &str = "pods/https:a:443/proxy/";

/// The nodes, which announce tunnels or not, and the webhook.
async fn fixture(nodes: &[&str], announce: bool) -> Fixture {
    let fixture = Fixture::start().await;
    for node in nodes {
        fixture.register(node, announce).await;
    }
    fixture.create_webhook().await;
    fixture
}

#[tokio::test]
async fn nodes_with_one_address_are_reached_by_name_through_tunnel_and_relay() {
    let fixture = fixture(&["a", "b"], true).await;
    let near = fixture.master("near", None).await;
    let far = fixture.master("far", None).await;
    let a = fixture.agent("a", near.address, DAY).await;
    let _b = fixture.agent("b", near.address, DAY).await;
    near.wait_for_tunnels(2).await;
    for (master, route) in [(&near, "tunnel"), (&far, "relay")] {
        for node in ["a", "b"] {
            for path in [
                format!("pods/https:{node}:443/proxy/"),
                format!("pods/{node}/log"),
                format!("/api/v1/nodes/{node}/proxy/"),
            ] {
                assert_eq!(master.get(&path).await.unwrap(), node, "{route} {path}");
            }
        }
        master.get("services/https:hook:443/proxy/").await.unwrap();
        for number in 0..3 {
            master.write(&format!("{route}-{number}")).await.unwrap();
        }
        // The three calls share one connection to each endpoint that they chose.
        let dials = master.dials(route);
        assert!((8..=9).contains(&dials), "{dials} dials");
        let error = master.get("pods/a:81/proxy/").await.unwrap_err();
        assert!(error.contains(":81: connection refused"), "{error}");
    }
    assert_eq!(far.api.metrics.tunnels.of(&["relay"]).get(), 2);

    a.urls.send_replace(vec![url(far.address)]);
    far.wait_for_tunnels(1).await;
    far.get(POD).await.unwrap();
    assert_eq!(far.dials("tunnel"), 1);

    fixture.set_pod_ip("a", "198.51.100.8").await;
    until("the node rejects a foreign address", || async {
        far.get(POD)
            .await
            .is_err_and(|error| error.contains("belongs to neither the node"))
    })
    .await;
}

#[tokio::test]
async fn a_node_of_a_large_cluster_keeps_one_tunnel_until_it_has_backends() {
    let fixture = fixture(&["a"], true).await;
    let home = fixture.master("home", None).await;
    let other = fixture.master("other", None).await;
    let agent = fixture.agent("a", home.address, DAY).await;
    agent.urls.send_modify(|urls| urls.push(url(other.address)));
    other.wait_for_tunnels(1).await;

    for number in 0..100 {
        let node = serde_json::json!({ "metadata": { "name": format!("n{number}") } });
        fixture.create("/api/v1/nodes", node).await;
    }
    home.get("/api/v1/nodes").await.unwrap();
    let request = http::Request::get("/api/v1/nodes/a").body(Vec::new());
    agent.client.request_text(request.unwrap()).await.unwrap();
    other.wait_for_tunnels(0).await;

    other.write("relayed").await.unwrap();
    assert_eq!(other.dials("relay"), 1);
    other.wait_for_tunnels(1).await;
}

#[tokio::test]
async fn scrapes_of_a_large_cluster_share_one_relay() {
    let fixture = fixture(&["a", "b"], true).await;
    let near = fixture.master("near", None).await;
    let far = fixture.master("far", None).await;
    let a = fixture.agent("a", near.address, DAY).await;
    let b = fixture.agent("b", near.address, DAY).await;
    near.wait_for_tunnels(2).await;
    for number in 0..100 {
        let node = serde_json::json!({ "metadata": { "name": format!("n{number}") } });
        fixture.create("/api/v1/nodes", node).await;
    }
    let relays = far.api.metrics.tunnels.of(&["relay"]);
    until("the shared relay is open", || async { relays.get() == 1 }).await;

    far.get("/apis/metrics.k8s.io/v1beta1/nodes").await.unwrap();
    assert_eq!([a.backend.calls(), b.backend.calls()], [1, 1]);
    assert_eq!(far.api.metrics.relay_requests.sum(&[]), 0);
}

#[tokio::test]
async fn masters_that_advertise_host_names_relay() {
    let fixture = fixture(&["a"], true).await;
    let near = fixture.master_at("near", "master.test", None).await;
    let far = fixture.master_at("far", "master.test", None).await;
    let _agent = fixture.agent("a", near.address, DAY).await;
    near.wait_for_tunnels(1).await;
    assert_eq!(far.get(POD).await.unwrap(), "a");
    assert_eq!(far.dials("relay"), 1);
}

#[tokio::test]
async fn a_node_behind_a_balancer_is_reached_after_its_master_stops() {
    let fixture = fixture(&["a"], true).await;
    let first = fixture.master("first", None).await;
    let second = fixture.master("second", None).await;
    let caller = fixture.master("caller", None).await;
    let balancer = Balancer::new(
        [first.address, second.address]
            .iter()
            .map(ToString::to_string),
    );
    balancer.set_ready(1, false);
    let listening = balancer.listen("127.0.0.1:0", |_| async { true }, &caller.tasks);
    let _agent = fixture.agent("a", listening.await.unwrap(), DAY).await;
    first.wait_for_tunnels(1).await;
    caller.write("before").await.unwrap();

    // The node moves while the old tunnel still serves the requests that drain.
    first.api.tasks.shutdown().await;
    second.wait_for_tunnels(1).await;
    caller.write("during").await.unwrap();
    first.tasks.shutdown().await;
    assert_eq!(first.api.metrics.tunnels.of(&["node"]).get(), 0);
    caller.write("after").await.unwrap();
    assert_eq!(caller.dials("relay"), 2);

    balancer.disconnect(1);
    until("the node has reconnected", || async {
        caller.get(POD).await.is_ok()
    })
    .await;
}

#[tokio::test]
async fn a_call_that_was_sent_is_not_repeated_and_later_calls_take_another_endpoint() {
    let fixture = fixture(&["a", "b"], true).await;
    let master = fixture.master("master", None).await;
    let a = fixture.agent("a", master.address, DAY).await;
    master.wait_for_tunnels(1).await;
    master.write("pooled").await.unwrap();
    let stop = async {
        until("the call arrives", || async { a.backend.hung_calls() == 1 }).await;
        // Only now, or the call might have chosen it.
        let b = fixture.agent("b", master.address, DAY).await;
        master.wait_for_tunnels(2).await;
        a.tasks.cancel();
        b
    };
    let (cut, b) = tokio::join!(master.write("hang"), stop);
    assert!(cut.unwrap_err().contains("failed calling webhook"));
    assert_eq!(b.backend.hung_calls(), 0);
    master.write("next").await.unwrap();
    assert_eq!(
        master.api.metrics.tunnel_dials.sum(&[("route", "direct")]),
        0
    );

    let error = master.get(POD).await.unwrap_err();
    assert!(
        error.contains("network unreachable; the node's tunnel is down"),
        "{error}"
    );
}

#[tokio::test]
async fn timeouts_name_the_missing_tunnel() {
    let fixture = fixture(&["a"], true).await;
    fixture.set_webhook_timeout(1).await;
    let master = fixture.master("master", None).await;
    let (call, dial) = tokio::join!(master.write("a"), master.get("pods/a:82/proxy/"));
    for error in [call.unwrap_err(), dial.unwrap_err()] {
        assert!(error.contains("; the node's tunnel is down"), "{error}");
    }
}

#[tokio::test]
async fn nodes_without_a_tunnel_are_dialed_directly() {
    let fixture = fixture(&["a"], false).await;
    fixture.register("rolled-back", true).await;
    let backend = fixture.backend("direct").await;
    let master = fixture.master("master", Some(&backend)).await;
    assert_eq!(master.get(POD).await.unwrap(), "direct");
    master.get("pods/a:81/proxy/").await.unwrap_err();
    assert_eq!(
        master.api.metrics.relay_requests.sum(&[]),
        0,
        "no peer is asked"
    );
    assert_eq!(
        master
            .get("pods/https:rolled-back:443/proxy/")
            .await
            .unwrap(),
        "direct"
    );
}

#[tokio::test]
async fn a_webhook_is_relayed_even_if_its_node_could_not_announce_the_tunnel() {
    let fixture = fixture(&["a"], false).await;
    let near = fixture.master("near", None).await;
    let far = fixture.master("far", None).await;
    let _agent = fixture.agent("a", near.address, DAY).await;
    until("a write passes", || async { far.write("s").await.is_ok() }).await;
    assert_eq!(far.dials("relay"), 1);
}

#[tokio::test]
async fn tunnels_need_the_nodes_certificate_and_relays_a_masters() {
    let fixture = fixture(&["a"], true).await;
    let near = fixture.master("near", None).await;
    let far = fixture.master("far", None).await;
    let _agent = fixture.agent("a", near.address, DAY).await;
    near.wait_for_tunnels(1).await;
    far.get(POD).await.unwrap();
    for (master, user, group, path, node, expected) in [
        (&near, "system:node:b", NODES, NODE_PATH, "b", 101),
        (&near, "system:node:b", NODES, NODE_PATH, "a", 403),
        (&near, "system:node:b", "users", NODE_PATH, "b", 403),
        (&near, "admin", MASTERS, NODE_PATH, "a", 403),
        (&near, "system:node:b", NODES, RELAY_PATH, "a", 403),
        (&near, "admin", MASTERS, RELAY_PATH, "a", 403),
        (&near, "system:node:b", NODES, RELAY_PATH, "", 403),
        (&near, MASTER_USER, MASTERS, RELAY_PATH, "a", 101),
        (&near, MASTER_USER, MASTERS, RELAY_PATH, "a&b\n", 404),
        // It has only a relay itself.
        (&far, MASTER_USER, MASTERS, RELAY_PATH, "a", 404),
    ] {
        let remote = fixture.remote(user, group, DAY, master.address);
        let uri: http::Uri = format!("{path}?{}", upgrade::query(node)).parse().unwrap();
        let response = remote.upgrade(uri.clone(), upgrade::headers()).await;
        assert_eq!(
            response.unwrap().status().as_u16(),
            expected,
            "{user} {uri}"
        );
        if expected == 101 {
            let plain = remote.upgrade(uri, HeaderMap::new()).await;
            assert_eq!(plain.unwrap().status(), 400);
        }
    }
}

#[tokio::test]
async fn a_tunnel_closes_when_its_certificate_expires() {
    let fixture = Fixture::start().await;
    let master = fixture.master("master", None).await;
    let _agent = fixture
        .agent("a", master.address, Duration::from_secs(10))
        .await;
    master.wait_for_tunnels(1).await;
    master.wait_for_tunnels(0).await;
}

#[tokio::test]
async fn a_renewed_node_moves_to_a_new_tunnel_before_the_old_ca_is_retired() {
    let mut fixture = fixture(&["a"], true).await;
    let master = fixture.master("master", None).await;
    let _renewed = fixture.agent("a", master.address, DAY).await;
    let _outdated = fixture.agent("b", master.address, DAY).await;
    master.wait_for_tunnels(2).await;
    // Its pooled connection keeps the first tunnel open.
    master.write("before").await.unwrap();

    let old = std::mem::replace(&mut fixture.ca, authority("second"));
    fixture
        .trust
        .replace((fixture.ca.pem() + &old.pem()).as_bytes())
        .unwrap();
    fixture.issue("system:node:a", NODES, DAY);
    master.wait_for_tunnels(3).await;
    master.write("during").await.unwrap();
    master.wait_for_tunnels(2).await;

    fixture.trust.replace(fixture.ca.pem().as_bytes()).unwrap();
    master.wait_for_tunnels(1).await;
    master.write("after").await.unwrap();
    assert_eq!(master.dials("tunnel"), 2);
}
