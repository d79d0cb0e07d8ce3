//! Scales a ReplicaSet up and down. Its pods are never scheduled.

use anyhow::Result;
use async_trait::async_trait;
use serde_json::json;

use super::objects::{self, object};
use crate::kubernetes::checkers::replicas::{self, SCALE, WORKLOAD};
use crate::kubernetes::fields::{self, number};
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{PODS, REPLICA_SETS, Resource};
use crate::kubernetes::workload::{Checker, Context, Needs, Workload};

const REPLICAS_MAX: usize = 4;
/// The writes that one scaling causes.
const SCALE_COST: usize = 8;

pub(super) struct Replicas;

#[async_trait]
impl Workload for Replicas {
    fn name(&self) -> &'static str {
        WORKLOAD
    }

    fn description(&self) -> &'static str {
        "K5: a ReplicaSet is scaled up and down"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![REPLICA_SETS, PODS]
    }

    fn needs(&self) -> Needs {
        Needs {
            controllers: true,
            ..Needs::default()
        }
    }

    fn checkers(&self) -> Vec<Checker> {
        vec![replicas::check]
    }

    async fn prepare(&self, context: &Context) -> Result<()> {
        objects::ensure_account(context).await?;
        let spec = json!({"spec": {
            "replicas": 1,
            "selector": {"matchLabels": fields::labels(WORKLOAD)},
            "template": objects::template(WORKLOAD, &objects::inert_pod_spec()),
        }});
        let set = object((REPLICA_SETS, "ReplicaSet"), WORKLOAD, WORKLOAD, spec);
        let create = Request::create(REPLICA_SETS, &context.namespace, set);
        context.ensure(create).await.map(drop)
    }

    async fn run(&self, context: &Context) {
        let (mut client, mut dice) = (context.client(), context.dice(0));
        while context.pace(&mut dice, SCALE_COST).await {
            let spec = json!({"replicas": dice.below(REPLICAS_MAX + 1)});
            let patch = json!({"spec": spec});
            let scale = Request::patch(REPLICA_SETS, &context.namespace, WORKLOAD, patch);
            let server = context.server(&mut dice);
            client.call(server, SCALE, &scale.args(spec)).await;
        }
    }

    async fn quiesce(&self, context: &Context) -> Result<()> {
        objects::converge(|| is_scaled(context)).await.map(drop)
    }
}

async fn is_scaled(context: &Context) -> Result<bool> {
    let get = Request::get(REPLICA_SETS, &context.namespace, WORKLOAD);
    let set = context.ensure(get).await?;
    let pods = objects::read_all(context, PODS, WORKLOAD).await?;
    let active = pods.iter().filter(|pod| fields::is_active(pod)).count();
    let generation = number(&set, "/metadata/generation");
    Ok(number(&set, "/status/observedGeneration") == generation
        && number(&set, "/spec/replicas") == active as i64)
}
