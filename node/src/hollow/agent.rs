//! What drives hollow nodes: shared watches wake keys, workers observe, plan and write.
//!
//! Pods, Nodes and Leases each have a queue and writers of their own, so a renewal waits for no other work. Nodes start
//! at random times within one interval, and stay spread by jitter.

mod nodes;
mod pods;

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use api::minor::Minor;
use client::{
    Informer, Informers, Key, Packed, Queue, Selection, ServedMinor, Subscription, clock,
};
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use node_base::spec::statuses;
use seams::{Backoff, Duty, Evidence, Seams, Tasks, lock};
use tokio::time::{Instant, timeout};

use super::addresses::{Pool, nth, subnet};
use super::node::{Identity, Node, architecture};
use super::voice::Voices;
use super::{Config, Failure, POD_BITS};
use crate::pod::hollow::Saved;

/// For one request.
const DEADLINE: Duration = Duration::from_secs(15);

/// The first pause after a failed write, and the longest.
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// Of all writers, one in so many is for nodes, but never fewer than two.
const NODE_SHARE: usize = 4;

/// Renewals in flight. Real nodes do not wait for each other; this lets 20 000 renew on time at a latency of 500 ms.
const RENEWALS_MAX: usize = 1024;
/// The wait in a queue at which the writers count as overloaded.
const WAIT_MAX: Duration = Duration::from_secs(60);
const DUTY: Duty = Duty::new("hollow-nodes", "keep up with the hollow nodes").optional();

/// The hollow nodes of a process.
pub struct Agent {
    shared: Arc<Shared>,
}

struct Shared {
    config: Config,
    voices: Voices,
    seams: Seams,
    nodes: Vec<Hollow>,
    by_name: HashMap<String, usize>,
    /// One watch for all, or one for each node.
    watches: Vec<Watches>,
    /// One poller for all nodes; `None` without nodes.
    minor: Option<ServedMinor>,
    pods: Queue<Key>,
    reports: Queue<usize>,
    leases: Queue<usize>,
    known: Mutex<HashMap<Key, Known>>,
}

/// What is watched for one or all nodes.
struct Watches {
    nodes: Informer<Node>,
    pods: Informer<Packed<Pod>>,
    informers: Informers,
}

/// One hollow node.
struct Hollow {
    identity: Identity,
    state: Mutex<State>,
}

struct State {
    failure: Failure,
    /// It has a Node object, or had one: one that is deleted is not made again, as with kubelets.
    is_registered: bool,
    /// When it last gave a sign of life by its object.
    reported: Option<Instant>,
    /// The version of its Lease; `None` if that is not known.
    lease: Option<String>,
    /// The writes of the Node, and of the Lease.
    reports: Writes,
    renewals: Writes,
    pool: Pool,
    /// A pod waits for an address.
    is_pool_empty: bool,
    /// Images that containers were started from, the last ones.
    images: VecDeque<String>,
}

/// The results of the writes of one object.
struct Writes {
    /// Consecutive ones.
    failures: u32,
    /// Only for the log: one node's failure is no finding of the process.
    evidence: Evidence,
}

impl Writes {
    fn new(goal: &'static str, node: &str) -> Self {
        // A failover causes a failure or two.
        let duty = Duty::new(DUTY.code(), goal).of(node).quiet();
        Self {
            failures: 0,
            evidence: Evidence::detached(duty),
        }
    }
}

/// A Node names so many images.
const IMAGES_MAX: usize = 50;

impl State {
    /// Remembers the images of a pod whose containers have been started.
    fn pulled(&mut self, pod: &Pod) {
        for (_, status) in statuses(pod) {
            if !status.image_id.is_empty() && !self.images.contains(&status.image) {
                if self.images.len() == IMAGES_MAX {
                    self.images.pop_front();
                }
                self.images.push_back(status.image.clone());
            }
        }
    }
}

/// What the process remembers of a pod.
struct Known {
    uid: String,
    node: usize,
    saved: Option<Saved>,
    address: Option<IpAddr>,
    /// The version that its last write made: what is older is not looked at.
    written: u64,
    /// The version that the informer had last.
    seen: u64,
    failures: u32,
}

