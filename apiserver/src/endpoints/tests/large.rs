//! Large objects that kube-apiserver accepts, and the limits above them.

use std::collections::{BTreeMap, HashSet};

use api::doc::Doc;
use apiserver_strategies::validation::At;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::testing::{PATIENCE, Server};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SERVICES: &str = "/api/v1/namespaces/default/services";

fn service(name: &str, count: usize) -> String {
    let port = |at: usize| json!({"name": format!("p{at}"), "port": 10_000 + at});
    let ports: Vec<_> = (0..count).map(port).collect();
    json!({"metadata": {"name": name}, "spec": {"type": "NodePort", "ports": ports}}).to_string()
}

fn node_ports(service: &Doc) -> HashSet<i64> {
    let ports = At::root(service).path(&["spec", "ports"]).items();
    ports.map(|port| port.get("nodePort").int()).collect()
}

async fn held_ports(server: &Server) -> usize {
    let writer = &server.api.storage.writer;
    let held = writer.list("/trireme/nodeports/", Instant::now() + PATIENCE);
    held.await.unwrap().len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_can_have_every_node_port() {
    let server = Server::start().await;
    let one = format!("{SERVICES}/s");
    server.create(SERVICES, &service("s", 130)).await.ok();
    assert_eq!(held_ports(&server).await, 130);
    for count in [2768, 200] {
        let changed = server.ask("PUT", &one, &service("s", count)).await.ok();
        assert_eq!(node_ports(&changed).len(), count);
        assert_eq!(held_ports(&server).await, count);
    }
    server.ask("DELETE", &one, "").await.ok();
    assert_eq!(held_ports(&server).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_is_behind_gives_no_node_port_twice() {
    let first = Server::start().await;
    let (second, store) = first.another_with_losses("two").await;
    store.silence(true);
    let one = first.create(SERVICES, &service("a", 1300)).await.ok();
    let row = second.api.registry.get("", "v1", "services").unwrap();
    let cached = &row.stored.as_ref().unwrap().collection;
    assert!(cached.get("default/a").is_none());
    // The first attempt runs before the cache can catch up.
    let body = service("b", 1300);
    let (other, ()) = tokio::join!(second.create(SERVICES, &body), async {
        store.silence(false);
    });
    assert!(node_ports(&one).is_disjoint(&node_ports(&other.ok())));
    assert_eq!(held_ports(&first).await, 2600);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_escapes_do_not_count_against_the_size_limit() {
    let first = Server::start().await;
    let (server, store) = first.another_with_losses("two").await;
    let xml = "<a>b</a>".repeat(700 << 7);
    let body = json!({"metadata": {"name": "xml"}, "data": {"a": xml}}).to_string();
    // The retry must recognise the write in the encoding in which it was stored.
    store.lose("/configmaps/default/xml");
    let created = server.create(MAPS, &body).await.ok();
    let one = format!("{MAPS}/xml");
    let read = first.ask("GET", &one, "").await.ok();
    assert!(read == created && read.root().text(&["data", "a"]) == xml);
    let version = |doc: &Doc| api::metadata::text(doc, "resourceVersion").to_string();
    let same = first.ask("PATCH", &one, "{}").await.ok();
    assert_eq!(version(&same), version(&created));
    first.ask("DELETE", &one, "").await.ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn managed_fields_give_way_to_an_object_that_fits_without_them() {
    let server = Server::start().await;
    let data: BTreeMap<_, _> = (0..4000).map(|at| (format!("{at:0250}"), "")).collect();
    let body = json!({"metadata": {"name": "keys"}, "data": data}).to_string();
    let created = server.create(MAPS, &body).await.ok();
    assert!(!At::root(&created).get("metadata").has("managedFields"));
    let read = server.ask("GET", &format!("{MAPS}/keys"), "").await.ok();
    assert!(read == created && At::root(&read).get("data").len() == 4000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_beyond_the_limits_are_rejected_by_name() {
    let server = Server::start().await;
    server.namespace("n").await;
    let pods = "/api/v1/namespaces/n/pods?dryRun=All";
    let pod = |containers: Vec<Value>| {
        json!({"metadata": {"name": "p"}, "spec": {"containers": containers}}).to_string()
    };
    let empty = pod(vec![json!({}); 300_000]);
    let want = "Request entity too large: its lists hold 300000 objects, and the limit is 100000";
    assert_eq!(server.create(pods, &empty).await.refusal(), (413, want));
    let patched = server.ask("PATCH", "/api/v1/namespaces/n", &empty).await;
    assert_eq!(patched.refusal(), (413, want));

    let named = |count| {
        let container = |at: usize| json!({"name": format!("c{at}"), "image": "i"});
        pod((0..count).map(container).collect())
    };
    server.create(pods, &named(1000)).await.ok();
    let want =
        "Pod \"p\" is invalid: spec.containers: Too many: 1001: must have at most 1000 items";
    assert_eq!(
        server.create(pods, &named(1001)).await.refusal(),
        (422, want)
    );

    let defaults: BTreeMap<_, _> = (0..100).map(|at| (format!("a.io/r{at}"), "1")).collect();
    let limits = json!([{"type": "Container", "default": defaults}]);
    let range = json!({"metadata": {"name": "r"}, "spec": {"limits": limits}}).to_string();
    server
        .create("/api/v1/namespaces/n/limitranges", &range)
        .await
        .ok();
    server.create(pods, &named(10)).await.ok();
    let want = "pods \"p\" is forbidden: 1000 containers times 200 defaults and bounds in LimitRanges exceed \
                the limit of 50000";
    assert_eq!(
        server.create(pods, &named(1000)).await.refusal(),
        (403, want)
    );
}
