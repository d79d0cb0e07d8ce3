//! The handles that all parts of the agent share.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use client::{EventType, Informers, Recorder};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use seams::{Duty, Evidence, Seams, Tasks};
use tokio::sync::watch;

use crate::config::Config;
use crate::network_health::NetworkHealth;
use crate::progress::Progress;
use crate::protected::Protected;
use crate::volumes_in_use::VolumesInUse;

// As in the kubelet.
const SYNC_LOOP_THRESHOLD: Duration = Duration::from_secs(300);
const RELIST_THRESHOLD: Duration = Duration::from_secs(180);

/// Amounts by resource name: CPU in millicores, everything else in units.
pub type Amounts = BTreeMap<String, i64>;

/// Whether the runtime can start sandboxes.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum SandboxHealth {
    /// No failure is known.
    #[default]
    Working,
    /// A pod's has failed.
    Suspect,
    /// The agent's own has failed too, with this error.
    Broken(String),
}

/// Whether new sandboxes may get addresses from the CNI configuration.
#[derive(Debug, Clone, PartialEq)]
pub enum PodRange {
    /// The configuration may be that of an earlier run.
    Unchecked,
    /// The configuration has the Node's current ranges.
    Usable,
    /// With the cause.
    Blocked(String),
}

/// Settings, API access and task ownership. Clones are cheap.
#[derive(Clone)]
pub struct Context {
    /// The node's settings.
    pub config: Arc<Config>,
    /// The node's current addresses; never empty in a running agent.
    pub addresses: watch::Sender<Vec<IpAddr>>,
    /// Set by the pod network; sandboxes wait for it.
    pub pod_range: watch::Sender<PodRange>,
    /// The paths to the masters.
    pub protected: watch::Sender<Arc<Protected>>,
    /// The IDs of the sandboxes whose addresses are from an earlier pod range.
    pub stale_sandboxes: watch::Sender<BTreeSet<String>>,
    /// Set by pod workers and by trial sandboxes.
    pub sandbox_health: watch::Sender<SandboxHealth>,
    /// Signals that the health of a device has changed, so that pods renew their status.
    pub device_health: watch::Sender<()>,
    /// Whether the machine is about to power off or reboot.
    pub is_shutting_down: watch::Sender<bool>,
    /// The loop that gives each pod a worker.
    pub sync_loop: Progress,
    /// The successful lists of the runtime's containers.
    pub relists: Progress,
    /// Acts as the node.
    pub client: kube::Client,
    /// Shared with the rest of the process.
    pub informers: Informers,
    /// Decides the condition `NetworkUnavailable`.
    pub network_health: NetworkHealth,
    /// Connects volume workers with the heartbeat.
    pub volumes_in_use: VolumesInUse,
    /// Its source is `kubelet`.
    pub recorder: Recorder,
    /// The clock, randomness and the network.
    pub seams: Seams,
    /// Owns all tasks of the agent.
    pub tasks: Tasks,
}

impl Context {
    /// Like [`Self::with_informers`], with informers of its own.
    pub fn new(config: Config, client: kube::Client, seams: &Seams, tasks: &Tasks) -> Self {
        let informers = Informers::new(client.clone(), seams, tasks);
        Self::with_informers(config, client, informers, seams, tasks)
    }

    /// Starts the event recorder on `tasks`.
    pub fn with_informers(
        config: Config,
        client: kube::Client,
        informers: Informers,
        seams: &Seams,
        tasks: &Tasks,
    ) -> Self {
        Self {
            informers,
            recorder: Recorder::start(&client, "kubelet", &config.name, seams, tasks),
            network_health: NetworkHealth::default(),
            volumes_in_use: VolumesInUse::default(),
            addresses: watch::Sender::new(config.node_ips.clone()),
            pod_range: watch::Sender::new(PodRange::Usable),
            protected: watch::Sender::default(),
            stale_sandboxes: watch::Sender::default(),
            sandbox_health: watch::Sender::default(),
            device_health: watch::Sender::default(),
            is_shutting_down: watch::Sender::default(),
            sync_loop: Progress::new(SYNC_LOOP_THRESHOLD),
            relists: Progress::new(RELIST_THRESHOLD),
            config: Arc::new(config),
            client,
            seams: seams.clone(),
            tasks: tasks.clone(),
        }
    }

    /// The wall clock.
    pub fn now(&self) -> Timestamp {
        client::clock::now(&*self.seams.clock)
    }

    /// The current value of [`Self::addresses`].
    pub fn node_ips(&self) -> Vec<IpAddr> {
        self.addresses.borrow().clone()
    }

    /// Records an event about the Node.
    pub fn node_event(&self, kind: EventType, reason: &str, message: String) {
        let node = node_reference(&self.config.name);
        self.recorder.event(&node, kind, reason, message);
    }

    /// Runs a long-lived loop until the agent stops. Its duty is overdue unless it reports to the [`Evidence`], and ends
    /// if it returns. A panic in it stops the agent, whose service manager restarts it; containers keep running.
    pub fn keep<F>(&self, duty: Duty, run: impl FnOnce(Evidence) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let stop = self.tasks.token();
        self.tasks.core(duty, |evidence| {
            let task = Box::pin(run(evidence));
            async move { _ = stop.run_until_cancelled(task).await }
        });
    }

    /// As [`Self::keep`], but without a duty: for a task that runs once and ends, or that belongs to one pod, volume or
    /// plugin.
    pub fn spawn_transient(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        // Boxed, since the wrappers around it would each copy a large future on the stack.
        let (stop, task) = (self.tasks.token(), Box::pin(task));
        self.tasks
            .spawn_critical(name, stop.run_until_cancelled_owned(task));
    }
}

/// The duty of a loop that saves `what` for the agent's next start.
pub fn saving(what: &str) -> Duty {
    Duty::new("node-state", "save the agent's state")
        .of(what)
        .remedy("check that root-dir and run-dir are writable and have free space")
}

/// The subject of events about a node. `kubectl describe` finds them by the name in place of a UID.
pub fn node_reference(name: &str) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".into()),
        kind: Some("Node".into()),
        name: Some(name.into()),
        uid: Some(name.into()),
        ..Default::default()
    }
}

/// Stores a value, and wakes the receivers only if it is new.
pub fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| {
        let is_new = *current != value;
        *current = value;
        is_new
    });
}
