//! Rolls out a Deployment and a StatefulSet on hollow nodes, again and again.

use std::time::Duration;

use anyhow::{Result, ensure};
use async_trait::async_trait;
use futures::future::join_all;
use serde_json::json;

use super::objects::{self, object};
use crate::kubernetes::checkers::rollouts::{self, DB, REPLICAS, ROLL, SURGE, WEB, WORKLOAD};
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{
    self, DEPLOYMENTS, NODES, PODS, REPLICA_SETS, Resource, STATEFUL_SETS,
};
use crate::kubernetes::workload::{Checker, Context, Needs, Workload};

const SETS: [(Resource, &str, &str); 2] = [
    (DEPLOYMENTS, "Deployment", WEB),
    (STATEFUL_SETS, "StatefulSet", DB),
];
/// The writes that one rollout causes.
const ROLLOUT_COST: usize = 60;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Rollouts;

#[async_trait]
impl Workload for Rollouts {
    fn name(&self) -> &'static str {
        WORKLOAD
    }

    fn description(&self) -> &'static str {
        "K5: a Deployment and a StatefulSet are rolled out repeatedly"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![DEPLOYMENTS, STATEFUL_SETS, REPLICA_SETS, PODS]
    }

    fn needs(&self) -> Needs {
        Needs {
            controllers: true,
            nodes: true,
            ..Needs::default()
        }
    }

    fn checkers(&self) -> Vec<Checker> {
        vec![rollouts::check]
    }

    async fn prepare(&self, context: &Context) -> Result<()> {
        objects::ensure_account(context).await?;
        let nodes = context.ensure(Request::list(NODES, "")).await?;
        let nodes = resource::items(&nodes).iter().map(resource::name);
        let hollow = Vec::from_iter(nodes.filter(|name| name.starts_with("hollow-")));
        ensure!(!hollow.is_empty(), "there is no hollow node");
        let term = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": hollow});
        let mut pod = objects::inert_pod_spec();
        pod["schedulerName"] = "default-scheduler".into();
        pod["terminationGracePeriodSeconds"] = 1.into();
        pod["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
            json!({"nodeSelectorTerms": [{"matchExpressions": [term]}]});
        for (resource, kind, name) in SETS {
            let mut template = objects::template(WORKLOAD, &pod);
            template["metadata"]["labels"]["app"] = name.into();
            let selector = json!({"matchLabels": template["metadata"]["labels"]});
            let mut spec =
                json!({"replicas": REPLICAS, "selector": selector, "template": template});
            spec["revisionHistoryLimit"] = 2.into();
            if name == WEB {
                spec["strategy"]["rollingUpdate"] = json!({"maxSurge": SURGE, "maxUnavailable": 1});
            }
            let set = object((resource, kind), WORKLOAD, name, json!({"spec": spec}));
            let create = Request::create(resource, &context.namespace, set);
            context.ensure(create).await?;
        }
        Ok(())
    }

    async fn run(&self, context: &Context) {
        let each = SETS.iter().zip(0..);
        join_all(
            each.map(|((resource, _, name), purpose)| roll(context, *resource, name, purpose)),
        )
        .await;
    }

    async fn quiesce(&self, context: &Context) -> Result<()> {
        for (resource, _, name) in SETS {
            let is_complete = || async {
                let get = Request::get(resource, &context.namespace, name);
                Ok(rollouts::is_complete(&context.ensure(get).await?))
            };
            objects::converge(is_complete).await?;
        }
        Ok(())
    }
}

/// Begins a rollout only after the last one: overlapping ones may exceed the surge, also in stock Kubernetes.
async fn roll(context: &Context, resource: Resource, name: &str, purpose: u64) {
    let (mut client, mut dice) = (context.client(), context.dice(purpose));
    while context.sleep(POLL_INTERVAL).await {
        let server = context.server(&mut dice);
        let get = Request::get(resource, &context.namespace, name);
        let set = client.call(server, "rollout-status", &get).await;
        if !set.is_ok() || !rollouts::is_complete(&set.body) {
            continue;
        }
        let annotations = json!({"rollout": context.unique().to_string()});
        let patch = json!({
            "metadata": {"resourceVersion": set.body["metadata"]["resourceVersion"]},
            "spec": {"template": {"metadata": {"annotations": annotations}}},
        });
        let patch = Request::patch(resource, &context.namespace, name, patch);
        if client.call(server, ROLL, &patch).await.is_ok() {
            context.pace(&mut dice, ROLLOUT_COST * SETS.len()).await;
        }
    }
}
