//! A web server behind a Service, and a stream of requests to its cluster IP from a node.
//!
//! Requests begin at a fixed rate, each on a new connection, and none is retried.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, stream};
use hosts::bed;
use seams::lock;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::events::{Event, Exchange, Instance, PROCESS, Required};
use super::setup::{Bed, NAMESPACE};
use crate::history::{Kind, Process};
use crate::kubernetes::checkers::identities::{JOURNAL, Journal, WORKLOAD};
use crate::kubernetes::fields;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{Resource, SERVICE_ACCOUNTS, STATEFUL_SETS};
use crate::kubernetes::workloads::journals::Journals;
use crate::kubernetes::workloads::{journals, objects};

const SERVICES: Resource = Resource::namespaced("v1", "services");
const NAME: &str = "app";
const PORT: u16 = 8080;

const INTERVAL: Duration = Duration::from_millis(50);
/// Less than the first retransmission, so that a lost SYN counts as a failure.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(900);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_MAX_BYTES: u64 = 4096;
const IN_FLIGHT_MAX: usize = 256;
/// The Service counts as stable after so many successes in a row, which take 10 s.
const STREAK: usize = 200;

/// The directory of the pods' journals.
pub(super) fn journals_dir() -> String {
    format!("{}/journals", bed::SHARED)
}

/// Adds the pods' journals to the history.
pub(super) fn record_journals(bed: &Bed) -> Result<()> {
    let journals = Journals::read(journals_dir().as_ref())?;
    for (identity, text) in &journals.files {
        let (identity, stints) = (
            identity.clone(),
            journals.stints(text, bed.recorder.now_ns()),
        );
        bed.recorder
            .note(WORKLOAD, JOURNAL, json!(Journal { identity, stints }));
    }
    Ok(())
}

pub(super) struct Service<'a> {
    bed: &'a Bed,
    address: SocketAddr,
    replicas: usize,
    /// The node that sends the requests.
    origin: Mutex<hosts::Host>,
    /// The latest responses since the last failure.
    streak: Mutex<VecDeque<Instance>>,
}

