//! The choice of addresses, and the controller against an API server.

use serde_json::Value;

use super::*;
use crate::controller::Row;
use crate::testing::{Cluster, eventually};

fn set(addresses: &[&str]) -> BTreeSet<IpAddr> {
    addresses.iter().map(|text| text.parse().unwrap()).collect()
}

fn node_status(number: u8, ready: &str) -> Value {
    json!({
        "conditions": [{"type": "Ready", "status": ready}],
        "addresses": [
            {"type": "InternalIP", "address": format!("10.0.0.{number}")},
            {"type": "ExternalIP", "address": "127.0.0.1"},
        ],
    })
}

#[test]
fn only_the_services_families_are_published() {
    let offered = set(&["10.0.0.1", "fd00::1"]);
    assert_eq!(plan(&offered, &offered, &[true]), set(&["fd00::1"]));
    assert_eq!(plan(&offered, &set(&["10.0.0.9"]), &[true, false]), offered);
}

#[test]
fn at_the_limit_a_new_node_displaces_no_address() {
    let current = BTreeSet::from_iter((0..=255_u8).map(|last| IpAddr::from([10, 0, 1, last])));
    let offered = &current | &set(&["10.0.0.1"]);
    assert_eq!(plan(&offered, &current, &[false]), current);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ready_nodes_are_published_only_in_kube_system() {
    let cluster = Cluster::start().await;
    for number in [1, 2] {
        let node = json!({"metadata": {"name": format!("n{number}")}, "status": node_status(number, "True")});
        cluster
            .server
            .create("/api/v1/nodes", &node.to_string())
            .await
            .ok();
    }
    for namespace in ["default", NAMESPACE] {
        let spec =
            json!({"type": "LoadBalancer", "loadBalancerClass": CLASS, "ports": [{"port": 80}]});
        let service = json!({"metadata": {"name": "web"}, "spec": spec}).to_string();
        let path = format!("/api/v1/namespaces/{namespace}/services");
        cluster.server.create(&path, &service).await.ok();
    }
    cluster.run(&[Row::of::<NodeAddresses>(
        "node-addresses",
        "service-controller",
    )]);
    wait_published(&cluster, NAMESPACE, &["10.0.0.1", "10.0.0.2"]).await;

    let patch = Patch::Merge(json!({"status": node_status(1, "Unknown")}));
    let nodes = Api::<Node>::all(cluster.admin.clone());
    nodes
        .patch_status("n1", &PatchParams::default(), &patch)
        .await
        .unwrap();
    wait_published(&cluster, NAMESPACE, &["10.0.0.2"]).await;

    eventually("the other Service is rejected", async || {
        let events = cluster
            .server
            .ask("GET", "/api/v1/namespaces/default/events", "")
            .await
            .ok();
        events
            .to_string()
            .contains("allowed only in kube-system")
            .then_some(())
    })
    .await;
    wait_published(&cluster, "default", &[]).await;
}

/// A cluster with one node, whose address the Service `web` has.
async fn publishing(annotations: Value) -> (Cluster, Api<Service>) {
    let cluster = Cluster::start().await;
    let node = json!({"metadata": {"name": "n1"}, "status": node_status(1, "True")});
    let service = json!({
        "metadata": {"name": "web", "annotations": annotations},
        "spec": {"type": "LoadBalancer", "loadBalancerClass": CLASS, "ports": [{"port": 80}]},
    });
    for (path, object) in [
        ("/api/v1/nodes", node),
        ("/api/v1/namespaces/kube-system/services", service),
    ] {
        cluster.server.create(path, &object.to_string()).await.ok();
    }
    cluster.run(&[Row::of::<NodeAddresses>(
        "node-addresses",
        "service-controller",
    )]);
    wait_published(&cluster, NAMESPACE, &["10.0.0.1"]).await;
    let services = Api::namespaced(cluster.admin.clone(), NAMESPACE);
    (cluster, services)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_node_is_told_to_announce_the_addresses() {
    let (_cluster, services) = publishing(json!({(announcement::ANNOUNCED_BY): "n1"})).await;
    let service = services.get("web").await.unwrap();
    assert_eq!(announcement::announcer(&service), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn addresses_are_withdrawn_while_the_service_has_the_port_of_the_api() {
    let (cluster, services) = publishing(json!({})).await;
    for (protocol, expected) in [("TCP", vec![]), ("UDP", vec!["10.0.0.1"])] {
        let patch =
            Patch::Merge(json!({"spec": {"ports": [{"port": 6443, "protocol": protocol}]}}));
        services
            .patch("web", &PatchParams::default(), &patch)
            .await
            .unwrap();
        wait_published(&cluster, NAMESPACE, &expected).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forwarder_has_the_addresses_that_the_other_service_leaves_out() {
    let (cluster, services) = publishing(json!({FORWARDS_FOR: "local"})).await;
    let spec = json!({
        "type": "LoadBalancer", "loadBalancerClass": CLASS, "externalTrafficPolicy": "Local", "ports": [{"port": 80}],
    });
    let local = json!({"metadata": {"name": "local"}, "spec": spec});
    cluster
        .request("POST", services.resource_url(), local)
        .await;
    for (number, labels) in [(2, json!({})), (3, json!({NODE_LABEL: OFF}))] {
        let metadata = json!({"name": format!("n{number}"), "labels": labels});
        let node = json!({"metadata": metadata, "status": node_status(number, "True")});
        cluster.request("POST", "/api/v1/nodes", node).await;
    }
    let slices = "/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices";
    let slice = json!({
        "metadata": {"name": "local", "labels": {"kubernetes.io/service-name": "local"}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": ["10.244.0.1"], "nodeName": "n1", "conditions": {"ready": true}}],
    });
    cluster.request("POST", slices, slice).await;
    wait_published(&cluster, NAMESPACE, &["10.0.0.2"]).await;

    let path = format!("{slices}/local");
    cluster
        .request("PATCH", &path, json!({"endpoints": []}))
        .await;
    wait_published(&cluster, NAMESPACE, &["10.0.0.1", "10.0.0.2"]).await;
    let local = eventually("the address is withdrawn", async || {
        let local = services.get("local").await.unwrap();
        (announcement::addresses(&local).count() == 0).then_some(local)
    })
    .await;
    assert!(services.get("web").await.unwrap().version() < local.version());
}

async fn wait_published(cluster: &Cluster, namespace: &str, expected: &[&str]) {
    let services = Api::<Service>::namespaced(cluster.admin.clone(), namespace);
    eventually("the Service has the addresses", async || {
        let service = services.get("web").await.unwrap();
        let published = BTreeSet::from_iter(announcement::addresses(&service));
        (published == set(expected)).then_some(())
    })
    .await;
}
