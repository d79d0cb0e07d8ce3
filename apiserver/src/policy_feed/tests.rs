//! The hub against a model that computes everything from scratch.

mod turns;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use apiserver_storage::Object;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use network_policy::{
    Decoder, Endpoint, Labels, Member, Mode, OVER_LIMIT, Policies, Policy, SetSpec, State,
};
use seams::{Rng, SeededRng};
use serde_json::{Value, json};

use super::budget::Budget;
use super::hub::{Hub, Round, STREAMS_PER_NODE_MAX};
use super::index::Index;
use super::pods::node_of;
use super::queue::{self, BATCHES_MAX};
use super::sources::{Bindings, Input, Updates, split};
use super::turn::TURN;

const NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// A stopwatch with which no turn ends.
fn stopped() -> Duration {
    Duration::ZERO
}

/// A round whose turns have so many steps. Returns how often a step was due, including those that had to wait.
fn advance_counted(hub: &mut Hub, revision: u64, input: Input, round: Round, turn: u32) -> u32 {
    let steps = Cell::new(0);
    let stopwatch = || TURN * steps.replace(steps.get() + 1) / turn;
    hub.advance(revision, input, round, &stopwatch);
    steps.get()
}

#[derive(Default)]
struct Resource {
    all: BTreeMap<Arc<str>, Arc<Object>>,
    changed: Updates,
}

impl Resource {
    fn put(&mut self, revision: u64, key: &str, value: Option<Value>) {
        let object = value.map(|mut value| {
            value["metadata"]["namespace"] = split(key).0.into();
            value["metadata"]["name"] = split(key).1.into();
            Arc::new(Object::new(revision, value.to_string()))
        });
        match &object {
            Some(object) => self.all.insert(key.into(), object.clone()),
            None => self.all.remove(key),
        };
        self.changed.objects.insert(key.into(), object);
    }

    fn poll(&mut self, is_relist: bool) -> Updates {
        let changed = std::mem::take(&mut self.changed);
        let all = self
            .all
            .iter()
            .map(|(key, object)| (key.clone(), Some(object.clone())));
        if is_relist {
            Updates {
                objects: all.collect(),
                is_relist,
            }
        } else {
            changed
        }
    }
}

#[derive(Default)]
struct Cluster {
    pods: Resource,
    namespaces: Resource,
    policies: Resource,
    bindings: Bindings,
    /// The revision at which each pod came to its node.
    bound_at: BTreeMap<String, u64>,
    had_policies: bool,
}

impl Cluster {
    fn put_pod(&mut self, revision: u64, key: &str, value: Option<Value>) {
        let before = self.pods.all.get(key).cloned();
        self.pods.put(revision, key, value);
        let (before, now) = (before.as_deref(), self.pods.all.get(key).map(Arc::as_ref));
        self.bindings.note(key, before, now);
        if before.map(node_of) != now.map(node_of) {
            self.bound_at.insert(key.into(), revision);
        }
    }

    fn poll(&mut self, relist: bool) -> Input {
        let relist = relist || !self.had_policies;
        self.had_policies = !self.policies.all.is_empty();
        let bindings = std::mem::take(&mut self.bindings);
        Input {
            has_policies: self.had_policies,
            pods: self.pods.poll(relist),
            bindings: if relist {
                Bindings::default()
            } else {
                bindings
            },
            namespaces: self.namespaces.poll(relist),
            policies: self.policies.poll(relist),
            dns: None,
        }
    }

