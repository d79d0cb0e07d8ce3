//! The loop that brings the stream's state and the node's pods to the kernel, and restores the rules
//! after another program has changed them. The table is replaced only from complete data.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use client::{EventType, Informer};
use network_policy::{Batch, Message, Mode};
use node_base::config::PodNetwork;
use node_base::context::{Context, publish};
use node_base::metrics::{POLICY_SYNC_FAILURES, POLICY_SYNCS, Timer};
use node_base::network_health::Part;
use node_base::pod_table::PodTable;
use seams::{Duty, Evidence};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::applied::{Applied, Knowledge};
use super::kernel::{self, Kernel, LocalPod, Network};
use super::saved::{self, Files, Journal, Nodes, Snapshot};
use super::stream::{Event, Support};
use super::{Obstacle, Policies, QUEUE_LENGTH};
use crate::network::views::{NodeView, parsed};
use crate::network::watches::ClusterWatches;
use crate::network::{self, assigned_addresses};

/// The wait for the rest of the agent, which needs the runtime. A second agent on the machine fails
/// within it, before it has touched the journal.
const RUNTIME_TIMEOUT: Duration = Duration::from_secs(2);
/// The wait for pods that have an address and no readable record. A leaked address never gets a pod.
const ADOPTION_TIMEOUT: Duration = Duration::from_secs(5);
/// A check of open connections reads the whole conntrack table.
const FLOW_CHECK_INTERVAL: Duration = Duration::from_millis(250);
const STREAM: Duty = Duty::new("network-policy-stream", "receive the NetworkPolicies").quiet();

struct Reconciler {
    ctx: Context,
    shared: Policies,
    inputs: Snapshot,
    /// Published after each sync.
    applied: Applied,
    /// The kernel may differ from `inputs`.
    is_dirty: bool,
    kernel: Kernel,
    /// The names of the pods' links, by sandbox ID.
    links: BTreeMap<String, String>,
    journal: Journal,
    checkpoint: watch::Sender<Option<Arc<Snapshot>>>,
    is_checkpoint_due: bool,
    evidence: Evidence,
    stream_evidence: Evidence,
}

pub(super) async fn run(
    shared: Policies,
    table: PodTable,
    events: mpsc::Receiver<Event>,
    evidence: Evidence,
) {
    let ctx = shared.ctx.clone();
    let (checkpoint, checkpoints) = watch::channel(None);
    let mut reconciler = Reconciler {
        ctx: ctx.clone(),
        shared,
        inputs: Snapshot::default(),
        applied: Applied::default(),
        is_dirty: true,
        kernel: Kernel::new(ctx.tasks.clone()),
        links: BTreeMap::new(),
        journal: Journal::new(Files::new(&ctx.config)),
        checkpoint,
        is_checkpoint_due: false,
        evidence,
        stream_evidence: ctx.tasks.declare(STREAM),
    };
    _ = timeout(RUNTIME_TIMEOUT, table.adopted()).await;
    reconciler.recover(&table).await;
    tokio::join!(
        reconciler.run(events),
        saved::write_checkpoints(&ctx, checkpoints)
    );
}

impl Reconciler {
    async fn recover(&mut self, table: &PodTable) {
        let (tasks, config) = (&self.ctx.tasks, self.ctx.config.clone());
        let has_table = kernel::exists(tasks).await.unwrap_or(true);
        let files = Files::new(&config);
        self.applied.has_rules = has_table;
        self.applied.knowledge = match tasks.blocking(move || files.load(has_table)).await {
            Ok(Some(saved)) => {
                self.inputs = saved;
                Knowledge::Known(self.inputs.state.mode)
            }
            Ok(None) => Knowledge::Absent,
            Err(error) => {
                tracing::warn!(%error, "cannot read the saved NetworkPolicies; keeping the rules until a master responds");
                Knowledge::Lost
            }
        };
        // A table that lacks a running pod would cut it off.
        if has_table && let Ok(assigned) = tasks.blocking(move || assigned_addresses(&config)).await
        {
            let mut pods = self.shared.pods.subscribe();
            let complete = pods.wait_for(|pods| assigned.iter().all(|it| pods.has_address(it)));
            let overdue = async {
                table.adopted().await;
                sleep(ADOPTION_TIMEOUT).await;
            };
            tokio::select! {
                () = async { _ = complete.await } => {}
                () = overdue => {}
            }
        }
    }

