//! Hands ReadWriteOnce volumes from pod to pod across real nodes. A successor is created at once, and half of the
//! deletions are forced, so only the volume protocol keeps the writers apart.

use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use async_trait::async_trait;
use futures::future::join_all;
use scripted::csi::{self, SUB_PATH, Storage};
use serde_json::{Value, json};

use super::journals::{self, Journals};
use super::objects::{self, fresh_name, is_running, object};
use crate::kubernetes::checkers::volumes::{self, OUTCOME, Outcome, RELEASE, WORKLOAD};
use crate::kubernetes::fields;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{self, CLAIMS, PERSISTENT_VOLUMES, PODS, Resource};
use crate::kubernetes::workload::{Checker, Context, Needs, Workload};

const CSI_DRIVERS: Resource = Resource::cluster("storage.k8s.io/v1", "csidrivers");

const VOLUMES: [&str; 3] = ["disk-a", "disk-b", "disk-c"];
/// The file in each volume to which all its pods append.
const WRITERS: &str = "writers";
/// Starting a container is expensive, so this does not follow the rate.
const STEP_INTERVAL: Duration = Duration::from_secs(1);
/// The chance in each step that a pod is deleted before it runs.
const EARLY_DELETE_PERCENT: usize = 10;
/// The chance that a successor is kept off its predecessor's node.
const MOVE_PERCENT: usize = 60;

#[derive(Default)]
pub(super) struct Volumes {
    nodes: OnceLock<Vec<String>>,
}

#[async_trait]
impl Workload for Volumes {
    fn name(&self) -> &'static str {
        WORKLOAD
    }

    fn description(&self) -> &'static str {
        "K15: CSI volumes move between real nodes while pods write to them"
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
        vec![volumes::check]
    }

    async fn prepare(&self, context: &Context) -> Result<()> {
        objects::ensure_account(context).await?;
        let nodes = objects::real_nodes(context).await?;
        let nodes = self.nodes.get_or_init(|| nodes);
        let mut creates = vec![Request::create(CSI_DRIVERS, "", csi::objects::driver())];
        for (volume, node) in VOLUMES.iter().zip(nodes.iter().cycle()) {
            storage(context)?.create(volume)?;
            creates.extend([
                Request::create(PERSISTENT_VOLUMES, "", csi::objects::volume(volume)),
                Request::create(CLAIMS, &context.namespace, csi::objects::claim(volume)),
                create_writer(context, volume, node),
            ]);
        }
        for create in creates {
            context.ensure(create).await?;
        }
        let has_started = || async { Ok(waiting_volumes(context).await?.is_empty()) };
        ensure!(
            objects::converge(has_started).await?,
            "the pods with volumes did not start"
        );
        Ok(())
    }

    async fn run(&self, context: &Context) {
        if let Some(nodes) = self.nodes.get() {
            join_all((0..VOLUMES.len()).map(|index| hand_over(context, index, nodes))).await;
        }
    }

    /// Waits until each volume serves a pod, then until all are released. A violation ends the waits.
    async fn quiesce(&self, context: &Context) -> Result<()> {
        let storage = storage(context)?;
        let findings = || csi::check(&storage.journal());
        let is_broken = || !findings().violations.is_empty();
        objects::converge(|| async {
            Ok(is_broken() || waiting_volumes(context).await?.is_empty())
        })
        .await?;
        let waiting = waiting_volumes(context).await?;
        let delete = Request::delete(PODS, &context.namespace, "")
            .query("labelSelector", fields::selector(WORKLOAD));
        context.ensure(delete).await?;
        objects::converge(|| async { Ok(is_broken() || findings().in_use.is_empty()) }).await?;
        let mut outcome = Outcome {
            journal: storage.journal(),
            waiting,
            ..Outcome::default()
        };
        for volume in VOLUMES {
            let dir = storage.path(volume).join(SUB_PATH);
            // Its canary is lost with it, which the checker reports.
            if !dir.try_exists()? {
                continue;
            }
            let journals = Journals::read(&dir)?;
            if let Some((_, text)) = journals.files.iter().find(|(name, _)| name == WRITERS) {
                let stints = journals.stints(text, context.recorder.now_ns());
                outcome.writers.insert(volume.into(), stints);
            }
        }
        context.note(OUTCOME, json!(outcome));
        Ok(())
    }
}

fn storage(context: &Context) -> Result<&Storage> {
    context
        .storage
        .as_ref()
        .context("the cluster has no CSI driver")
}

/// Replaces the pod of one volume again and again.
async fn hand_over(context: &Context, index: usize, nodes: &[String]) {
    let (mut client, mut dice) = (context.client(), context.dice(index as u64));
    let volume = VOLUMES[index];
    while context.sleep(STEP_INTERVAL).await {
        let (server, list) = (
            context.server(&mut dice),
            objects::list(context, PODS, WORKLOAD),
        );
        let list = client.call(server, "list-writers", &list).await;
        let pods = writers(resource::items(&list.body), volume);
        if !list.is_ok() || (is_waiting(&pods) && !dice.chance(EARLY_DELETE_PERCENT)) {
            continue;
        }
        let mut candidates = nodes.to_vec();
        for pod in pods {
            let delete = match dice.chance(50) {
                true => objects::force_delete(pod),
                false => Request::delete(PODS, &context.namespace, resource::name(pod)),
            };
            client.call(server, RELEASE, &delete).await;
            if dice.chance(MOVE_PERCENT) {
                candidates.retain(|node| node != fields::node_name(pod));
            }
        }
        if let Some(node) = dice.pick(&candidates) {
            let create = create_writer(context, volume, node);
            client.call(server, "create-writer", &create).await;
        }
    }
}

/// The pod mounts the whole volume, and writes through a `subPath`, which the agent mounts itself.
fn create_writer(context: &Context, volume: &str, node: &str) -> Request {
    let mut spec = journals::writer_spec(WRITERS);
    spec["nodeName"] = node.into();
    spec["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": volume}}]);
    spec["containers"][0]["volumeMounts"] = json!([
        {"name": "data", "mountPath": "/data"},
        {"name": "data", "mountPath": journals::MOUNT_PATH, "subPath": SUB_PATH},
    ]);
    let name = fresh_name(context, volume);
    let pod = object((PODS, "Pod"), WORKLOAD, &name, json!({"spec": spec}));
    Request::create(PODS, &context.namespace, pod)
}

/// The pods that want a volume. There may be several after a failed deletion.
fn writers<'a>(pods: &'a [Value], volume: &str) -> Vec<&'a Value> {
    let wants =
        |pod: &&Value| resource::name(pod).starts_with(volume) && !fields::is_terminating(pod);
    pods.iter().filter(wants).collect()
}

fn is_waiting(writers: &[&Value]) -> bool {
    !writers.is_empty() && !writers.iter().copied().any(is_running)
}

/// The volumes that have pods, none of which runs.
async fn waiting_volumes(context: &Context) -> Result<Vec<String>> {
    let pods = objects::read_all(context, PODS, WORKLOAD).await?;
    let waiting = VOLUMES
        .into_iter()
        .filter(|volume| is_waiting(&writers(&pods, volume)));
    Ok(waiting.map(String::from).collect())
}
