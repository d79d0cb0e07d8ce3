//! Namespaces that need more than one turn. The stopwatch counts steps.

use tokio::sync::oneshot;

use super::*;

const NAMESPACES: [&str; 3] = ["a", "a-b", "c"];
/// The steps of a turn, which suffice for an ordinary namespace.
const STEPS: u32 = 8;
/// The distinct peers of the costly policy.
const PEERS: u32 = 100;
/// The rounds of one compilation: two steps for each peer, and two for the policy.
const PASS: u64 = (2 * PEERS + 2).div_ceil(STEPS) as u64;

/// A policy whose sets each select the pods without one label. No two versions have a set in common.
fn costly(version: u64, is_cluster_wide: bool) -> Value {
    let peer = |n: u32| {
        let term = json!({"key": "k", "operator": "NotIn", "values": [n.to_string(), format!("v{version}")]});
        let mut peer = json!({"podSelector": {"matchExpressions": [term]}});
        if is_cluster_wide {
            peer["namespaceSelector"] = json!({});
        }
        peer
    };
    let peers: Vec<Value> = (0..PEERS).map(peer).collect();
    json!({"spec": {"ingress": [{"from": peers}]}})
}

fn labelled(node: &str, host: u64, label: u64) -> Value {
    let mut pod = pod(node, host);
    pod["metadata"]["labels"] = json!({"k": (label % u64::from(PEERS)).to_string()});
    pod
}

/// The namespace `a` is costly and `c` is not. Both have a pod on `n1`.
struct Tenants {
    cluster: Cluster,
    hub: Hub,
    revision: u64,
}

impl Tenants {
    fn new() -> Self {
        let mut cluster = Cluster::default();
        for (host, name) in [(1, "a"), (2, "c")] {
            let namespace = json!({"metadata": {"labels": {NAME_LABEL: name}}});
            cluster.namespaces.put(1, name, Some(namespace));
            cluster.put_pod(1, &format!("{name}/old"), Some(pod("n1", host)));
        }
        cluster.policies.put(1, "a/p", Some(costly(1, false)));
        cluster.policies.put(1, "c/p", Some(allow_namespace()));
        let mut hub = Hub::new(Mode::Enforce);
        hub.advance(1, cluster.poll(false), Round::Changes, &stopped);
        Self {
            cluster,
            hub,
            revision: 1,
        }
    }

    /// Makes changes at the next revision, and checks that their round has at most three turns.
    fn round(&mut self, change: impl FnOnce(&mut Cluster, u64)) {
        self.revision += 1;
        change(&mut self.cluster, self.revision);
        let input = self.cluster.poll(false);
        let steps = advance_counted(&mut self.hub, self.revision, input, Round::Changes, STEPS);
        assert!(steps <= 3 * (STEPS + 1), "{steps} steps");
    }

    fn change_costly_policy(&mut self) {
        self.round(|cluster, revision| {
            cluster
                .policies
                .put(revision, "a/p", Some(costly(revision, false)));
        });
    }

    fn settle(&mut self) {
        for _ in 0..2 * PASS {
            self.round(|_, _| {});
        }
        assert!(!self.hub.has_backlog());
    }
}

#[test]
fn a_costly_namespace_delays_no_other_and_is_not_starved() {
    for is_cluster_wide in [false, true] {
        let mut tenants = Tenants::new();
        let mut node = Node::connect(&mut tenants.hub, "n1");
        let mut versions = vec![tenants.cluster.policies_of("a")];
        for _ in 0..4 * PASS {
            tenants.round(|cluster, revision| {
                cluster
                    .policies
                    .put(revision, "a/p", Some(costly(revision, is_cluster_wide)));
                cluster.put_pod(revision, "a/old", Some(labelled("n1", 1, revision)));
                cluster.put_pod(
                    revision,
                    "a/elsewhere",
                    (revision % 2 == 0).then(|| pod("n2", 3)),
                );
                // The other namespace replaces a pod, and adds or removes a policy.
                cluster.put_pod(revision, "c/new", None);
                cluster.put_pod(revision, "c/new", Some(pod("n1", 10 + revision)));
                let all = json!({"spec": {"ingress": [{"from": [{"namespaceSelector": {}}]}]}});
                cluster
                    .policies
                    .put(revision, "c/q", (revision % 3 > 0).then_some(all));
            });
            let state = node.read().unwrap();
            assert_eq!(state.revision, tenants.revision);
            tenants.cluster.check_namespace("c", state, "");
            versions.push(tenants.cluster.policies_of("a"));
            let mut recent = versions.iter().rev().take(2 * PASS as usize);
            assert!(recent.any(|policies| *policies == state.namespaces["a"]));
        }
        tenants.settle();
        tenants.cluster.check("n1", node.read().unwrap(), "");
    }
}

#[test]
fn sets_that_miss_more_changes_than_the_log_keeps_are_recomputed() {
    let mut tenants = Tenants::new();
    let mut node = Node::connect(&mut tenants.hub, "n1");
    for _ in 0..PASS {
        tenants.round(|cluster, revision| {
            for n in 0..20 {
                let pod = labelled("n1", revision + n, revision * n);
                cluster.put_pod(revision, &format!("a/{n}"), Some(pod));
            }
        });
        // New pods of the namespace do not wait for its members.
        assert_eq!(node.read().unwrap().revision, tenants.revision);
    }
    tenants.settle();
    tenants.cluster.check("n1", node.read().unwrap(), "");
}