    async fn run(mut self, mut events: mpsc::Receiver<Event>) {
        let (nodes, nodes_changed) = (self.ctx.informers.nodes(), Arc::new(Notify::new()));
        let wake = nodes_changed.clone();
        let _subscription = nodes.on_change(move |old, new| {
            if old.map(|node| &node.network) != new.map(|node| &node.network) {
                wake.notify_one();
            }
        });
        let (mut pods, mut has_nodes) = (self.shared.pods.subscribe(), false);
        let (mut backoff, mut retry_at, mut flows_at) = (network::backoff(), None, Instant::now());
        let mut received = Vec::new();
        let mut paths = self.ctx.protected.subscribe();
        loop {
            // After a failure each attempt loads the whole table, so changes wait for the backoff.
            // A new mode does not, since it opens or closes the gate.
            let is_mode_new = self.shared.applied.borrow().knowledge != self.applied.knowledge;
            if self.applied.kernel_error.is_none() || retry_at.is_none() || is_mode_new {
                self.evidence.begin();
                self.sync().await;
            }
            let has_failed = self.applied.kernel_error.is_some();
            if !has_failed {
                self.evidence.succeeded();
            }
            if has_failed
                || self
                    .applied
                    .omitted
                    .values()
                    .any(|it| *it == Obstacle::NoLink)
            {
                retry_at.get_or_insert_with(|| Instant::now() + backoff.next(&*self.ctx.seams.rng));
            } else {
                backoff.reset();
                retry_at = None;
            }
            let is_loaded = self.needs_rules() && !self.is_dirty && !has_failed;
            let flows_due = self.kernel.next_flow_check(flows_at).filter(|_| is_loaded);
            tokio::select! {
                count = events.recv_many(&mut received, QUEUE_LENGTH) => match count {
                    0 => return,
                    _ => received.drain(..).for_each(|event| self.receive(event)),
                },
                _ = pods.changed() => {}
                Ok(()) = paths.changed() => self.is_dirty = true,
                () = nodes.synced(), if !has_nodes => {
                    has_nodes = true;
                    self.read_nodes(&nodes);
                }
                () = nodes_changed.notified(), if has_nodes => self.read_nodes(&nodes),
                () = self.kernel.damaged(), if is_loaded => self.is_dirty = true,
                () = sleep_until(retry_at.unwrap_or(flows_at)), if retry_at.is_some() => {
                    (retry_at, self.is_dirty) = (None, true);
                }
                () = sleep_until(flows_due.unwrap_or(flows_at)), if flows_due.is_some() => {
                    flows_at = self.check_flows().await;
                }
            }
        }
    }

    fn receive(&mut self, event: Event) {
        match event {
            Event::Batch(_, stream) if stream.is_cancelled() => {}
            Event::Batch(batch, stream) => {
                if let Err(error) = self.receive_batch(batch) {
                    tracing::info!(%error, "rejected a NetworkPolicy stream");
                    self.journal.invalidate();
                    stream.cancel();
                }
            }
            Event::Closed(cause, support) => {
                if self.applied.knowledge == Knowledge::Absent && support == Support::Unlikely {
                    tracing::warn!(
                        "no API server serves NetworkPolicies to nodes; they are not enforced"
                    );
                    self.applied.knowledge = Knowledge::Unsupported;
                    self.inputs.state = Default::default();
                    self.invalidate();
                }
                if self.applied.knowledge == Knowledge::Unsupported {
                    self.stream_evidence.succeeded();
                } else {
                    self.stream_evidence.failed(&cause);
                }
                (self.applied.is_connected, self.applied.stream_error) = (false, Some(cause));
            }
        }
    }

