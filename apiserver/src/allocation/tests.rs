//! Services on a whole server.

use std::collections::HashSet;

use apiserver_storage::Along;
use apiserver_strategies::validation::At;
use tokio::time::Instant;

use super::{addresses, ports};
use crate::controllers::service_repair;
use crate::testing::{PATIENCE, Server, until};

const SERVICES: &str = "/api/v1/namespaces/a/services";

fn service(name: &str, spec: &str) -> String {
    format!(
        r#"{{"metadata":{{"name":"{name}"}},"spec":{{"selector":{{"a":"b"}},"ports":[{{"port":80}}]{spec}}}}}"#
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn services_get_addresses_and_give_them_back() {
    let server = Server::start().await;
    server.namespace("a").await;
    let made = server.create(SERVICES, &service("s", "")).await.ok();
    let spec = At::root(&made).get("spec");
    let address = spec.get("clusterIP").str().to_string();
    assert!(address.starts_with("10."), "{address}");
    assert!(spec.get("clusterIPs").contains(&address) && spec.get("clusterIPs").len() == 1);
    assert!(spec.get("ipFamilies").contains("IPv4") && spec.get("ipFamilies").len() == 1);
    assert_eq!(spec.get("ipFamilyPolicy").str(), "SingleStack");
    let path = format!("/apis/networking.k8s.io/v1/ipaddresses/{address}");
    let held = server.ask("GET", &path, "").await.ok();
    let held = At::root(&held);
    assert_eq!(held.path(&["spec", "parentRef", "name"]).str(), "s");
    let labels = held.path(&["metadata", "labels"]);
    assert_eq!(
        labels
            .entry("ipaddress.kubernetes.io/ip-family")
            .unwrap()
            .str(),
        "IPv4"
    );

    let asked = format!(r#","clusterIP":"{address}""#);
    let refused = server.create(SERVICES, &service("t", &asked)).await;
    let want = format!(
        "Service \"t\" is invalid: spec.clusterIPs: Invalid value: [\"{address}\"]: failed to allocate IP \
         {address}: provided IP is already allocated"
    );
    assert_eq!(refused.refusal(), (422, &*want));
    let refused = server
        .create(SERVICES, &service("t", r#","clusterIP":"192.0.2.1""#))
        .await;
    let want = "Service \"t\" is invalid: spec.clusterIPs: Invalid value: [\"192.0.2.1\"]: failed to allocate \
                IP 192.0.2.1: the provided network does not match the current range";
    assert_eq!(refused.refusal(), (422, want));

    let one = format!("{SERVICES}/s");
    let external =
        r#"{"spec":{"type":"ExternalName","externalName":"x.y","clusterIP":"","clusterIPs":null}}"#;
    server.ask("PATCH", &one, external).await.ok();
    assert_eq!(server.ask("GET", &path, "").await.code, 404);
    let back = r#"{"spec":{"type":"ClusterIP","externalName":null}}"#;
    let made = server.ask("PATCH", &one, back).await.ok();
    let address = At::root(&made)
        .path(&["spec", "clusterIP"])
        .str()
        .to_string();
    let path = format!("/apis/networking.k8s.io/v1/ipaddresses/{address}");
    server.ask("GET", &path, "").await.ok();
    server.ask("DELETE", &one, "").await.ok();
    assert_eq!(server.ask("GET", &path, "").await.code, 404);
    let headless = server
        .create(SERVICES, &service("h", r#","clusterIP":"None""#))
        .await
        .ok();
    assert!(
        At::root(&headless)
            .path(&["spec", "clusterIPs"])
            .contains("None")
    );
    let dual = server
        .create(
            SERVICES,
            &service("d", r#","ipFamilyPolicy":"RequireDualStack""#),
        )
        .await;
    let want = "Service \"d\" is invalid: spec.ipFamilyPolicy: Invalid value: \"RequireDualStack\": this \
                cluster is not configured for dual-stack services";
    assert_eq!(dual.refusal(), (422, want));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn services_get_ports_and_give_them_back() {
    let server = Server::start().await;
    server.namespace("a").await;
    let both = r#"{"metadata":{"name":"s"},"spec":{"type":"NodePort","ports":[
        {"name":"t","port":53,"protocol":"TCP"},{"name":"u","port":53,"protocol":"UDP"},{"name":"v","port":80}]}}"#;
    let made = server.create(SERVICES, both).await.ok();
    let ports: Vec<i64> = At::root(&made)
        .path(&["spec", "ports"])
        .items()
        .map(|port| port.get("nodePort").int())
        .collect();
    assert!(ports[0] == ports[1] && ports[0] != ports[2], "{ports:?}");
    assert!(
        ports.iter().all(|port| (30_000..=32_767).contains(port)),
        "{ports:?}"
    );
    let asks = |port: i64| {
        format!(
            r#"{{"metadata":{{"name":"t"}},"spec":{{"type":"NodePort","ports":[{{"port":80,"nodePort":{port}}}]}}}}"#
        )
    };
    let refused = server.create(SERVICES, &asks(ports[0])).await;
    let want = format!(
        "Service \"t\" is invalid: spec.ports[0].nodePort: Invalid value: {}: provided port is already allocated",
        ports[0]
    );
    assert_eq!(refused.refusal(), (422, &*want));
    let refused = server.create(SERVICES, &asks(80)).await;
    let want = "Service \"t\" is invalid: spec.ports[0].nodePort: Invalid value: 80: provided port is not in the \
                valid range. The range of valid ports is 30000-32767";
    assert_eq!(refused.refusal(), (422, want));
    let one = format!("{SERVICES}/s");
    server
        .ask("PATCH", &one, r#"{"spec":{"type":"ClusterIP"}}"#)
        .await
        .ok();
    server.create(SERVICES, &asks(ports[0])).await.ok();
    server
        .ask("DELETE", &format!("{SERVICES}/t"), "")
        .await
        .ok();
    server.create(SERVICES, &asks(ports[0])).await.ok();
    let local = r#"{"metadata":{"name":"l"},"spec":{"type":"LoadBalancer","externalTrafficPolicy":"Local","ports":[{"port":80}]}}"#;
    let made = server.create(SERVICES, local).await.ok();
    assert!(At::root(&made).path(&["spec", "healthCheckNodePort"]).int() >= 30_000);
}

/// Two servers that do not know of each other's services yet never give the same twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn nothing_is_given_twice() {
    let one = Server::start().await;
    one.namespace("a").await;
    let two = one.another("two").await;
    let writes = (0..40).map(|at| {
        let server = if at % 2 == 0 { &one } else { &two };
        async move {
            let body = format!(
                r#"{{"metadata":{{"name":"s{at}"}},"spec":{{"type":"NodePort","ports":[{{"port":80}}]}}}}"#
            );
            let made = server.create(SERVICES, &body).await.ok();
            let spec = At::root(&made).get("spec");
            let port = spec.get("ports").items().next().unwrap().get("nodePort").int();
            (spec.get("clusterIP").str().to_string(), port)
        }
    });
    let given = futures::future::join_all(writes).await;
    let addresses: HashSet<&String> = given.iter().map(|one| &one.0).collect();
    let ports: HashSet<i64> = given.iter().map(|one| one.1).collect();
    assert_eq!((addresses.len(), ports.len()), (40, 40));
    let asked = given[0].0.clone();
    until("both servers know the address", || async {
        two.api
            .objects()
            .get("networking.k8s.io", "ipaddresses", "", &asked)
            .is_some()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_others_did_to_allocations_is_put_right() {
    let server = Server::start().await;
    server.namespace("a").await;
    let body = r#"{"metadata":{"name":"s"},"spec":{"type":"NodePort","ports":[{"port":80}]}}"#;
    let made = server.create(SERVICES, body).await.ok();
    let spec = At::root(&made).get("spec");
    let address = format!(
        "/apis/networking.k8s.io/v1/ipaddresses/{}",
        spec.get("clusterIP").str()
    );
    let port = spec
        .get("ports")
        .items()
        .next()
        .unwrap()
        .get("nodePort")
        .int();
    let leaked = if port == 32_000 { 32_001 } else { 32_000 };

    let (writer, along) = (&server.api.storage.writer, Along::default());
    let deadline = Instant::now() + PATIENCE;
    let read = async |key: &str| writer.read(key, deadline).await.unwrap();
    server.ask("DELETE", &address, "").await.ok();
    let held = read(&ports::key(port)).await.unwrap();
    assert_eq!(held.value, "a/s");
    let revision = held.mod_revision.unsigned_abs();
    writer
        .delete(&ports::key(port), revision, &along, deadline)
        .await
        .unwrap();
    writer
        .put(&ports::key(leaked), 0, b"a/t".to_vec(), &along, deadline)
        .await
        .unwrap();
    let long_ago = "2020-01-01T00:00:00Z";
    let orphan = addresses::holding(&server.api, long_ago, ("a", "t"), "10.96.200.1").unwrap();
    let orphaned = addresses::key("10.96.200.1");
    writer
        .put(&orphaned, 0, orphan, &along, deadline)
        .await
        .unwrap();

    service_repair::look(&server.api).await.unwrap();
    assert_eq!(read(&ports::key(port)).await.unwrap().value, "a/s");
    assert_eq!(read(&ports::key(leaked)).await, None);
    assert_eq!(read(&orphaned).await, None);
    let held = server.ask("GET", &address, "").await.ok();
    let parent = At::root(&held).path(&["spec", "parentRef"]);
    assert_eq!(
        (parent.get("namespace").str(), parent.get("name").str()),
        ("a", "s")
    );
    service_repair::look(&server.api).await.unwrap();
    let again = server.ask("GET", &address, "").await.ok();
    assert_eq!(
        held.to_string(),
        again.to_string(),
        "nothing was left to do"
    );
}

#[tokio::test]
async fn a_service_has_a_port_of_nodes_for_one_purpose_and_keeps_its_address() {
    let server = Server::start().await;
    server.namespace("a").await;
    let with = |udp: u16, health: u16| {
        format!(
            r#"{{"metadata":{{"name":"s"}},"spec":{{"type":"LoadBalancer","externalTrafficPolicy":"Local","healthCheckNodePort":{health},
            "ports":[{{"name":"a","port":1,"nodePort":30001}},{{"name":"b","port":{udp},"protocol":"UDP","nodePort":30001}}]}}}}"#
        )
    };
    let want = "Service \"s\" is invalid: spec.ports[1].nodePort: Invalid value: 30001: provided port is already allocated";
    assert_eq!(
        server.create(SERVICES, &with(2, 30002)).await.refusal(),
        (422, want)
    );
    let want = "Internal error occurred: failed to allocate requested HealthCheck NodePort 30001: provided port is already allocated";
    assert_eq!(
        server.create(SERVICES, &with(1, 30001)).await.refusal(),
        (500, want)
    );
    server.create(SERVICES, &with(1, 30002)).await.ok();

    let one = format!("{SERVICES}/s");
    server.ask("PATCH", &one, &with(2, 30002)).await.ok();
    let onto_health = r#"{"spec":{"ports":[{"port":1,"nodePort":30002}]}}"#;
    let want = "Service \"s\" is invalid: spec.ports[0].nodePort: Invalid value: 30002: provided port is already allocated";
    assert_eq!(
        server.ask("PATCH", &one, onto_health).await.refusal(),
        (422, want)
    );
    let moved = r#"{"spec":{"clusterIP":"192.0.2.1"}}"#;
    let want = "Service \"s\" is invalid: spec.clusterIPs[0]: Invalid value: [\"192.0.2.1\"]: may not change once set";
    assert_eq!(
        server.ask("PATCH", &one, moved).await.refusal(),
        (422, want)
    );
}

#[tokio::test]
async fn a_load_balancer_can_give_up_its_node_ports() {
    let server = Server::start().await;
    server.namespace("a").await;
    let body = service("s", r#","type":"LoadBalancer""#);
    server.create(SERVICES, &body).await.ok();
    for allocates in [true, false] {
        let spec = format!(r#","type":"LoadBalancer","allocateLoadBalancerNodePorts":{allocates}"#);
        let body = service("s", &spec);
        let doc = server
            .ask("PUT", &format!("{SERVICES}/s"), &body)
            .await
            .ok();
        let port = At::root(&doc).path(&["spec", "ports"]).items().next();
        assert_eq!(port.unwrap().get("nodePort").int() != 0, allocates);
    }
}