impl Agent {
    /// Hollow nodes that reach the API by these voices. Nothing happens before [`Self::run`].
    pub fn new(config: Config, voices: Voices, seams: &Seams, tasks: &Tasks) -> Agent {
        let nodes: Vec<Hollow> = config
            .names()
            .zip(config.first..)
            .map(|(name, number)| Hollow::new(&config, name, number))
            .collect();
        let names = nodes.iter().map(|node| node.identity.name.clone());
        let watches = match voices.shared() {
            Some(client) => vec![Watches::of_all(client, seams, tasks)],
            None => {
                let all = nodes.iter().enumerate();
                let clients =
                    all.filter_map(|(at, node)| Some((voices.of(at)?, &node.identity.name)));
                clients
                    .map(|(client, name)| Watches::of_one(client, name, seams, tasks))
                    .collect()
            }
        };
        let shared = Shared {
            minor: watches.first().map(|first| first.informers.minor()),
            by_name: names.zip(0..).collect(),
            pods: Queue::new("pods", seams.rng.clone()),
            reports: Queue::new("nodes", seams.rng.clone()),
            leases: Queue::new("leases", seams.rng.clone()),
            known: Mutex::default(),
            seams: seams.clone(),
            config,
            voices,
            nodes,
            watches,
        };
        Agent {
            shared: Arc::new(shared),
        }
    }

    /// The informers of the pods: one for each node that has its own client, in their order, or else one for all.
    pub fn pods(&self) -> impl Iterator<Item = &Informer<Packed<Pod>>> {
        self.shared.watches.iter().map(|watches| &watches.pods)
    }

    /// Runs the nodes until the tasks end.
    pub fn run<'a>(&'a self, tasks: &'a Tasks) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let shared = &self.shared;
            let ready = async {
                for watches in &shared.watches {
                    watches.informers.synced().await;
                }
            };
            tokio::select! {
                () = ready => {}
                () = tasks.cancelled() => return,
            }
            let _subscriptions = subscribe(shared);
            if let Some(minor) = &shared.minor {
                let shared = shared.clone();
                let report_all =
                    move || (0..shared.nodes.len()).for_each(|node| shared.reports.add(node));
                minor.on_change(report_all, tasks);
            }
            for node in 0..shared.nodes.len() {
                let spread = |span: Duration| {
                    let millis = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
                    Duration::from_millis(shared.seams.rng.below(millis))
                };
                // All register within a second or so, the first of them at once.
                shared
                    .reports
                    .add_after(node, spread(registration(shared.nodes.len())));
                shared
                    .leases
                    .add_after(node, spread(shared.lease_interval()));
            }
            let of_nodes = (shared.config.writers / NODE_SHARE).max(2);
            for _ in 0..of_nodes {
                let shared = shared.clone();
                tasks.spawn("hollow nodes", async move {
                    while let Some(node) = shared.reports.next().await {
                        shared.sync_node(node).await;
                    }
                });
            }
            tasks.spawn("hollow leases", renew_leases(shared.clone()));
            for _ in 0..shared.config.writers.max(1) {
                let shared = shared.clone();
                tasks.spawn("hollow pods", async move {
                    while let Some(key) = shared.pods.next().await {
                        shared.sync(&key).await;
                        shared.pods.done(&key);
                    }
                });
            }
            let _evidence = report_stalls(shared.clone(), tasks);
            tasks.cancelled().await;
            shared.pods.close();
            shared.reports.close();
            shared.leases.close();
        })
    }
}

/// Declares the duty of the writers.
fn report_stalls(shared: Arc<Shared>, tasks: &Tasks) -> Evidence {
    let evidence = tasks.declare(DUTY);
    evidence.succeeded();
    evidence.set_probe(move || {
        let of_nodes = shared
            .reports
            .longest_wait()
            .max(shared.leases.longest_wait());
        let wait = of_nodes.max(shared.pods.longest_wait());
        if wait < WAIT_MAX {
            return Ok(());
        }
        Err(format!("a write has waited for {} s", wait.as_secs()))
    });
    evidence
}

/// Runs until the queue is closed.
async fn renew_leases(shared: Arc<Shared>) {
    let due = stream::unfold((), |()| async { Some((shared.leases.next().await?, ())) });
    due.for_each_concurrent(RENEWALS_MAX, |node| shared.sync_lease(node))
        .await;
}

