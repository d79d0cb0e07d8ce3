//! The state machine, from a literal record of format 1.

use super::*;
use crate::{Action, Report};

const RECORD: &str = r#"{"id": 7, "servers": ["https://m1:6443"], "authority": "PEM",
    "package": {"kind": "deb", "bytes": 9, "sha256": "aa", "programSha256": "bb", "architecture": "x86_64",
        "description": {"release": "0.2.0", "formatLevel": 3, "rolloutFormats": [1]}},
    "machines": [{"member": "m1"}, {"member": "m2"}, {"member": "m3"},
        {"node": "n1"}, {"node": "n2"}, {"node": "n3"}, {"node": "n4"}, {"node": "n5"}],
    "skipped": [[{"node": "h1"}, "hollow"]], "skipUnavailable": false, "batchSize": 2, "readyTimeoutSeconds": 120,
    "phase": "preparing", "batch": [], "reason": null}"#;
const HOUR: u64 = 3600;

struct Cluster {
    rollout: Rollout,
    states: BTreeMap<Machine, State>,
    peers: Vec<Peer>,
}

fn machine(name: &str) -> Machine {
    match name.starts_with('m') {
        true => Machine::Member(name.into()),
        false => Machine::Node(name.into()),
    }
}

impl Cluster {
    fn prepared() -> Cluster {
        let rollout: Rollout = serde_json::from_str(RECORD).unwrap();
        let peer = |id| Peer {
            id,
            name: format!("m{id}"),
            is_master: true,
            is_voter: true,
            is_up: true,
            is_acknowledging: true,
        };
        Cluster {
            states: rollout
                .machines
                .iter()
                .map(|one| (one.clone(), State::Prepared))
                .collect(),
            peers: (1..=3).map(peer).collect(),
            rollout,
        }
    }

    fn report(&mut self, names: &str, state: State) {
        self.states.extend(
            names
                .split_whitespace()
                .map(|name| (machine(name), state.clone())),
        );
    }

    /// Plans after some seconds without a change, and checks the phase and who may install.
    #[track_caller]
    fn expect(&mut self, seconds: u64, phase: Phase, installing: &str) {
        let mut view = View {
            states: &self.states,
            peers: &self.peers,
            unchanged: Duration::from_secs(seconds),
        };
        while let Some(next) = plan(&self.rollout, view) {
            (self.rollout, view.unchanged) = (next, Duration::ZERO);
        }
        let mut ordered = self.rollout.machines.clone();
        ordered.retain(|one| self.rollout.order(one).action == Action::Install);
        let expected = Vec::from_iter(installing.split_whitespace().map(machine));
        assert_eq!((self.rollout.phase, ordered), (phase, expected));
    }

    fn reason(&self) -> &str {
        self.rollout.reason.as_deref().unwrap()
    }
}

#[test]
fn members_go_alone_then_one_node_then_batches() {
    let mut cluster = Cluster::prepared();
    cluster.report("n1", State::WithMember);
    for batch in ["m1", "m2", "m3", "n2", "n3 n4", "n5"] {
        cluster.expect(0, Phase::Installing, batch);
        cluster.report(batch, State::Installing);
        cluster.expect(300, Phase::Installing, batch);
        cluster.report(batch, State::Upgraded);
    }
    cluster.expect(0, Phase::Done, "");
}

#[test]
fn unavailable_machines_are_named_before_any_installs() {
    for skip in [false, true] {
        let mut cluster = Cluster::prepared();
        cluster.rollout.skip_unavailable = skip;
        cluster.states.remove(&machine("n5"));
        cluster.report("m1", State::Unable("no\x1bunit".into()));
        cluster.expect(30, Phase::Preparing, "");
        if skip {
            cluster.expect(61, Phase::Installing, "m2");
            assert_eq!(cluster.rollout.skipped.len(), 3);
        } else {
            cluster.expect(61, Phase::Stopped, "");
            assert!(
                cluster
                    .reason()
                    .contains("member m1: no unit\n  node n5: it does not respond")
            );
        }
    }
}

#[test]
fn an_upgrade_that_skips_every_machine_fails() {
    let mut cluster = Cluster::prepared();
    cluster.rollout.skip_unavailable = true;
    cluster.report("m1 m2 m3 n2 n3 n4 n5", State::Unable("unsigned".into()));
    cluster.report("n1", State::WithMember);
    cluster.expect(0, Phase::Stopped, "");
    assert!(cluster.reason().contains("member m1: unsigned"));
}

#[test]
fn no_restart_costs_the_quorum() {
    let mut cluster = Cluster::prepared();
    cluster.peers[2].is_acknowledging = false;
    cluster.expect(0, Phase::Installing, "");
    cluster.peers[2].is_acknowledging = true;
    cluster.expect(300, Phase::Installing, "m1");
    cluster.report("m1", State::Upgraded);
    cluster.peers[2].is_acknowledging = false;
    cluster.expect(0, Phase::Installing, "");
    cluster.expect(HOUR, Phase::Stopped, "");
    assert!(cluster.reason().contains("m2 would lose the quorum"));
}

#[test]
fn a_member_that_dies_after_its_upgrade_holds_the_nodes_back() {
    let mut cluster = Cluster::prepared();
    cluster.report("m1 m2 m3", State::Upgraded);
    cluster.peers[0].is_acknowledging = false;
    cluster.expect(0, Phase::Installing, "");
    cluster.expect(HOUR, Phase::Stopped, "");
}

#[test]
fn a_removed_member_is_skipped_only_if_it_had_not_begun() {
    let mut cluster = Cluster::prepared();
    cluster.rollout.skip_unavailable = true;
    cluster.peers.remove(0);
    cluster.expect(0, Phase::Installing, "m2");
    cluster.report("m2", State::Installing);
    cluster.peers.remove(0);
    cluster.expect(0, Phase::Stopped, "");
    assert!(
        cluster
            .reason()
            .ends_with("member m2: it has left the cluster")
    );
}

#[test]
fn a_failure_stops_once_the_batch_has_settled() {
    let mut cluster = Cluster::prepared();
    cluster.rollout.skip_unavailable = true;
    cluster.report("m1 m2 m3 n1", State::Upgraded);
    cluster.expect(0, Phase::Installing, "n2 n3");
    let report: Report =
        serde_json::from_str(r#"{"rollout": 7, "state": {"failed": "rolled back"}}"#).unwrap();
    cluster.report("n2", report.state);
    cluster.expect(0, Phase::Stopping, "");
    assert_eq!(cluster.rollout.order(&machine("n3")).action, Action::Cancel);
    cluster.report("n3", State::Cancelled);
    cluster.expect(0, Phase::Stopped, "");
    assert!(cluster.reason().ends_with("node n2: rolled back"));
}

#[test]
fn a_silent_node_is_skipped_only_if_it_had_not_begun() {
    let mut cluster = Cluster::prepared();
    cluster.rollout.skip_unavailable = true;
    cluster.report("m1 m2 m3", State::Upgraded);
    cluster.expect(0, Phase::Installing, "n1");
    cluster.expect(200, Phase::Installing, "n2");
    cluster.report("n2", State::Downloading(None));
    cluster.expect(HOUR, Phase::Stopping, "");
    cluster.expect(HOUR, Phase::Stopped, "");
}
