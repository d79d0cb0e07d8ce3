//! Moves the pods of a StatefulSet between real nodes, and force-deletes bare pods. All containers keep journals.

use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use async_trait::async_trait;
use futures::future::join;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::sleep;

use super::journals::{self, Journals};
use super::objects::{self, fresh_name, is_running, object};
use crate::kubernetes::checkers::containers::{self, FORCE_DELETE, Placements, RUNNING};
use crate::kubernetes::checkers::identities::{self, JOURNAL, Journal, MOVE, WORKLOAD};
use crate::kubernetes::fields;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{self, PODS, Resource, STATEFUL_SETS};
use crate::kubernetes::workload::{Checker, Context, Needs, Workload};

const SET: &str = "identity";
const REPLICAS: usize = 4;
/// The workload moves only the first pods, so that a fault finds a running one on each node.
const MOVED: usize = 2;
/// Starting a container is expensive, so these do not follow the rate.
const MOVE_INTERVAL: Duration = Duration::from_secs(2);
const REPLACE_INTERVAL: Duration = Duration::from_secs(6);
/// A container that writes nothing for so long counts as stopped.
const SILENCE: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Containers {
    prepared: OnceLock<Prepared>,
}

struct Prepared {
    /// The directory of the journals, which all nodes share.
    dir: TempDir,
    pod_spec: Value,
}

#[async_trait]
impl Workload for Containers {
    fn name(&self) -> &'static str {
        WORKLOAD
    }

    fn description(&self) -> &'static str {
        "K10, K11: real containers move between nodes and record where they run"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![PODS]
    }

    fn needs(&self) -> Needs {
        Needs {
            cluster_scope: true,
            controllers: true,
            nodes: true,
            containers: true,
            ..Needs::default()
        }
    }

    fn checkers(&self) -> Vec<Checker> {
        vec![identities::check, containers::check]
    }

    async fn prepare(&self, context: &Context) -> Result<()> {
        objects::ensure_account(context).await?;
        let dir = tempfile::Builder::new()
            .prefix("chaos-journals-")
            .tempdir()?;
        let nodes = objects::real_nodes(context).await?;
        let pod_spec = pod_spec(&nodes, dir.path());
        let spec = json!({"spec": {
            "replicas": REPLICAS,
            "podManagementPolicy": "Parallel",
            "updateStrategy": {"type": "OnDelete"},
            "selector": {"matchLabels": {SET: "true"}},
            "template": objects::template(WORKLOAD, &pod_spec),
        }});
        let mut set = object((STATEFUL_SETS, "StatefulSet"), WORKLOAD, SET, spec);
        set["spec"]["template"]["metadata"]["labels"][SET] = "true".into();
        let create = Request::create(STATEFUL_SETS, &context.namespace, set);
        context.ensure(create).await?;
        let prepared = self.prepared.get_or_init(|| Prepared { dir, pod_spec });
        let is_running = objects::converge(|| prepared.is_settled(context)).await?;
        ensure!(is_running, "the StatefulSet's containers did not start");
        Ok(())
    }

    async fn run(&self, context: &Context) {
        if let Some(prepared) = self.prepared.get() {
            let replacing = replace_bare_pods(context, &prepared.pod_spec);
            join(move_identities(context), replacing).await;
        }
    }

    async fn quiesce(&self, context: &Context) -> Result<()> {
        let prepared = self.prepared.get().context("it was not prepared")?;
        let settled = objects::converge(|| prepared.is_settled(context)).await;
        let journals = Journals::read(prepared.dir.path())?;
        let now_ns = context.recorder.now_ns();
        let files = journals.files.iter();
        for (identity, text) in files.filter(|(name, _)| name.starts_with(SET)) {
            let (identity, stints) = (identity.clone(), journals.stints(text, now_ns));
            context.note(JOURNAL, json!(Journal { identity, stints }));
        }
        settled.map(drop)
    }
}