/// Over how long nodes register: 1000 in a second.
fn registration(nodes: usize) -> Duration {
    Duration::from_millis(u64::try_from(nodes).unwrap_or(u64::MAX).saturating_sub(1))
}

fn subscribe(shared: &Arc<Shared>) -> Vec<Subscription> {
    let mut subscriptions = Vec::new();
    for watches in &shared.watches {
        let hollow = shared.clone();
        subscriptions.push(watches.nodes.on_change(move |_, new| {
            if let Some(new) = new {
                hollow.node_changed(new);
            }
        }));
        let hollow = shared.clone();
        subscriptions.push(watches.pods.on_change(move |old, new| match (old, new) {
            (_, Some(new)) => hollow.pod_changed(new),
            (Some(old), None) => hollow.pod_gone(old),
            (None, None) => {}
        }));
    }
    subscriptions
}

impl Watches {
    /// Of all nodes and all pods that are bound.
    fn of_all(client: &kube::Client, seams: &Seams, tasks: &Tasks) -> Watches {
        Watches::new(
            client,
            String::new(),
            "spec.nodeName!=".into(),
            seams,
            tasks,
        )
    }

    /// Of one node and its pods, which is all that a node may see.
    fn of_one(client: &kube::Client, name: &str, seams: &Seams, tasks: &Tasks) -> Watches {
        let node = format!("metadata.name={name}");
        Watches::new(client, node, format!("spec.nodeName={name}"), seams, tasks)
    }

    fn new(
        client: &kube::Client,
        nodes: String,
        pods: String,
        seams: &Seams,
        tasks: &Tasks,
    ) -> Watches {
        let informers = Informers::new(client.clone(), seams, tasks);
        let selected = |fields: String| Selection {
            fields: Some(fields).filter(|fields| !fields.is_empty()),
            ..Selection::default()
        };
        Watches {
            nodes: informers.selected(selected(nodes)),
            pods: informers.selected(selected(pods)),
            informers,
        }
    }
}

impl Hollow {
    fn new(config: &Config, name: String, number: u32) -> Hollow {
        let place = u128::from(number);
        let mut labels = config.labels.clone();
        for (key, value) in [
            ("kubernetes.io/hostname", name.as_str()),
            ("kubernetes.io/arch", architecture()),
            ("kubernetes.io/os", "linux"),
            ("beta.kubernetes.io/arch", architecture()),
            ("beta.kubernetes.io/os", "linux"),
        ] {
            labels.entry(key.into()).or_insert_with(|| value.into());
        }
        let address = nth(&config.addresses, place).unwrap_or(config.addresses.address);
        let block = subnet(&config.pod_addresses, POD_BITS, place).unwrap_or(config.pod_addresses);
        Hollow {
            identity: Identity {
                address,
                labels,
                taints: config.taints.clone(),
                capacity: config.capacity.clone(),
                machine: format!("00000000-0000-4000-8000-{number:012x}"),
                minor: Minor::OLDEST,
                name: name.clone(),
            },
            state: Mutex::new(State {
                failure: config.failure,
                is_registered: false,
                reported: None,
                lease: None,
                reports: Writes::new("update the Node", &name),
                renewals: Writes::new("renew the node lease", &name),
                pool: Pool::new(block),
                is_pool_empty: false,
                images: VecDeque::new(),
            }),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl Shared {
    fn now(&self) -> Timestamp {
        clock::now(&*self.seams.clock)
    }

    fn known(&self) -> MutexGuard<'_, HashMap<Key, Known>> {
        lock(&self.known)
    }

    fn lease_interval(&self) -> Duration {
        self.config.lease_duration / 4
    }

    /// How long to wait after so many failures.
    fn pause(&self, failures: u32) -> Duration {
        self.seams.rng.jitter(RETRY.nth(failures))
    }

    /// The watches that a node is seen by.
    fn watches(&self, node: usize) -> Option<&Watches> {
        let shared = self.voices.shared().is_some();
        self.watches.get(if shared { 0 } else { node })
    }

    /// Waits for an answer, but not for ever.
    async fn bounded<T>(
        &self,
        request: impl Future<Output = Result<T, kube::Error>>,
    ) -> Result<T, kube::Error> {
        let answer = timeout(DEADLINE, request).await;
        answer.unwrap_or_else(|late| Err(kube::Error::Service(late.into())))
    }
}
