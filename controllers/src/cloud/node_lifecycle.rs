//! Removes nodes whose machines are gone, and taints those whose machines are off.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use client::{Informer, Queue, Recorder, View, errors};
use jiff::{SignedDuration, Timestamp};
use kube::Api;
use kube::api::DeleteParams;
use tokio::time::sleep;

use super::node::plan::is_uninitialized;
use super::provider::{CloudError, CloudProvider, Instance, Instances};
use crate::context::Context;
use crate::controller::{Again, Controller, Error};
use crate::node::Node;
use crate::note::{self, Note};
use crate::taint::{self, NO_SCHEDULE, SHUTDOWN};

/// How often nodes are looked at.
const PERIOD: Duration = Duration::from_secs(5);
/// How long a node that is not initialized may be unknown to its place.
const UNINITIALIZED_GRACE: SignedDuration = SignedDuration::from_secs(60);

/// What to do about a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Nothing,
    /// To ask its place.
    Ask,
    /// To take the taint back.
    Untaint,
    Taint,
    Delete,
}

/// What a node calls for before its place was asked.
fn before(node: &Node, now: Timestamp) -> Step {
    if node.is_ready() {
        let is_tainted = node.has_taint(SHUTDOWN, NO_SCHEDULE);
        return if is_tainted {
            Step::Untaint
        } else {
            Step::Nothing
        };
    }
    let has_id = node
        .spec
        .provider_id
        .as_deref()
        .is_some_and(|id| !id.is_empty());
    let created = node
        .metadata
        .creation_timestamp
        .as_ref()
        .map_or(now, |time| time.0);
    let is_new = now.duration_since(created) < UNINITIALIZED_GRACE;
    if !has_id && is_uninitialized(node) && is_new {
        Step::Nothing
    } else {
        Step::Ask
    }
}

/// What a node calls for after its place was asked.
fn after(answer: &Result<Instance, CloudError>) -> Step {
    match answer {
        Ok(instance) if instance.is_shut_down => Step::Taint,
        Err(CloudError::NotFound) => Step::Delete,
        _ => Step::Nothing,
    }
}

/// The controller.
pub struct CloudNodeLifecycle {
    context: Context,
    recorder: Recorder,
    provider: Option<Arc<dyn CloudProvider>>,
    nodes: Informer<Node>,
}

#[async_trait]
impl Controller for CloudNodeLifecycle {
    /// The name of a node.
    type Key = String;

    fn start(context: &Context, _: &Queue<String>) -> Self {
        Self {
            recorder: context.recorder("cloud-node-lifecycle-controller"),
            provider: super::provider(context),
            nodes: context.informers.of(),
            context: context.clone(),
        }
    }

    fn workers(&self) -> usize {
        1
    }

    async fn background(&self, queue: &Queue<String>) {
        if self.instances().is_none() {
            return;
        }
        loop {
            for node in self.nodes.list() {
                queue.add(node.name().to_owned());
            }
            sleep(PERIOD).await;
        }
    }

    async fn sync(&self, name: &String) -> Result<Again, Error> {
        if let (Some(instances), Some(node)) = (self.instances(), self.nodes.get("", name)) {
            self.look(&node, instances).await?;
        }
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<String> {
        // A timer syncs every key.
        Vec::new()
    }
}

impl CloudNodeLifecycle {
    fn instances(&self) -> Option<&dyn Instances> {
        self.provider.as_ref()?.instances()
    }

    async fn look(&self, node: &Node, instances: &dyn Instances) -> Result<(), kube::Error> {
        let api: Api<Node> = Api::all(self.context.client.clone());
        let off = taint::taint(SHUTDOWN, NO_SCHEDULE);
        let step = match before(node, self.context.now()) {
            Step::Ask => after(&instances.instance(node).await),
            step => step,
        };
        match step {
            Step::Nothing | Step::Ask => Ok(()),
            Step::Untaint => taint::change(&api, node, &[], &[off]).await,
            Step::Taint => taint::change(&api, node, &[off], &[]).await,
            Step::Delete => self.delete(&api, node).await,
        }
    }

    async fn delete(&self, api: &Api<Node>, node: &Node) -> Result<(), kube::Error> {
        let name = node.name();
        let message =
            format!("Deleting node {name} because it does not exist in the cloud provider");
        let note = Note::normal("DeletingNode", message);
        note::tell(&self.recorder, node, [note]);
        let params = DeleteParams::default().preconditions(node.only_this());
        let deleted = errors::if_found(api.delete(name, &params).await);
        deleted.map(drop).inspect_err(|error| {
            let message = format!("Failed deleting node {name}: {}", errors::message(error));
            let note = Note::warning("DeletingNodeFailed", message);
            note::tell(&self.recorder, node, [note]);
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::taint::UNINITIALIZED;

    #[test]
    fn only_nodes_that_are_not_ready_are_asked_for() {
        let now: Timestamp = "2026-01-01T00:01:00Z".parse().unwrap();
        let step = |ready: &str, taint: &str, id: &str, created: &str| {
            let node: Value = json!({
                "metadata": {"name": "n", "creationTimestamp": created},
                "spec": {"providerID": id, "taints": [{"key": taint, "effect": NO_SCHEDULE}]},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            });
            before(&client::from_value(node).unwrap(), now)
        };
        let (old, new) = ("2026-01-01T00:00:00Z", "2026-01-01T00:00:30Z");
        assert_eq!(step("True", "x", "i", old), Step::Nothing);
        assert_eq!(step("True", SHUTDOWN, "i", old), Step::Untaint);
        assert_eq!(step("Unknown", "x", "i", new), Step::Ask);
        assert_eq!(
            step("Unknown", UNINITIALIZED, "", new),
            Step::Nothing,
            "it may still be unknown"
        );
        assert_eq!(step("Unknown", UNINITIALIZED, "", old), Step::Ask);
        assert_eq!(after(&Err(CloudError::NotFound)), Step::Delete);
        assert_eq!(
            after(&Err(CloudError::Other("x".to_owned()))),
            Step::Nothing
        );
        assert_eq!(
            after(&Ok(Instance {
                is_shut_down: true,
                ..Instance::default()
            })),
            Step::Taint
        );
        assert_eq!(after(&Ok(Instance::default())), Step::Nothing);
    }
}
