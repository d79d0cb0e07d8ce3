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
use seams::{Backoff, Seams};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::base::output::chain;
use crate::roles::process::Process;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(60));
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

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
    let enrol = run(nodes, node.to_string(), key, process.seams.clone());
    let enrol = process.tasks.token().run_until_cancelled_owned(enrol);
    process.tasks.spawn("enrolment", enrol);
}

async fn run(nodes: Api<Node>, node: String, key: String, seams: Seams) {
    let mut backoff = BACKOFF;
    loop {
        let recorded = timeout(REQUEST_TIMEOUT, record(&nodes, &node, &key)).await;
        match recorded.context("the API did not respond").flatten() {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => tracing::warn!(error = chain(&error), "cannot record the machine key"),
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
