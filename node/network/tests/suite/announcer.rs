//! The addresses that the announcer leaves to their owners.

use std::sync::Arc;

use client::announcement::ANNOUNCED_BY;
use node_network::announcer::Announcer;
use node_network::protection::Protection;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::test_node::TestNode;

async fn write(node: &TestNode, method: &str, path: &str, object: Value) {
    node.server
        .ask(method, path, &object.to_string())
        .await
        .ok();
}

async fn add_node(node: &TestNode, name: &str, addresses: &[&str]) {
    let addresses = addresses
        .iter()
        .map(|it| json!({ "type": "InternalIP", "address": it }));
    let object = json!({ "metadata": { "name": name }, "status": { "addresses": Vec::from_iter(addresses) } });
    write(node, "POST", "/api/v1/nodes", object).await;
}

#[tokio::test]
async fn the_first_address_of_a_node_is_not_announced() {
    let node = TestNode::start().await;
    add_node(&node, "other", &["198.51.100.7", "198.51.100.8"]).await;
    let services = "/api/v1/namespaces/web/services";
    let service = json!({
        "metadata": { "name": "web", "annotations": { ANNOUNCED_BY: "node" } },
        "spec": { "type": "LoadBalancer", "ports": [{ "port": 80 }] },
    });
    write(&node, "POST", services, service).await;
    let ingress = json!([{ "ip": "198.51.100.7" }, { "ip": "198.51.100.8" }]);
    let status = json!({ "status": { "loadBalancer": { "ingress": ingress } } });
    write(&node, "PATCH", &format!("{services}/web/status"), status).await;

    let ctx = &node.ctx;
    let urls = watch::channel(Vec::new()).1;
    let protection = Protection::new(urls, Vec::new(), Arc::new(|| Ok(None)));
    protection
        .start(ctx.client.clone(), &ctx.seams, &ctx.tasks)
        .await;
    let announcer = Announcer::new(
        "node".into(),
        ctx.client.clone(),
        ctx.informers.clone(),
        &protection,
        &ctx.seams,
        &ctx.tasks,
    );
    let tasks = ctx.tasks.clone();
    ctx.spawn_transient("announcer", async move { announcer.run(&tasks).await });
    let failed = async |cause: &str| {
        node.wait_for_event(&format!("AnnounceFailed: node node {cause}"))
            .await
    };
    failed("does not answer for 198.51.100.7").await;
    failed("has no interface in the network of 198.51.100.8").await;
    add_node(&node, "late", &["198.51.100.8"]).await;
    failed("does not answer for 198.51.100.8").await;
}