    fn change_randomly(&mut self, revision: u64, rng: &SeededRng) {
        let pick = |choices: &[&'static str]| choices[rng.below(choices.len() as u64) as usize];
        let namespace = pick(&["a", "a-b", "c"]);
        let labels = || json!({"k": pick(&["x", "y"])});
        match rng.below(5) {
            0 => {
                let value = json!({"metadata": {"labels": {"k": pick(&["x", "y"]), NAME_LABEL: namespace}}});
                self.namespaces
                    .put(revision, namespace, (rng.below(8) > 0).then_some(value));
            }
            1 => {
                let peer = match rng.below(3) {
                    0 => json!({"podSelector": {"matchLabels": labels()}}),
                    1 => json!({"namespaceSelector": {"matchLabels": labels()}}),
                    _ => json!({"namespaceSelector": {"matchLabels": {NAME_LABEL: "a"}}}),
                };
                let value =
                    json!({"spec": {"egress": [{"to": [peer], "ports": [{"port": "web"}]}]}});
                let key = format!("{namespace}/{}", rng.below(2));
                self.policies
                    .put(revision, &key, (rng.below(2) > 0).then_some(value));
            }
            _ => {
                let mut value = pod(pick(&["n1", "n2", "n3"]), rng.below(8));
                value["metadata"]["labels"] = labels();
                value["spec"]["containers"] =
                    json!([{"ports": [{"name": "web", "containerPort": 80 + rng.below(2)}]}]);
                value["status"]["phase"] = pick(&["Running", "Pending", "Failed"]).into();
                let key = format!("{namespace}/{}", rng.below(3));
                self.put_pod(revision, &key, (rng.below(4) > 0).then_some(value));
            }
        }
    }

    fn members(&self, spec: &SetSpec) -> BTreeSet<Member> {
        let labels = |namespace: &str| -> Option<Labels> {
            let value: Value =
                serde_json::from_slice(&self.namespaces.all.get(namespace)?.json()).ok()?;
            serde_json::from_value(value["metadata"]["labels"].clone()).ok()
        };
        let pods = self
            .pods
            .all
            .values()
            .filter_map(|pod| Endpoint::from_pod(&pod.doc()));
        let selected = pods.filter(|pod| {
            spec.pods
                .matches(pod, &labels(&pod.namespace).unwrap_or_default())
        });
        selected.flat_map(|pod| spec.members(&pod)).collect()
    }

    fn policies_of(&self, namespace: &str) -> Policies {
        let all = self.policies.all.iter();
        let own = all.filter(|(key, _)| split(key).0 == namespace);
        let parsed = own.map(|(_, policy)| Policy::from_doc(&policy.doc()));
        parsed.map(|policy| (policy.name.clone(), policy)).collect()
    }

    fn pods_on(&self, node: &str) -> impl Iterator<Item = (&Arc<str>, &Arc<Object>)> {
        self.pods
            .all
            .iter()
            .filter(move |(_, pod)| node_of(pod) == node)
    }

    /// The node has the namespace's present policies and members.
    fn check_namespace(&self, namespace: &str, state: &State, context: &str) {
        let expected = self.policies_of(namespace);
        assert_eq!(state.policies(namespace), Some(&expected), "{context}");
        for (id, spec) in expected.values().flat_map(Policy::sets) {
            assert_eq!(state.sets.get(&id), Some(&self.members(&spec)), "{context}");
        }
    }

    /// The node has everything.
    fn check(&self, node: &str, state: &State, context: &str) {
        assert_eq!(state.empty, self.policies.all.is_empty(), "{context}");
        for (key, pod) in self.pods_on(node) {
            assert!(
                state.policies(split(key).0).is_some() && state.revision >= pod.revision,
                "{context}"
            );
        }
        for namespace in state.namespaces.keys() {
            self.check_namespace(namespace, state, context);
        }
        check_set_ids(state, context);
    }
}

/// The node has the sets of its policies, and no others.
fn check_set_ids(state: &State, context: &str) {
    let policies = state.namespaces.values().flat_map(Policies::values);
    let used: BTreeMap<_, _> = policies.flat_map(Policy::sets).collect();
    assert!(state.sets.keys().eq(used.keys()), "{context}");
}

fn pod(node: &str, host: u64) -> Value {
    let addresses = [format!("10.0.0.{host}"), format!("fd00::{host}")].map(|ip| json!({"ip": ip}));
    json!({"spec": {"nodeName": node}, "status": {"podIPs": addresses}})
}

fn allow_namespace() -> Value {
    json!({"spec": {"ingress": [{"from": [{"podSelector": {}}]}]}})
}

struct Node {
    stream: BoxStream<'static, Bytes>,
    decoder: Decoder,
    state: State,
}

impl Node {
    fn connect(hub: &mut Hub, name: &str) -> Self {
        let (mut queue, stream) = queue::channel(true);
        queue.is_quiet = name == "n2";
        hub.subscribe(name.into(), queue);
        Self {
            stream: stream.boxed(),
            decoder: Decoder::default(),
            state: State::default(),
        }
    }

