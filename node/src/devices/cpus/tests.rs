//! The CPU manager against a runtime in memory.

use std::fs;

use apiserver::testing::eventually;
use node_base::config::Config;
use node_base::pod_table::PodEntry;
use tempfile::TempDir;

use super::*;
use crate::resources::cpus::tests::{guaranteed, policy};
use crate::resources::fixture::offline_context;
use crate::runtime::scripted::ScriptedRuntime;
use crate::runtime::{cri, labels};

const FORMAT_1: &str = r#"{"version":"v1","isPinned":true,"pods":{"db":{"db":[5,21]}}}"#;

struct Node {
    ctx: Context,
    runtime: Arc<ScriptedRuntime>,
    table: PodTable,
    _root: TempDir,
}

impl Node {
    fn new() -> Self {
        let (root, mut config) = (tempfile::tempdir().unwrap(), Config::new("n"));
        config.root_dir = root.path().into();
        fs::create_dir(config.checkpoints_dir()).unwrap();
        Self {
            ctx: offline_context(config),
            runtime: Arc::default(),
            table: PodTable::default(),
            _root: root,
        }
    }

    async fn restart_with(
        &mut self,
        policy: Option<Policy>,
    ) -> Result<Option<Arc<dyn Provider>>, StartError> {
        self.ctx.tasks.shutdown().await;
        self.ctx = offline_context(Config::clone(&self.ctx.config));
        start(
            &self.ctx,
            policy.map(Arc::new),
            self.runtime.clone(),
            &self.table,
        )
        .await
    }

    async fn restart(&mut self, reserved: &str) -> Arc<dyn Provider> {
        self.restart_with(Some(policy(reserved, "")))
            .await
            .unwrap()
            .unwrap()
    }

    fn checkpoint(&self) -> std::path::PathBuf {
        self.ctx.config.checkpoints_dir().join("cpus.json")
    }

    /// Adds a running container whose ID, name and pod UID are `name`.
    fn add_container(&self, name: &str, cpuset: &str) {
        let linux = cri::LinuxContainerResources {
            cpuset_cpus: cpuset.into(),
            ..Default::default()
        };
        let status = cri::ContainerStatus {
            id: name.into(),
            metadata: Some(cri::ContainerMetadata {
                name: name.into(),
                attempt: 0,
            }),
            state: cri::ContainerState::ContainerRunning.into(),
            labels: [(labels::POD_UID.into(), name.into())].into(),
            resources: Some(cri::ContainerResources { linux: Some(linux) }),
            ..Default::default()
        };
        self.runtime
            .state()
            .containers
            .insert(name.into(), (String::new(), status));
    }

    fn publish(&self, pod: Pod, is_active: bool) {
        self.table.publish(PodEntry {
            pod: Arc::new(pod),
            is_active,
            ..Default::default()
        });
    }

    fn cpuset(&self, name: &str) -> String {
        let resources = self.runtime.state().containers[name].1.resources.clone();
        resources.unwrap().linux.unwrap().cpuset_cpus
    }

    async fn wait_for(&self, name: &str, want: &str) {
        eventually(want, || async { (self.cpuset(name) == want).then_some(()) }).await;
    }
}

async fn cpuset(cpus: &Arc<dyn Provider>, name: &str, count: &str) -> Result<String, Failure> {
    let (pod, mut edits) = (guaranteed(name, count), Edits::default());
    cpus.edit(&pod, &pod.pod_spec().containers[0], &mut edits)
        .await?;
    Ok(edits.cpuset)
}

#[tokio::test]
async fn cpus_are_vacated_before_a_start_and_held_until_the_release() {
    let mut node = Node::new();
    node.add_container("web", "");
    let cpus = node.restart("0").await;
    assert_eq!(cpuset(&cpus, "db", "31").await.unwrap(), "1-31");
    assert_eq!(node.cpuset("web"), "0");
    assert_eq!(cpuset(&cpus, "small", "100m").await.unwrap(), "0");
    node.add_container("late", "0-31");
    node.wait_for("late", "0").await;

    let busy = cpuset(&cpus, "next", "1").await.unwrap_err();
    assert!(busy.message.starts_with("too few CPUs"), "{busy}");
    cpus.release("db").await.unwrap();
    assert_eq!(cpuset(&cpus, "next", "1").await.unwrap(), "16");
    assert_eq!(node.cpuset("web"), "0-15,17-31");
    node.publish(guaranteed("next", "1"), false);
    node.wait_for("web", "0-31").await;
}

#[tokio::test]
async fn a_restart_keeps_the_stored_cpus_and_updates_no_container() {
    let mut node = Node::new();
    fs::write(node.checkpoint(), FORMAT_1).unwrap();
    node.add_container("db", "5,21");
    node.add_container("web", "0-4,6-20,22-31");
    let cpus = node.restart("0").await;
    assert_eq!(cpuset(&cpus, "db", "2").await.unwrap(), "5,21");
    assert!(node.runtime.state().journal.is_empty());
    let (pod, mut reported) = (guaranteed("db", "2"), ContainerResources::default());
    cpus.assigned(&pod, &pod.pod_spec().containers[0], &mut reported)
        .await
        .unwrap();
    assert_eq!(reported.cpu_ids, [5, 21]);

    cpuset(&cpus, "next", "1").await.unwrap();
    assert_eq!(node.restart("0").await.pod_uids().await, ["db", "next"]);
}

#[tokio::test]
async fn changed_settings_move_running_containers() {
    let mut node = Node::new();
    node.add_container("db", "");
    node.publish(guaranteed("db", "2"), true);
    node.restart("0").await;
    node.wait_for("db", "1,17").await;
    node.restart("0-1").await;
    node.wait_for("db", "2,18").await;
    assert!(node.restart_with(None).await.unwrap().is_none());
    node.wait_for("db", &online_cpus().unwrap().to_string())
        .await;
}

#[tokio::test]
async fn an_unreadable_checkpoint_is_replaced_under_either_policy() {
    let mut node = Node::new();
    node.add_container("db", "5,21");
    node.add_container("web", "0-4,6-20,22-31");
    node.publish(guaranteed("db", "2"), true);
    fs::write(node.checkpoint(), FORMAT_1.replace("v1", "v2")).unwrap();
    node.restart("0").await;
    node.wait_for("db", "1,17").await;
    node.wait_for("web", "0,2-16,18-31").await;
    let stored = fs::read_to_string(node.checkpoint()).unwrap();
    assert_eq!(stored, FORMAT_1.replace("5,21", "1,17"));

    fs::write(node.checkpoint(), "{").unwrap();
    node.restart_with(None).await.unwrap();
    node.wait_for("web", &online_cpus().unwrap().to_string())
        .await;
}

#[tokio::test]
async fn an_unwritable_checkpoint_blocks_no_pod() {
    let mut node = Node::new();
    fs::create_dir(node.checkpoint().with_extension("json.tmp")).unwrap();
    let cpus = node.restart("0").await;
    assert_eq!(cpuset(&cpus, "db", "2").await.unwrap(), "1,17");
    assert!(!node.checkpoint().exists());
}

#[tokio::test]
async fn guaranteed_pods_keep_their_cpu_requests() {
    let mut node = Node::new();
    node.publish(guaranteed("db", "500m"), true);
    let cpus = node.restart("0").await;
    assert_eq!(cpus.admit_resize(&guaranteed("db", "0.5")), Ok(()));
    assert_eq!(
        cpus.admit_resize(&guaranteed("db", "1"))
            .unwrap_err()
            .reason,
        "Infeasible"
    );
}
