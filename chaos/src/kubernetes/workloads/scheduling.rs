//! Keeps more pods than fit on a few nodes, and deletes bound ones so that the scheduler refills the nodes.

use std::sync::OnceLock;

use anyhow::{Context as _, Result};
use async_trait::async_trait;
use serde_json::{Value, json};

use super::objects::{self, fresh_name, object};
use crate::kubernetes::checkers::scheduling::{self, ALLOCATABLE, CREATE, DELETE, WORKLOAD};
use crate::kubernetes::fields::{self, millicores, text};
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{self, NODES, PODS, Resource};
use crate::kubernetes::workload::{Checker, Context, Needs, Workload};

/// The number of nodes that are filled.
const BINS: usize = 2;
/// Two pods fill a node to 98 %.
const REQUEST_PERCENT: i64 = 49;
/// Two more than fit.
const POD_COUNT: usize = 2 * BINS + 2;
/// The requests of one step, and the writes of the scheduler and the node.
const STEP_COST: usize = 8;

#[derive(Default)]
pub(super) struct Scheduling {
    pod_spec: OnceLock<Value>,
}

#[async_trait]
impl Workload for Scheduling {
    fn name(&self) -> &'static str {
        WORKLOAD
    }

    fn description(&self) -> &'static str {
        "K6: pods compete for nodes that are 98 % full"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![NODES, PODS]
    }

    fn needs(&self) -> Needs {
        Needs {
            cluster_scope: true,
            controllers: true,
            nodes: true,
            ..Needs::default()
        }
    }

    fn checkers(&self) -> Vec<Checker> {
        vec![scheduling::check]
    }

    async fn prepare(&self, context: &Context) -> Result<()> {
        objects::ensure_account(context).await?;
        let nodes = context.ensure(Request::list(NODES, "")).await?;
        let spec = pod_spec(resource::items(&nodes))?;
        self.pod_spec.get_or_init(|| spec);
        Ok(())
    }

    async fn run(&self, context: &Context) {
        let (mut client, mut dice) = (context.client(), context.dice(0));
        let spec = json!({"spec": self.pod_spec.get()});
        while context.pace(&mut dice, STEP_COST).await {
            let server = context.server(&mut dice);
            let list = objects::list(context, PODS, WORKLOAD);
            let Ok(pods) = client.call(server, "list-pods", &list).await.into_result() else {
                continue;
            };
            let pods = resource::items(&pods);
            for _ in pods.len()..POD_COUNT {
                let name = fresh_name(context, WORKLOAD);
                let pod = object((PODS, "Pod"), WORKLOAD, &name, spec.clone());
                let create = Request::create(PODS, &context.namespace, pod);
                client.call(server, CREATE, &create).await;
            }
            let bound = pods.iter().filter(|pod| !fields::node_name(pod).is_empty());
            let bound: Vec<&Value> = bound.collect();
            if let Some(pod) = dice.pick(&bound) {
                let delete = objects::force_delete(pod);
                client.call(server, DELETE, &delete).await;
            }
        }
    }
}

/// The spec of pods that compete for the first nodes, hollow ones if there are any.
fn pod_spec(nodes: &[Value]) -> Result<Value> {
    let runtime = "/status/nodeInfo/containerRuntimeVersion";
    let mut nodes: Vec<&Value> = nodes.iter().collect();
    nodes.sort_by_key(|node| !text(node, runtime).starts_with("hollow"));
    nodes.truncate(BINS);
    let sizes = nodes.iter().map(|node| millicores(text(node, ALLOCATABLE)));
    let size = sizes.flatten().min();
    let request = size.context("no node has allocatable CPU")? * REQUEST_PERCENT / 100;
    let names: Vec<&str> = nodes.iter().map(|node| resource::name(node)).collect();
    let term = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": names});
    let mut spec = objects::inert_pod_spec();
    spec["schedulerName"] = "default-scheduler".into();
    spec["containers"][0]["resources"] = json!({"requests": {"cpu": format!("{request}m")}});
    spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
        json!({"nodeSelectorTerms": [{"matchExpressions": [term]}]});
    Ok(spec)
}
