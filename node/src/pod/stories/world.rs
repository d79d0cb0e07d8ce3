//! The setting of a story: an API server, a scripted runtime, and an agent that can be restarted.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use apiserver::testing::{Server, eventually};
use apiserver_protocol::user::{MASTERS, User};
use async_trait::async_trait;
use client::transport::transport;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Container, Event, Pod};
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use node_base::config::Config;
use node_base::context::Context;
use node_base::pod_table::PodTable;
use node_network::policy::PodUpdate;
use seams::{Clock, RealClock, Seams, Tasks, lock};
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::pod::config::IMAGE_ANNOTATION;
use crate::pod::{Admission, Host, HostError, Manager, NewContainer, Services, Workers, api_pods};
use crate::probes::Prober;
use crate::runtime::scripted::ScriptedRuntime;
use crate::runtime::{cri, labels};

/// The cap of the restart back-off.
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// A machine without files. Images named `missing` cannot be pulled, and the pull of `slow` never ends.
#[derive(Default)]
pub(super) struct FakeHost {
    pub(super) prepared: Mutex<BTreeSet<String>>,
    /// The pods that hold claims. Unpreparing fails until the story removes them.
    pub(super) claims: Mutex<BTreeSet<String>>,
    /// The next preparation fails after this time.
    pub(super) prepare_timeout: Mutex<Option<Duration>>,
    pub(super) lacks_policies: Mutex<bool>,
    pub(super) resize_error: Mutex<Option<String>>,
}

fn pod_labels(pod: &Pod) -> std::collections::BTreeMap<String, String> {
    [(labels::POD_UID.into(), pod.metadata.uid.clone().unwrap())].into()
}

#[async_trait]
impl Host for FakeHost {
    async fn prepare(&self, pod: &Arc<Pod>) -> Result<(), HostError> {
        let prepare_timeout = lock(&self.prepare_timeout).take();
        if let Some(delay) = prepare_timeout {
            tokio::time::sleep(delay).await;
            let name = pod.metadata.name.clone().unwrap();
            return Err(HostError::new("PrepareTimedOut", name));
        }
        lock(&self.prepared).insert(pod.metadata.uid.clone().unwrap());
        Ok(())
    }

    fn update(&self, _: &Arc<Pod>) {}

    async fn network_ready(&self, _: &Pod) {}

    fn track_network(&self, _: &PodUpdate<'_>) {}

    async fn policies_ready(&self, _: &Pod) -> Result<(), HostError> {
        if !*lock(&self.lacks_policies) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
        Err(HostError::new("NetworkPolicyNotReady", "no policies"))
    }

    async fn withdraw_network(&self, _: &str, _: &str) {}

    async fn sandbox(
        &self,
        pod: &Pod,
        attempt: u32,
    ) -> Result<cri::RunPodSandboxRequest, HostError> {
        let config = cri::PodSandboxConfig {
            metadata: Some(cri::PodSandboxMetadata {
                uid: pod.metadata.uid.clone().unwrap(),
                attempt,
                ..Default::default()
            }),
            labels: pod_labels(pod),
            ..Default::default()
        };
        Ok(cri::RunPodSandboxRequest {
            config: Some(config),
            ..Default::default()
        })
    }

    async fn container(&self, new: NewContainer<'_>) -> Result<cri::ContainerConfig, HostError> {
        let image = new.container.image.clone().unwrap();
        match image.as_str() {
            "missing" => return Err(HostError::new("ErrImagePull", "not found")),
            "slow" => std::future::pending().await,
            _ => {}
        }
        Ok(cri::ContainerConfig {
            metadata: Some(cri::ContainerMetadata {
                name: new.container.name.clone(),
                attempt: new.attempt,
            }),
            labels: pod_labels(new.pod),
            annotations: [(IMAGE_ANNOTATION.into(), image)].into(),
            ..Default::default()
        })
    }

    fn resources(&self, _: &Pod, _: &Container) -> cri::LinuxContainerResources {
        cri::LinuxContainerResources::default()
    }

    async fn begin_resize(&self, _: &Pod, _: &[(String, String)]) -> Result<(), String> {
        lock(&self.resize_error).clone().map_or(Ok(()), Err)
    }

    async fn end_resize(&self, _: &Pod) -> Result<(), String> {
        Ok(())
    }

    fn holds_claims(&self, pod: &Pod) -> bool {
        lock(&self.claims).contains(pod.metadata.uid.as_ref().unwrap())
    }

    async fn unprepare(&self, _: &str) -> Result<(), HostError> {
        Err(HostError::new(
            "FailedUnprepareDynamicResources",
            "no driver",
        ))
    }

    async fn release(&self, uid: &str) -> Result<(), String> {
        lock(&self.prepared).remove(uid);
        Ok(())
    }

    async fn purge(&self, _: &str) -> Result<(), String> {
        Ok(())
    }

    async fn pod_uids(&self) -> Vec<String> {
        lock(&self.prepared).iter().cloned().collect()
    }

    fn has_recursive_read_only(&self, _: &Pod) -> bool {
        false
    }
}

/// The real clocks, with an offset on the wall clock.
#[derive(Default)]
pub(super) struct SteppedClock(pub(super) Mutex<SignedDuration>);

impl Clock for SteppedClock {
    fn now(&self) -> tokio::time::Instant {
        RealClock.now()
    }

