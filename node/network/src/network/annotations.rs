//! Keeps the network's annotations on the Node. It runs beside the reconciler, so that no repair waits for a master.

use std::sync::Arc;
use std::time::Duration;

use client::View;
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use kube::api::{Patch, PatchParams};
use node_base::context::Context;
use seams::{Duty, Evidence};
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::views::NodeView;
use super::watches::ClusterWatches;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const DUTY: Duty = Duty::new(
    "network-annotations",
    "update the Node's network annotations",
)
.quiet();

/// Runs until it is dropped. `changes` returns the annotations to patch, if the Node differs from a known `state`.
pub(super) async fn keep<T>(
    ctx: Context,
    mut state: watch::Receiver<Option<T>>,
    changes: fn(&T, &NodeView) -> Option<Value>,
    evidence: Evidence,
) {
    let nodes = ctx.informers.nodes();
    let edited = Arc::new(Notify::new());
    let wake = edited.clone();
    let name = ctx.config.name.clone();
    let _subscription = nodes.on_change(move |_, new| {
        if new.is_some_and(|node| node.name() == name) {
            wake.notify_one();
        }
    });
    let mut backoff = super::backoff();
    loop {
        let node = nodes.get("", &ctx.config.name);
        let annotations = state
            .borrow_and_update()
            .as_ref()
            .and_then(|state| changes(state, node.as_ref()?));
        if let Some(annotations) = annotations {
            evidence.record(&send(&ctx, annotations).await);
            // Also after a success: the cache lags, and another writer may undo the patch.
            sleep(backoff.next(&*ctx.seams.rng)).await;
            continue;
        }
        evidence.succeeded();
        backoff.reset();
        tokio::select! {
            Ok(()) = state.changed() => {}
            () = edited.notified() => {}
        }
    }
}

async fn send(ctx: &Context, annotations: Value) -> Result<(), String> {
    let api: Api<Node> = Api::all(ctx.client.clone());
    let parameters = PatchParams::default();
    let patch = Patch::Merge(json!({ "metadata": { "annotations": annotations } }));
    let request = api.patch(&ctx.config.name, &parameters, &patch);
    match timeout(REQUEST_TIMEOUT, request).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(client::errors::message(&error)),
        Err(elapsed) => Err(elapsed.to_string()),
    }
}