impl<'a> Service<'a> {
    /// Creates a StatefulSet with at most one pod on a node, and its Service. The first node sends the requests.
    pub(super) async fn create(bed: &'a Bed, replicas: usize) -> Result<Service<'a>> {
        std::fs::create_dir_all(journals_dir())?;
        let apply = |kind: (Resource, &str), name: &str, fields: Value| {
            let object = objects::object(kind, NAME, name, fields);
            bed.api(Request::apply(kind.0, NAMESPACE, name, "chaos", object))
        };
        apply(
            (SERVICE_ACCOUNTS, "ServiceAccount"),
            objects::ACCOUNT,
            json!({}),
        )
        .await?;
        let set = json!({"spec": {
            "replicas": replicas,
            "podManagementPolicy": "Parallel",
            "selector": {"matchLabels": fields::labels(NAME)},
            "template": objects::template(NAME, &pod_spec()),
        }});
        apply((STATEFUL_SETS, "StatefulSet"), NAME, set).await?;
        let service =
            json!({"spec": {"selector": fields::labels(NAME), "ports": [{"port": PORT}]}});
        let service = apply((SERVICES, "Service"), NAME, service).await?;
        Ok(Service {
            bed,
            address: SocketAddr::new(fields::text(&service, "/spec/clusterIP").parse()?, PORT),
            replicas,
            origin: Mutex::new(bed::namespaces("node-1")?),
            streak: Mutex::default(),
        })
    }

    pub(super) fn send_from(&self, node: &str) -> Result<()> {
        *lock(&self.origin) = bed::namespaces(node)?;
        Ok(())
    }

    /// Sends requests from the first success until `steps` has completed.
    pub(super) async fn load_during(&self, steps: impl Future<Output = Result<()>>) -> Result<()> {
        self.bed
            .until("the Service responds", async || self.fetch().await)
            .await?;
        let stop = CancellationToken::new();
        let ticks = stream::iter(0_u64..).then(|number| async move {
            sleep(INTERVAL).await;
            number
        });
        let ticks = ticks.take_until(stop.cancelled());
        let requests = ticks.for_each_concurrent(IN_FLIGHT_MAX, |number| self.request(number));
        let steps = async {
            let _stop = stop.clone().drop_guard();
            steps.await
        };
        tokio::join!(steps, requests).0
    }

    /// Begins a phase.
    pub(super) fn require(&self, name: &str, required: Required) {
        self.bed.record(&Event::Phase {
            name: name.to_owned(),
            required,
        });
    }

    /// Begins a phase in which requests may fail for a time.
    pub(super) fn require_failover(&self, name: &str, bound: Duration) {
        let bound_ms = u64::try_from(bound.as_millis()).unwrap_or(u64::MAX);
        self.require(name, Required::Failover { bound_ms });
    }

    /// Waits for a new streak of successes.
    pub(super) async fn until_stable(&self) -> Result<()> {
        self.until_streak(None).await.map(drop)
    }

    /// Waits for a new streak of successes from all pods, and returns their instances.
    pub(super) async fn until_all_serve(&self) -> Result<BTreeSet<Instance>> {
        self.until_streak(Some(self.replicas)).await
    }

    async fn until_streak(&self, pods: Option<usize>) -> Result<BTreeSet<Instance>> {
        lock(&self.streak).clear();
        let check = async || {
            let streak = lock(&self.streak).clone();
            ensure!(streak.len() == STREAK, "requests keep failing");
            let instances = BTreeSet::from_iter(streak);
            let count = instances.len();
            ensure!(
                pods.is_none_or(|pods| pods == count),
                "{count} pods respond"
            );
            Ok(instances)
        };
        self.bed.until("the Service is stable", check).await
    }

    async fn request(&self, number: u64) {
        let (recorder, process) = (
            &self.bed.recorder,
            Process::Named(format!("{PROCESS}-{number}")),
        );
        let record = |kind, value, error| {
            recorder.record(kind, &process, "request", value, None, None, error)
        };
        let began_ns = recorder.now_ns();
        record(Kind::Invoke, Value::Null, None);
        let (kind, instance, error) = match self.fetch().await {
            Ok(instance) => (Kind::Ok, Some(instance), None),
            Err(error) => (Kind::Fail, None, Some(format!("{error:#}"))),
        };
        let mut streak = lock(&self.streak);
        streak.truncate(if kind == Kind::Ok { STREAK - 1 } else { 0 });
        if let Some(instance) = &instance {
            streak.push_front(instance.clone());
        }
        record(kind, json!(Exchange { began_ns, instance }), error);
    }

    async fn fetch(&self) -> Result<Instance> {
        let origin = lock(&self.origin).clone();
        let socket =
            tokio::task::spawn_blocking(move || origin.within(TcpSocket::new_v4)).await??;
        let connected = timeout(CONNECT_TIMEOUT, socket.connect(self.address)).await;
        let mut stream = connected.context("no connection")??;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
        let (mut stream, mut response) = (stream.take(RESPONSE_MAX_BYTES), String::new());
        let read = timeout(RESPONSE_TIMEOUT, stream.read_to_string(&mut response)).await;
        read.context("no response")??;
        parse(&response).with_context(|| format!("unexpected response {response:?}"))
    }
}

fn parse(response: &str) -> Option<Instance> {
    let (head, body) = response.split_once("\r\n\r\n")?;
    let (node, id) = body.strip_suffix('\n')?.split_once(' ')?;
    let (node, id) = (node.to_owned(), id.to_owned());
    (head.split(' ').nth(1) == Some("200")).then_some(Instance { node, id })
}

fn pod_spec() -> Value {
    let mut spec = journals::writer_spec("$(POD_NAME)");
    let apart = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": fields::labels(NAME)}});
    spec["schedulerName"] = "default-scheduler".into();
    spec["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
        json!([apart]);
    journals::mount_host_path(&mut spec, journals_dir().as_ref());
    // The image has no Perl, but it runs the host's programs.
    let usr = json!({"name": "usr", "hostPath": {"path": "/usr"}});
    spec["volumes"] = json!([spec["volumes"][0], usr]);
    let container = &mut spec["containers"][0];
    let usr = json!({"name": "usr", "mountPath": "/usr", "readOnly": true});
    container["volumeMounts"] = json!([container["volumeMounts"][0], usr]);
    let writer = fields::text(container, "/command/2");
    let script = format!("perl -e \"$0\" {PORT} &\n{writer}");
    container["command"] = json!(["/bin/sh", "-c", script, include_str!("server.pl")]);
    // A pod without a request starves on a busy machine.
    container["resources"] = json!({"requests": {"cpu": "500m"}});
    container["image"] = bed::IMAGE.into();
    container["readinessProbe"] =
        json!({"tcpSocket": {"port": PORT}, "periodSeconds": 1, "timeoutSeconds": 5});
    spec
}