impl Prepared {
    /// Notes which containers run, and returns whether they are exactly those of the pods.
    async fn is_settled(&self, context: &Context) -> Result<bool> {
        let before = objects::read_all(context, PODS, WORKLOAD).await?;
        let running = self.running().await?;
        context.note(RUNNING, json!(running));
        let members = before.iter().filter(|pod| is_member(pod)).count();
        Ok(members == REPLICAS
            && before.iter().all(is_running)
            && containers::placements(before.iter()) == running
            && before == objects::read_all(context, PODS, WORKLOAD).await?)
    }

    async fn running(&self) -> Result<Placements> {
        let start = Journals::read(self.dir.path())?.uptime;
        sleep(SILENCE).await;
        Ok(Journals::read(self.dir.path())?.writers_since(start))
    }
}

fn pod_spec(nodes: &[String], journals: &Path) -> Value {
    let names = Vec::from_iter(nodes.iter().map(String::as_str));
    let evicted = |key| json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 0});
    let mut spec = journals::writer_spec("$(POD_NAME)");
    spec["schedulerName"] = "default-scheduler".into();
    spec["tolerations"] = json!([
        evicted("node.kubernetes.io/unreachable"),
        evicted("node.kubernetes.io/not-ready"),
    ]);
    spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
        json!({"nodeSelectorTerms": [node_term("In", &names)]});
    journals::mount_host_path(&mut spec, journals);
    spec
}

fn node_term(operator: &str, names: &[&str]) -> Value {
    json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": operator, "values": names}]})
}

fn is_member(pod: &Value) -> bool {
    resource::name(pod).starts_with(SET)
}

/// Deletes the StatefulSet's running pods in turn, and makes each successor prefer another node.
async fn move_identities(context: &Context) {
    let (mut client, mut dice) = (context.client(), context.dice(0));
    for ordinal in (0..MOVED).cycle() {
        if !context.sleep(MOVE_INTERVAL).await {
            return;
        }
        let (server, name) = (context.server(&mut dice), format!("{SET}-{ordinal}"));
        let get = Request::get(PODS, &context.namespace, &name);
        let pod = client.call(server, "get-pod", &get).await.body;
        if !is_running(&pod) {
            continue;
        }
        let node = fields::node_name(&pod);
        let preferred = json!([{"weight": 100, "preference": node_term("NotIn", &[node])}]);
        let mut patch = json!({});
        patch["spec"]["template"]["spec"]["affinity"]["nodeAffinity"] =
            json!({"preferredDuringSchedulingIgnoredDuringExecution": preferred});
        let avoid = Request::patch(STATEFUL_SETS, &context.namespace, SET, patch);
        client.call(server, "avoid-node", &avoid).await;
        let args = json!({"uid": resource::uid(&pod), "node": node});
        let delete = Request::delete(PODS, &context.namespace, &name).args(args);
        client.call(server, MOVE, &delete).await;
    }
}

/// Replaces a bare pod without waiting for its node, which must find the orphan by itself.
async fn replace_bare_pods(context: &Context, pod_spec: &Value) {
    let (mut client, mut dice) = (context.client(), context.dice(1));
    loop {
        let server = context.server(&mut dice);
        let list = objects::list(context, PODS, WORKLOAD);
        let pods = client.call(server, "list-pods", &list).await;
        for pod in resource::items(&pods.body) {
            if !is_member(pod) {
                let delete = objects::force_delete(pod);
                client.call(server, FORCE_DELETE, &delete).await;
            }
        }
        if pods.is_ok() {
            let name = fresh_name(context, "bare");
            let pod = object((PODS, "Pod"), WORKLOAD, &name, json!({"spec": pod_spec}));
            let create = Request::create(PODS, &context.namespace, pod);
            client.call(server, "create-bare-pod", &create).await;
        }
        if !context.sleep(REPLACE_INTERVAL).await {
            return;
        }
    }
}
