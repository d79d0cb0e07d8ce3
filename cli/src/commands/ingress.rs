//! Tells the operator when the built-in ingress controller lacks a node.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, anyhow};
use tokio::time::timeout;

use crate::base::access::Cluster;
use crate::base::output::{chain, complain, printable};

/// For three small reads.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The masters may be yet to create Traefik.
async fn warning(client: Result<kube::Client>) -> Option<String> {
    let check = async {
        let client = client?;
        let found = controllers::manifests::ingress::warning(&client, true);
        anyhow::Ok(timeout(TIMEOUT, found).await?)
    };
    let failed =
        |error: anyhow::Error| Some(format!("cannot check Traefik's nodes: {}", chain(&error)));
    let found = check.await.unwrap_or_else(failed);
    found.map(|text| format!("ingress: {text}"))
}

/// Prints the warning, if there is one, after a command has turned Traefik on.
pub(super) async fn warn(kubeconfig: PathBuf) {
    let cluster = Cluster::open(&[kubeconfig], None).await;
    let client = match &cluster {
        Ok(cluster) => cluster.client(),
        Err(error) => Err(anyhow!("{error:#}")),
    };
    if let Some(text) = warning(client).await {
        complain(&format!("warning: {}", printable(&text)));
    }
}