    fn receive_batch(&mut self, batch: Batch) -> Result<(), network_policy::StreamError> {
        self.journal.push(&batch);
        self.is_dirty |= !batch.messages.is_empty();
        self.is_checkpoint_due |= batch
            .messages
            .iter()
            .any(|it| !matches!(it, Message::Members { .. }));
        self.kernel.note(&self.inputs.state.apply(batch)?);
        self.applied.knowledge = Knowledge::Known(self.inputs.state.mode);
        (self.applied.is_connected, self.applied.stream_error) = (true, None);
        self.stream_evidence.succeeded();
        Ok(())
    }

    fn read_nodes(&mut self, informer: &Informer<NodeView>) {
        let pod_ranges = match (informer.get("", &self.ctx.config.name), &self.inputs.nodes) {
            (Some(own), _) if !own.network.pod_cidrs.is_empty() => own
                .network
                .pod_cidrs
                .iter()
                .map(ToString::to_string)
                .collect(),
            // Pods outlive a deleted Node.
            (_, Some(known)) => known.pod_ranges.clone(),
            (_, None) => Vec::new(),
        };
        let all = informer.list();
        let addresses = all
            .iter()
            .flat_map(|node| {
                node.network
                    .addresses
                    .iter()
                    .chain(&node.network.private_addresses)
            })
            .copied()
            .collect();
        let nodes = Some(Nodes {
            pod_ranges,
            addresses,
        });
        if nodes != self.inputs.nodes {
            self.inputs.nodes = nodes;
            self.invalidate();
        }
    }

    /// Records a change of the inputs that is no batch.
    fn invalidate(&mut self) {
        (self.is_dirty, self.is_checkpoint_due) = (true, true);
        self.journal.invalidate();
    }

    fn needs_rules(&self) -> bool {
        matches!(
            self.applied.knowledge,
            Knowledge::Known(Mode::Enforce | Mode::Audit)
        ) && !self.inputs.state.empty
    }

    /// Saves the inputs, applies them, and publishes the result.
    async fn sync(&mut self) {
        let is_known = match self.applied.knowledge {
            Knowledge::Known(_) if self.needs_rules() && self.inputs.nodes.is_none() => return,
            Knowledge::Known(_) => true,
            Knowledge::Unsupported => false,
            Knowledge::Loading | Knowledge::Absent | Knowledge::Lost => return self.publish(),
        };
        if let Err(error) = self
            .journal
            .flush(&self.ctx.tasks, is_known.then_some(&self.inputs))
            .await
        {
            tracing::warn!(%error, "cannot save the NetworkPolicies; a restart of the agent will need a master");
        }
        let result = self.apply().await;
        self.record(result.err());
        self.publish();
        if std::mem::take(&mut self.is_checkpoint_due) {
            match is_known {
                true => publish(
                    &self.checkpoint,
                    Some(Arc::new(self.inputs.to_checkpoint())),
                ),
                false => drop(self.checkpoint.send_replace(None)),
            }
        }
    }

    async fn apply(&mut self) -> io::Result<()> {
        let generation = self.shared.pods.borrow().generation();
        if !self.needs_rules() {
            self.unload().await?;
        } else if self.is_dirty || generation != self.applied.generation {
            self.load().await?;
        }
        self.is_dirty = false;
        self.applied.generation = generation;
        self.applied.revision = self.inputs.state.revision;
        Ok(())
    }

    async fn unload(&mut self) -> io::Result<()> {
        if self.applied.has_rules {
            self.kernel = Kernel::new(self.ctx.tasks.clone());
            kernel::remove(&self.ctx.tasks).await?;
            self.applied.has_rules = false;
            self.applied.omitted.clear();
            self.applied.isolated_namespaces.clear();
        }
        Ok(())
    }

