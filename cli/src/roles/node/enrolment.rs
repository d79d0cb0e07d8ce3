//! Records the machine key on the node's Node, so that the key proves the name at a later join. The API server records
//! only the key of the first certificate, which a kubelet or an earlier release has not kept.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use apiserver_access::authentication::node_owner::MACHINE_KEY;
use client::{Identity, errors};
use controllers::node::Node;
use deploy::pki::NodeKey;
use kube::Api;
use kube::api::{Patch, PatchParams};
use seams::{Backoff, Duty, Evidence, Seams};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::base::output::chain;
use crate::roles::process::Process;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10));
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const DUTY: Duty = Duty::new("enrolment", "record the machine key");

/// Retries until the key is recorded or the process stops. `certificate` is the file of the client certificate.
pub(super) fn start(node: &str, certificate: &Path, process: &Process) {
    let kept = NodeKey::ensure_machine_key(certificate);
    let key = match kept.and_then(|()| NodeKey::machine_fingerprint(certificate)) {
        Ok(Some(key)) => key,
        Ok(None) => return,
        Err(error) => {
            tracing::warn!(error = chain(&error.into()), "cannot use the machine key");
            return;
        }
    };
    let nodes = Api::all(process.access.client(&Identity::Component, None));
    let (node, seams) = (node.to_string(), process.seams.clone());
    process.tasks.keep(DUTY, move |_, evidence| {
        run(
            nodes.clone(),
            node.clone(),
            key.clone(),
            seams.clone(),
            evidence,
        )
    });
}

async fn run(nodes: Api<Node>, node: String, key: String, seams: Seams, evidence: Evidence) {
    let mut backoff = BACKOFF;
    loop {
        let recorded = timeout(REQUEST_TIMEOUT, record(&nodes, &node, &key)).await;
        let recorded = recorded.context("the API did not respond").flatten();
        evidence.record(&recorded);
        if matches!(recorded, Ok(true)) {
            return;
        }
        sleep(backoff.next(&*seams.rng)).await;
    }
}

/// Returns false while the agent has not registered.
async fn record(nodes: &Api<Node>, node: &str, key: &str) -> Result<bool> {
    let patch = Patch::Merge(json!({"metadata": {"annotations": {MACHINE_KEY: key}}}));
    let patched = nodes.patch(node, &PatchParams::default(), &patch).await;
    Ok(errors::if_found(patched)?.is_some())
}