    /// The state after all queued batches; `None` if the stream has ended.
    fn read(&mut self) -> Option<&State> {
        while let Some(piece) = self.stream.next().now_or_never() {
            for batch in self.decoder.push(&piece?).unwrap() {
                self.state.apply(batch).unwrap();
            }
        }
        Some(&self.state)
    }
}

#[test]
fn deltas_add_up_to_the_state_computed_from_scratch() {
    for seed in 0..4 {
        let rng = SeededRng::new(seed);
        let (mut cluster, mut hub) = (Cluster::default(), Hub::new(Mode::Enforce));
        let mut nodes = ["n1", "n2"].map(|name| (name, Node::connect(&mut hub, name)));
        for revision in 1..200 {
            for _ in 0..rng.below(8) {
                cluster.change_randomly(revision, &rng);
            }
            let round =
                [Round::Sweep, Round::QuietHeartbeat, Round::Changes][rng.below(3) as usize];
            hub.advance(revision, cluster.poll(rng.below(10) == 0), round, &stopped);
            for (name, node) in &mut nodes {
                if rng.below(20) == 0 {
                    *node = Node::connect(&mut hub, name);
                }
                cluster.check(
                    name,
                    node.read().unwrap(),
                    &format!("seed {seed}, revision {revision}"),
                );
            }
        }
    }
}

#[test]
fn a_namespace_reaches_only_nodes_with_its_pods_and_lingers_for_a_sweep() {
    let (mut cluster, mut hub) = (Cluster::default(), Hub::new(Mode::Enforce));
    cluster.policies.put(1, "a/p", Some(allow_namespace()));
    hub.advance(1, cluster.poll(false), Round::Changes, &stopped);
    let [mut own, mut other] = ["n1", "n2"].map(|name| Node::connect(&mut hub, name));

    // The cache shows the pod before it reports its revision.
    cluster.put_pod(2, "a/pod", Some(pod("n1", 1)));
    hub.advance(1, cluster.poll(false), Round::Changes, &stopped);
    hub.advance(2, cluster.poll(false), Round::Changes, &stopped);
    assert_eq!(own.read().unwrap().revision, 2);
    let other = other.read().unwrap();
    assert_eq!((other.revision, other.policies("a")), (1, None));

    cluster.put_pod(3, "a/pod", None);
    for is_covered in [true, false] {
        hub.advance(3, cluster.poll(false), Round::Sweep, &stopped);
        assert_eq!(own.read().unwrap().policies("a").is_some(), is_covered);
    }
}

#[test]
fn a_quiet_stream_skips_only_the_heartbeats_of_a_large_cluster() {
    let mut hub = Hub::new(Mode::Enforce);
    let mut plain = Node::connect(&mut hub, "n1");
    let mut quiet = Node::connect(&mut hub, "n2");
    for (revision, round, expected) in [
        (1, Round::Heartbeat, 1),
        (2, Round::QuietHeartbeat, 1),
        (3, Round::Sweep, 3),
    ] {
        hub.advance(revision, Input::default(), round, &stopped);
        assert_eq!(plain.read().unwrap().revision, revision);
        assert_eq!(quiet.read().unwrap().revision, expected);
    }
}

#[test]
fn slow_and_surplus_streams_are_closed() {
    let mut hub = Hub::new(Mode::Enforce);
    let mut nodes: Vec<Node> = (0..=STREAMS_PER_NODE_MAX)
        .map(|_| Node::connect(&mut hub, "n1"))
        .collect();
    assert!(nodes[0].read().is_none());
    // Another user's stream displaces none of the node's.
    let (queue, _stream) = queue::channel(false);
    hub.subscribe("n1".into(), queue);
    for _ in 0..BATCHES_MAX {
        hub.advance(1, Input::default(), Round::Heartbeat, &stopped);
        assert!(nodes[1].read().is_some());
    }
    assert!(nodes[2].read().is_none());
}

#[test]
fn too_many_members_isolate_one_namespace_until_they_fit_again() {
    check_limit(Budget {
        members: 3,
        ..Budget::default()
    });
}

#[test]
fn too_many_comparisons_isolate_one_namespace_until_they_fit_again() {
    check_limit(Budget {
        comparisons: 1,
        ..Budget::default()
    });
}

/// The budget suffices for one pod.
fn check_limit(budget: Budget) {
    let (mut cluster, mut index) = (Cluster::default(), Index::new(budget));
    for key in ["a/p", "b/p"] {
        cluster.policies.put(1, key, Some(allow_namespace()));
        cluster.put_pod(1, key, Some(pod("n1", 1)));
    }
    for (extra, is_sweep, name, sets) in [
        (None, false, "p", 1),
        // Only the growth of sets is noticed between sweeps.
        (Some(pod("n1", 2)), budget.comparisons == 1, OVER_LIMIT, 0),
        (Some(pod("n1", 2)), true, OVER_LIMIT, 0),
        (None, true, "p", 1),
    ] {
        cluster.put_pod(2, "a/extra", extra);
        index.apply(cluster.poll(false), 1, is_sweep, &stopped);
        assert!(index.namespace("a").policies.keys().eq([name]));
        assert_eq!(index.namespace("a").sets.len(), sets);
        assert_eq!(index.unusable().len(), 1 - sets);
        assert!(index.namespace("b").policies.keys().eq(["p"]));
    }
}