    async fn load(&mut self) -> io::Result<()> {
        let _timer = Timer::start(&POLICY_SYNCS, &[]);
        self.applied.has_rules = true;
        self.applied.isolated_namespaces.clear();
        let pods = self.local_pods().await?;
        let (config, state) = (&self.ctx.config, &self.inputs.state);
        let nodes = self.inputs.nodes.clone().unwrap_or_default();
        // The unassigned addresses of these ranges are denied. No new pod gets one from a range that covers a master.
        let mut pod_ranges = parsed(&nodes.pod_ranges);
        pod_ranges.retain(|range| !self.ctx.protected.borrow().is_covered_by(range));
        let network = Network {
            pod_ranges,
            nodes: nodes.addresses,
            has_vxlan: matches!(config.pod_network, PodNetwork::Vxlan),
        };
        let reported = self.kernel.rejected();
        self.kernel
            .apply(state, &pods, &network, state.mode == Mode::Audit)
            .await?;
        let isolated = &mut self.applied.isolated_namespaces;
        for policy in state.namespaces.values().flat_map(|all| all.values()) {
            if let Some(error) = &policy.error {
                isolated.insert(
                    policy.namespace.clone(),
                    format!("policy {}: {error}", policy.name),
                );
            }
        }
        for (namespace, cause) in self.kernel.rejected() {
            if !reported.contains_key(&namespace) {
                tracing::warn!(%namespace, %cause, "cannot load a namespace's NetworkPolicies");
                let message = format!("Namespace {namespace} is isolated: {cause}");
                self.ctx
                    .node_event(EventType::Warning, "NetworkPolicyRejected", message);
            }
            isolated.insert(namespace, cause);
        }
        Ok(())
    }

    /// The pods whose policies and links are known. The others are recorded as omitted.
    async fn local_pods(&mut self) -> io::Result<Vec<LocalPod>> {
        let endpoints = self.shared.pods.borrow().endpoints();
        self.links.retain(|id, _| endpoints.contains_key(id));
        self.applied.omitted.clear();
        let mut pods = Vec::new();
        for (id, pod) in endpoints {
            for address in &pod.addresses {
                if !self.links.contains_key(&id)
                    && let Some(link) = kernel::link_of(*address).await?
                {
                    self.links.insert(id.clone(), link);
                }
            }
            let Some(link) = self.links.get(&id).cloned() else {
                self.applied.omitted.insert(id, Obstacle::NoLink);
                continue;
            };
            if self.inputs.state.policies(&pod.namespace).is_some() {
                pods.push(LocalPod { pod, link });
            } else {
                let cause = "the node has not received its policies";
                self.applied
                    .isolated_namespaces
                    .insert(pod.namespace, cause.into());
                self.applied.omitted.insert(id, Obstacle::NoPolicies);
            }
        }
        Ok(pods)
    }

    fn record(&mut self, error: Option<io::Error>) {
        let error = error.map(|error| error.to_string());
        if let Some(cause) = &error {
            POLICY_SYNC_FAILURES.of(&[]).inc();
            self.evidence.failed(cause);
            if error != self.applied.kernel_error {
                let message = format!("Cannot load the NetworkPolicy rules: {cause}");
                self.ctx
                    .node_event(EventType::Warning, "NetworkPolicyFailed", message);
            }
        }
        // Only enforcement holds new pods back, which should then go to other nodes.
        let blocking = error
            .as_ref()
            .filter(|_| self.applied.knowledge == Knowledge::Known(Mode::Enforce));
        self.ctx.network_health.report(
            Part::Policy,
            "load its rules",
            &blocking.map_or(Ok(()), Err),
        );
        self.applied.kernel_error = error;
    }

    fn publish(&self) {
        self.shared.audited.send_replace(self.kernel.audited());
        publish(&self.shared.applied, self.applied.clone());
        publish(&self.shared.status, self.applied.status());
    }

    /// Ends the connections that the rules no longer allow. Returns the earliest time of the next check.
    async fn check_flows(&mut self) -> Instant {
        let started = Instant::now();
        // The rule that allows them may be waiting at the masters.
        if !self.applied.is_connected {
            self.kernel.postpone_resets(started);
        }
        let delay = match self.kernel.recheck_flows(started).await {
            // At most a fifth of the time, however large the table is.
            Ok(()) => FLOW_CHECK_INTERVAL.max(started.elapsed() * 4),
            Err(error) => {
                tracing::warn!(%error, "cannot check open connections against the NetworkPolicies");
                network::CHECK_INTERVAL
            }
        };
        Instant::now() + delay
    }
}
