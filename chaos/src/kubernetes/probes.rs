//! The liveness probes of a whole cluster. They are independent of the workloads, whose clients may all be waiting
//! for an impaired server.

use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::{join_all, join3, select_ok};
use serde_json::{Value, json};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::checkers::leadership::{CONTROLLERS, SCHEDULER, SYSTEM};
use super::evidence::Setup;
use super::fields::{self, array, number, text};
use super::request::Request;
use super::resource::{
    self, CONFIG_MAPS, LEASES, NAMESPACES, NODES, PODS, REPLICA_SETS, SERVICE_ACCOUNTS,
};
use super::servers::{BACKOFF, Servers};
use super::workload::RETRY_TIMEOUT;
use super::workloads::objects::{self, ACCOUNT, object};
use crate::history::Recorder;
use crate::liveness::{Monitor, Requirements, Role, Service, payload};

/// The name and the label of the probes' objects.
const NAME: &str = "liveness";
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The probes of one run.
pub struct Probes {
    /// Takes the samples of the store's leader, which the API does not show.
    pub monitor: Monitor,
    servers: Servers,
    namespace: String,
    pod_spec: Value,
}

impl Probes {
    /// Creates the probes' objects and records the requirements. [`Probes::run`] must follow at once.
    ///
    /// # Errors
    ///
    /// If an object cannot be created.
    pub async fn prepare(
        mut requirements: Requirements,
        setup: &Setup,
        servers: &Servers,
        recorder: &Recorder,
    ) -> Result<Probes> {
        let namespace = match setup.is_foreign {
            true => setup.namespace.clone(),
            false => format!("{}-{NAME}", setup.namespace),
        };
        let mut wanted = Vec::new();
        if !setup.is_foreign {
            wanted.push(((NAMESPACES, "Namespace"), namespace.clone(), json!({})));
        }
        let own_map = |server| ((CONFIG_MAPS, "ConfigMap"), map_name(server), json!({}));
        wanted.extend((0..servers.count()).map(own_map));
        if requirements.services.contains(&Service::Reconcile) {
            wanted.push(((REPLICA_SETS, "ReplicaSet"), NAME.into(), replica_set()));
        }
        let mut pod_spec = Value::Null;
        if requirements.services.contains(&Service::Schedule) {
            wanted.push((
                (SERVICE_ACCOUNTS, "ServiceAccount"),
                ACCOUNT.into(),
                json!({}),
            ));
            let nodes = servers
                .retry(&Request::list(NODES, ""), RETRY_TIMEOUT)
                .await;
            pod_spec = schedulable_pod_spec(resource::items(&nodes.into_result()?));
        }
        for (kind, name, fields) in wanted {
            let create = Request::create(kind.0, &namespace, object(kind, NAME, &name, fields));
            let reply = servers.retry(&create, RETRY_TIMEOUT).await;
            if !reply.is(409) {
                let created = reply.into_result();
                created.with_context(|| format!("cannot create the {} {name}", kind.1))?;
            }
        }
        // That workload deposes the holders of the Leases on purpose.
        if setup.workloads.iter().any(|name| name == "leadership") {
            requirements.roles.retain(|role| *role == Role::Store);
        }
        Ok(Probes {
            monitor: Monitor::start(requirements, recorder),
            servers: servers.clone(),
            namespace,
            pod_spec,
        })
    }

