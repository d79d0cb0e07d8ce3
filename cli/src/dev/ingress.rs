//! Traefik in a local cluster, whose masters run no pods: the first real node gets the label that lets it run there.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use controllers::manifests::ingress::NODE_LABEL;
use controllers::node::Node;
use kube::Api;
use kube::api::{Patch, PatchParams};
use local::{Layout, Unit};
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::base::access::Cluster;
use crate::base::output::{chain, complain, say};

const NODE: u16 = 1;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Says where Ingresses are served, or why nowhere.
pub(super) fn print(layout: &Layout) {
    let name = Unit::Node(NODE);
    match layout.subnets().map(|subnets| subnets.node(NODE)) {
        Some(node) => say(&format!(
            "\nIngresses are served at http://{node} and https://{node} once Traefik runs on {name}, which gets the \
             label {NODE_LABEL}=true:\n\n  kubectl -n kube-system rollout status daemonset/traefik"
        )),
        None => complain(&format!(
            "warning: --ingress serves no requests without real nodes: add --nodes 1, and {name} gets the label \
             {NODE_LABEL}=true"
        )),
    }
}

/// Labels the node whenever `wanted` is notified.
pub(super) async fn label_node(kubeconfig: PathBuf, wanted: &Notify) -> Infallible {
    let name = Unit::Node(NODE).to_string();
    loop {
        wanted.notified().await;
        if let Err(error) = label(kubeconfig.clone(), &name).await {
            let cause = chain(&error);
            complain(&format!(
                "warning: cannot label {name} ({cause}); run: kubectl label node {name} {NODE_LABEL}=true"
            ));
        }
    }
}

async fn label(kubeconfig: PathBuf, name: &str) -> Result<()> {
    let cluster = Cluster::open(&[kubeconfig], None).await?;
    let (nodes, params) = (Api::<Node>::all(cluster.client()?), PatchParams::default());
    let patch = Patch::Merge(json!({"metadata": {"labels": {NODE_LABEL: "true"}}}));
    timeout(REQUEST_TIMEOUT, nodes.patch(name, &params, &patch)).await??;
    Ok(())
}