    fn wall(&self) -> SystemTime {
        (client::clock::now(&RealClock) + *lock(&self.0)).into()
    }
}

pub(super) struct World {
    pub(super) clock: Arc<SteppedClock>,
    server: Server,
    admin: kube::Client,
    pub(super) runtime: Arc<ScriptedRuntime>,
    pub(super) host: Arc<FakeHost>,
    pub(super) directory: tempfile::TempDir,
    pub(super) table: PodTable,
    pub(super) manager: Option<Manager>,
    pub(super) ctx: Option<Context>,
    pub(super) workers: Workers,
    max_backoff: Duration,
    tasks: Tasks,
}

impl World {
    /// A node with two CPUs and a running agent.
    pub(super) async fn start() -> Self {
        Self::with_max_backoff(MAX_BACKOFF).await
    }

    pub(super) async fn with_max_backoff(max_backoff: Duration) -> Self {
        let server = Server::start().await;
        server.namespace("web").await;
        let node = json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": "n" },
            "status": { "allocatable": { "cpu": "2", "memory": "1Gi", "pods": "10" } },
        });
        server.create("/api/v1/nodes", &node.to_string()).await.ok();
        let admin = transport(server.service(User::new("admin", &[MASTERS])));
        let mut world = Self {
            admin: kube::Client::new(admin, "web"),
            server,
            clock: Arc::default(),
            runtime: Arc::default(),
            host: Arc::default(),
            directory: tempfile::tempdir().unwrap(),
            table: PodTable::default(),
            manager: None,
            ctx: None,
            workers: Workers::default(),
            max_backoff,
            tasks: Seams::real().tasks(),
        };
        world.restart("boot-1", true).await;
        world
    }

    pub(super) async fn stop_agent(&self) {
        self.tasks.shutdown().await;
    }

    pub(super) async fn restart(&mut self, boot_id: &str, has_api: bool) {
        self.stop_agent().await;
        let seams = Seams {
            clock: self.clock.clone(),
            ..Seams::real()
        };
        (self.tasks, self.table, self.workers) =
            (seams.tasks(), PodTable::default(), Workers::default());
        let client = if has_api {
            let node = User::new("system:node:n", &["system:nodes"]);
            kube::Client::new(transport(self.server.service(node)), "web")
        } else {
            let refuse = |_| async {
                Err::<http::Response<kube::client::Body>, _>(std::io::Error::other("no master"))
            };
            kube::Client::new(tower::service_fn(refuse), "web")
        };
        let config = Config {
            node_ips: vec!["198.51.100.1".parse().unwrap()],
            root_dir: self.directory.path().into(),
            log_dir: self.directory.path().join("log"),
            max_restart_backoff: self.max_backoff,
            ..Config::new("n")
        };
        let ctx = Context::new(config, client, &seams, &self.tasks);
        let allocatable = [("cpu", 2000), ("memory", 1 << 30), ("pods", 10)];
        let manager = Manager::new(
            Services {
                admission: Admission {
                    ctx: ctx.clone(),
                    table: self.table.clone(),
                    api_pods: api_pods(&ctx),
                    node: crate::heartbeat::own_node(&ctx),
                    allocatable: allocatable
                        .map(|(name, amount)| (name.into(), amount))
                        .into(),
                    capabilities: Arc::default(),
                    has_apparmor: false,
                    pressure: watch::channel(Default::default()).1,
                    devices: Default::default(),
                    turn: Mutex::default(),
                    resizes: Mutex::default(),
                },
                prober: Prober::new(&ctx, self.runtime.clone()),
                runtime: self.runtime.clone(),
                runtime_name: "scripted".into(),
                host: self.host.clone(),
                table: self.table.clone(),
                boot_id: boot_id.into(),
                ctx: ctx.clone(),
            },
            self.workers.clone(),
        );
        let static_pods = watch::channel(Some(Vec::new())).1;
        ctx.keep(Manager::DUTY, |evidence| {
            manager.clone().run(static_pods, evidence)
        });
        self.manager = Some(manager);
        self.ctx = Some(ctx);
    }

    pub(super) fn pods(&self) -> Api<Pod> {
        Api::default_namespaced(self.admin.clone())
    }

    /// Containers get the image `app` unless they name one.
    pub(super) async fn create(&self, name: &str, mut spec: Value) -> String {
        for list in ["initContainers", "containers"] {
            for container in spec
                .get_mut(list)
                .and_then(Value::as_array_mut)
                .into_iter()
                .flatten()
            {
                container
                    .as_object_mut()
                    .unwrap()
                    .entry("image")
                    .or_insert("app".into());
            }
        }
        spec["nodeName"] = "n".into();
        spec["automountServiceAccountToken"] = false.into();
        let pod =
            client::from_value(json!({ "metadata": { "name": name }, "spec": spec })).unwrap();
        let created = self
            .pods()
            .create(&PostParams::default(), &pod)
            .await
            .unwrap();
        created.metadata.uid.unwrap()
    }

    /// `subresource` may be empty.
    pub(super) async fn patch(&self, name: &str, subresource: &str, patch: Value) {
        let (params, patch) = (PatchParams::default(), Patch::Strategic(patch));
        match subresource {
            "" => self.pods().patch(name, &params, &patch).await.unwrap(),
            _ => self
                .pods()
                .patch_subresource(subresource, name, &params, &patch)
                .await
                .unwrap(),
        };
    }

    pub(super) async fn delete(&self, name: &str, grace: u32) {
        let params = DeleteParams::default().grace_period(grace);
        self.pods().delete(name, &params).await.unwrap();
    }

    /// Waits for a status, which is returned.
    pub(super) async fn status(
        &self,
        name: &str,
        what: &str,
        holds: impl Fn(&Value) -> bool,
    ) -> Value {
        eventually(what, || async {
            let status = json!(self.pods().get(name).await.unwrap().status);
            holds(&status).then_some(status)
        })
        .await
    }

    pub(super) async fn ready(&self, name: &str) -> Value {
        self.status(name, "readiness", |status| {
            condition(status, "Ready")["status"] == "True"
        })
        .await
    }

    pub(super) async fn phase(&self, name: &str, phase: &str) -> Value {
        self.status(name, phase, |status| status["phase"] == phase)
            .await
    }

    /// Waits until the first container runs again, for the given time.
    pub(super) async fn restarted(&self, name: &str, count: u32) -> Value {
        self.status(name, "a restart", |status| {
            first(status)["restartCount"] == count && first(status)["state"]["running"].is_object()
        })
        .await
    }

    /// Waits until the runtime's journal has an entry.
    pub(super) async fn call(&self, entry: &str) {
        eventually(entry, || async {
            self.journal().iter().any(|one| one == entry).then_some(())
        })
        .await;
    }

    pub(super) fn journal(&self) -> Vec<String> {
        self.runtime.state().journal.clone()
    }

    pub(super) fn count(&self, entry: &str) -> usize {
        self.journal().iter().filter(|one| *one == entry).count()
    }

    /// Waits for an event, and returns its message.
    pub(super) async fn event(&self, reason: &str) -> String {
        let events: Api<Event> = Api::default_namespaced(self.admin.clone());
        eventually(reason, || async {
            let all = events.list(&Default::default()).await.unwrap().items;
            all.into_iter()
                .find(|event| event.reason.as_deref() == Some(reason))?
                .message
        })
        .await
    }

    /// Waits until no pod is left in the API, the runtime, the host or the records.
    pub(super) async fn all_gone(&self) {
        eventually("the removal of all pods", || async {
            let in_api = self
                .pods()
                .list(&Default::default())
                .await
                .unwrap()
                .items
                .len();
            let records = std::fs::read_dir(self.directory.path().join("records"))
                .unwrap()
                .count();
            let state = self.runtime.state();
            let on_node =
                state.sandboxes.len() + state.containers.len() + lock(&self.host.prepared).len();
            (in_api + records + on_node + self.table.list().len() == 0).then_some(())
        })
        .await;
    }
}

pub(super) fn condition<'a>(status: &'a Value, kind: &str) -> &'a Value {
    let mut all = status["conditions"].as_array().into_iter().flatten();
    all.find(|condition| condition["type"] == kind)
        .unwrap_or(&Value::Null)
}

pub(super) fn first(status: &Value) -> &Value {
    &status["containerStatuses"][0]
}

/// A probe or hook that runs a command.
pub(super) fn exec(command: &str) -> Value {
    json!({ "exec": { "command": [command] } })
}

pub(super) fn probe(command: &str) -> Value {
    json!({ "exec": { "command": [command] }, "periodSeconds": 1, "failureThreshold": 1 })
}
