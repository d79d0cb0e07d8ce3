//! Tells nodes how long they may keep Secrets and ConfigMaps, by the size of the cluster.

pub mod plan;

use std::sync::Mutex;

use async_trait::async_trait;
use client::{Informer, Queue, Subscription, errors};
use kube::Api;
use kube::api::{Patch, PatchParams};
use seams::lock;
use serde_json::json;

use crate::context::Context;
use crate::controller::{Again, Controller, Error, names_of};
use crate::node::Node;

/// The controller. Keys are names of nodes.
pub struct Ttl {
    context: Context,
    nodes: Informer<Node>,
    step: Mutex<usize>,
    _subscription: Subscription,
}

#[async_trait]
impl Controller for Ttl {
    type Key = String;

    fn start(context: &Context, queue: &Queue<String>) -> Self {
        let nodes = context.informers.of::<Node>();
        Self {
            context: context.clone(),
            _subscription: nodes.wake(queue, |_, new| new.map(|node| node.name().to_owned())),
            nodes,
            step: Mutex::default(),
        }
    }

    async fn sync(&self, name: &String) -> Result<Again, Error> {
        let Some(node) = self.nodes.get("", name) else {
            return Ok(Again::Done);
        };
        let step = {
            let mut step = lock(&self.step);
            *step = plan::next_step(*step, self.nodes.len());
            *step
        };
        if let Some(seconds) = plan::plan(step, node.annotation(plan::TTL_ANNOTATION)) {
            let api: Api<Node> = Api::all(self.context.client.clone());
            let annotations = json!({plan::TTL_ANNOTATION: seconds.to_string()});
            let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
            errors::if_found(api.patch(name, &PatchParams::default(), &patch).await)?;
        }
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<String> {
        names_of(&self.nodes)
    }
}