#[test]
fn a_new_pod_waits_for_the_policies_of_its_namespace() {
    let mut tenants = Tenants::new();
    let mut nodes = ["n1", "n2"].map(|name| (name, Node::connect(&mut tenants.hub, name)));
    tenants.change_costly_policy();
    let before = tenants.revision;
    tenants.round(|cluster, revision| {
        cluster.put_pod(revision, "a/old", None);
        cluster.put_pod(revision, "a/old", Some(pod("n1", 3)));
        cluster.put_pod(revision, "a/first", Some(pod("n2", 4)));
        cluster.put_pod(revision, "c/old", Some(pod("n1", 5)));
    });
    let [shared, first] = nodes.each_mut().map(|(_, node)| node.read().unwrap());
    assert_eq!((shared.revision, first.revision), (before, before));
    assert_eq!(first.policies("a"), None);
    // The changes of other namespaces do not wait.
    tenants.cluster.check_namespace("c", shared, "");

    tenants.settle();
    for (name, node) in &mut nodes {
        tenants.cluster.check(name, node.read().unwrap(), name);
    }
}

#[test]
fn a_snapshot_waits_for_earlier_changes_only() {
    let mut tenants = Tenants::new();
    tenants.change_costly_policy();
    let (revision, expected) = (tenants.revision, tenants.cluster.policies_of("a"));
    let [mut own, mut other] = ["n1", "n2"].map(|name| Node::connect(&mut tenants.hub, name));
    assert_eq!(other.read().unwrap().revision, revision);

    let input = tenants.cluster.poll(false);
    advance_counted(&mut tenants.hub, revision, input, Round::Heartbeat, STEPS);
    let keep_alive = own.stream.next().now_or_never().flatten().unwrap();
    assert_eq!(own.decoder.push(&keep_alive).unwrap(), []);

    for _ in 2..PASS {
        assert_eq!(*own.read().unwrap(), State::default());
        tenants.change_costly_policy();
    }
    assert_eq!(own.read().unwrap().namespaces["a"], expected);
}

#[test]
fn a_report_waits_only_for_the_first_compilation() {
    let mut tenants = Tenants::new();
    (tenants.hub, tenants.cluster.had_policies) = (Hub::new(Mode::Enforce), false);
    tenants.change_costly_policy();
    let (reply, mut report) = oneshot::channel();
    tenants.hub.report_unusable(reply);
    for _ in 1..PASS {
        assert!(report.try_recv().is_err() && !tenants.hub.is_idle());
        tenants.change_costly_policy();
    }
    assert!(tenants.hub.has_backlog());
    assert_eq!(report.try_recv(), Ok(Vec::new()));
}

#[test]
fn no_pod_starts_under_older_policies_and_short_turns_reach_the_same_state() {
    for seed in 0..12 {
        let rng = SeededRng::new(seed);
        let steps = 1 + seed as u32 % 4;
        let (mut cluster, mut hub) = (Cluster::default(), Hub::new(Mode::Enforce));
        let mut nodes = ["n1", "n2"].map(|name| (name, Node::connect(&mut hub, name)));
        let mut history = BTreeMap::new();
        for revision in 1..300 {
            let context = format!("seed {seed}, revision {revision}");
            let is_calm = revision % 100 >= 70;
            for _ in 0..if is_calm { 0 } else { rng.below(8) } {
                cluster.change_randomly(revision, &rng);
            }
            for name in NAMESPACES {
                history.insert((name, revision), cluster.policies_of(name));
            }
            let round = [Round::Sweep, Round::Changes][rng.below(4).min(1) as usize];
            advance_counted(
                &mut hub,
                revision,
                cluster.poll(rng.below(20) == 0),
                round,
                steps,
            );
            assert!(revision % 100 < 99 || !hub.has_backlog(), "{context}");
            for (name, node) in &mut nodes {
                if rng.below(20) == 0 {
                    *node = Node::connect(&mut hub, name);
                }
                let state = node.read().unwrap();
                check_gate(&cluster, &history, name, state, &context);
                check_set_ids(state, &context);
                let Some(index) = hub.index().filter(|_| hub.has_backlog()) else {
                    cluster.check(name, state, &context);
                    continue;
                };
                for namespace in state.namespaces.keys() {
                    if !index.backlog.is_behind(namespace, u64::MAX) {
                        cluster.check_namespace(namespace, state, &context);
                    }
                }
            }
        }
    }
}

/// Each pod that the mark lets start has the policies of its binding, or later ones.
fn check_gate(
    cluster: &Cluster,
    history: &BTreeMap<(&str, u64), Policies>,
    node: &str,
    state: &State,
    context: &str,
) {
    for (key, _) in cluster.pods_on(node) {
        let (namespace, bound_at) = (split(key).0, cluster.bound_at[&**key]);
        if bound_at <= state.revision {
            let mut later = history.range((namespace, bound_at)..=(namespace, u64::MAX));
            let policies = state.policies(namespace);
            assert!(
                later.any(|(_, it)| Some(it) == policies),
                "{context}: {key}"
            );
        }
    }
}