    /// Probes until `stop`, and then until everything serves or is overdue.
    pub async fn run(&self, stop: &CancellationToken) {
        let requirements = self.monitor.requirements();
        let mut probes = Vec::new();
        for &service in &requirements.services {
            let is_per_server = service.is_per_server();
            for server in 0..if is_per_server {
                self.servers.count()
            } else {
                1
            } {
                let name = requirements.servers.get(server).filter(|_| is_per_server);
                let attempt = move || self.attempt(service, server);
                probes.push(self.monitor.probe(service, name.cloned(), stop, attempt));
            }
        }
        let samples = async {
            loop {
                self.sample().await;
                sleep(SAMPLE_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            _ = join_all(probes) => self.sample().await,
            () = samples => {}
        }
    }

    async fn attempt(&self, service: Service, server: usize) -> Result<()> {
        let (namespace, name) = (&self.namespace, &map_name(server));
        let request = match service {
            Service::Schedule => return self.schedule().await,
            Service::Reconcile => return self.reconcile().await,
            Service::Read => Request::get(CONFIG_MAPS, namespace, name),
            Service::Write => {
                let patch = json!({"data": {"probe": payload(self.servers.unique())}});
                Request::patch(CONFIG_MAPS, namespace, name, patch)
            }
        };
        self.send(server, request).await.map(drop)
    }

    async fn schedule(&self) -> Result<()> {
        let (server, namespace) = (self.fastest_server().await?, &self.namespace);
        let name = format!("{NAME}-{}", self.servers.unique());
        let pod = object((PODS, "Pod"), NAME, &name, json!({"spec": self.pod_spec}));
        self.send(server, Request::create(PODS, namespace, pod))
            .await?;
        let is_bound = |pod: &Value| !fields::node_name(pod).is_empty();
        self.poll(server, Request::get(PODS, namespace, &name), is_bound)
            .await?;
        // With the pods of failed attempts.
        let delete = Request::delete(PODS, namespace, "")
            .query("labelSelector", fields::selector(NAME))
            .query("gracePeriodSeconds", 0);
        self.send(server, delete).await.map(drop)
    }

    async fn reconcile(&self) -> Result<()> {
        let (server, namespace) = (self.fastest_server().await?, &self.namespace);
        let patch = json!({"spec": {"minReadySeconds": self.servers.unique()}});
        let patch = Request::patch(REPLICA_SETS, namespace, NAME, patch);
        let generation = number(&self.send(server, patch).await?, "/metadata/generation");
        let is_observed = |set: &Value| number(set, "/status/observedGeneration") >= generation;
        self.poll(
            server,
            Request::get(REPLICA_SETS, namespace, NAME),
            is_observed,
        )
        .await
    }

    /// Records the holders of the Leases and the nodes' conditions. The checker notices if no sample succeeds.
    async fn sample(&self) {
        let requirements = self.monitor.requirements();
        let holder = async |role, lease| {
            if requirements.roles.contains(&role)
                && let Ok((_, lease)) = self.race(Request::get(LEASES, SYSTEM, lease)).await
                && let Some((name, _)) = fields::holder(&lease).rsplit_once('_')
            {
                self.monitor.leader(role, name.to_owned(), 0);
            }
        };
        let nodes = async {
            if !requirements.nodes.is_empty()
                && let Ok((_, nodes)) = self.race(Request::list(NODES, "")).await
            {
                resource::items(&nodes)
                    .iter()
                    .for_each(|node| self.record_node(node));
            }
        };
        let controllers = holder(Role::Controllers, CONTROLLERS);
        join3(controllers, holder(Role::Scheduler, SCHEDULER), nodes).await;
    }

    fn record_node(&self, node: &Value) {
        let mut conditions = array(node, "/status/conditions").iter();
        if let Some(ready) = conditions.find(|condition| condition["type"] == "Ready") {
            let (name, since) = (resource::name(node), text(ready, "/lastTransitionTime"));
            self.monitor
                .node(name.into(), ready["status"] == "True", since.into());
        }
    }

    async fn fastest_server(&self) -> Result<usize> {
        let read = Request::get(NAMESPACES, "", &self.namespace);
        Ok(self.race(read).await?.0)
    }

    /// Sends a read to all servers. Returns the first that succeeds, with its response.
    async fn race(&self, read: Request) -> Result<(usize, Value)> {
        let replies = (0..self.servers.count()).map(|server| {
            let reply = self.send(server, read.clone());
            Box::pin(async move { anyhow::Ok((server, reply.await?)) })
        });
        Ok(select_ok(replies).await?.0)
    }

    /// The monitor sets the deadline.
    async fn poll(
        &self,
        server: usize,
        read: Request,
        holds: impl Fn(&Value) -> bool,
    ) -> Result<()> {
        let mut backoff = BACKOFF;
        loop {
            sleep(backoff.next_exact()).await;
            if holds(&self.send(server, read.clone()).await?) {
                return Ok(());
            }
        }
    }

    async fn send(&self, server: usize, request: Request) -> Result<Value> {
        let request = request.timeout(self.monitor.requirements().bound * 2);
        self.servers.send(server, &request).await.into_result()
    }
}

fn map_name(server: usize) -> String {
    format!("{NAME}-{server}")
}

/// It has no pods, and its selector does not match those of the scheduler's probe.
fn replica_set() -> Value {
    let label = format!("{NAME}-replicas");
    json!({"spec": {
        "replicas": 0,
        "selector": {"matchLabels": fields::labels(&label)},
        "template": objects::template(&label, &objects::inert_pod_spec()),
    }})
}

/// A pod for any hollow node, also for one that a fault has tainted.
fn schedulable_pod_spec(nodes: &[Value]) -> Value {
    let runtime = "/status/nodeInfo/containerRuntimeVersion";
    let real = nodes
        .iter()
        .filter(|node| !text(node, runtime).starts_with("hollow"));
    let names = Vec::from_iter(real.map(resource::name));
    let mut spec = objects::inert_pod_spec();
    spec["schedulerName"] = "default-scheduler".into();
    spec["tolerations"] = json!([{"operator": "Exists"}]);
    if !names.is_empty() {
        let term = json!({"key": "kubernetes.io/hostname", "operator": "NotIn", "values": names});
        spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
            json!({"nodeSelectorTerms": [{"matchExpressions": [term]}]});
    }
    spec
}
