//! The checker on scripted histories of the members a, b and c, and the node n.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::event::Event;
use super::*;
use crate::checkers::{Report, Verdict};
use crate::history::Recorder;

struct Script {
    recorder: Recorder,
    seconds: Arc<AtomicU64>,
    monitor: Monitor,
}

fn names(letters: &str) -> Vec<String> {
    letters.chars().map(String::from).collect()
}

fn hosts(letters: &str) -> Impact {
    Impact::Hosts(names(letters))
}

fn script() -> Script {
    script_with(|_| {})
}

/// A cluster that a has led for ten seconds.
fn script_with(edit: fn(&mut Requirements)) -> Script {
    let seconds = Arc::new(AtomicU64::new(0));
    let clock = seconds.clone();
    let clock = move || clock.load(Ordering::Relaxed) * 1_000_000_000;
    let recorder = Recorder::in_memory(Arc::new(clock));
    let mut requirements = Requirements {
        bound: Duration::from_secs(5),
        services: vec![Service::Write, Service::Schedule],
        roles: vec![Role::Store],
        servers: names("abc"),
        nodes: names("n"),
        ..Requirements::default()
    };
    edit(&mut requirements);
    let monitor = Monitor::start(requirements, &recorder);
    let script = Script {
        recorder,
        seconds,
        monitor,
    };
    script.elect("a", 1).node(true, "0").serve(10, "abcS")
}

impl Script {
    /// For some seconds only these servers write. `S` stands for the scheduler.
    fn serve(self, seconds: u64, serving: &str) -> Script {
        for _ in 0..seconds {
            self.seconds.fetch_add(1, Ordering::Relaxed);
            for name in names("abcS") {
                let error = (!serving.contains(&name)).then(|| "refused".to_owned());
                let (service, server) = match &*name {
                    "S" => (Service::Schedule, None),
                    _ => (Service::Write, Some(name)),
                };
                Event::Probe {
                    service,
                    server,
                    error,
                }
                .record(&self.recorder);
            }
        }
        self
    }

    fn strike(self, fault: &str, impact: Impact) -> Script {
        record_strike(&self.recorder, fault, impact);
        self
    }

    fn kill(self, letters: &str) -> Script {
        self.strike("kill", hosts(letters))
    }

    fn heal(self) -> Script {
        record_heal(&self.recorder, "kill");
        self
    }

    fn elect(self, name: &str, term: u64) -> Script {
        self.monitor.leader(Role::Store, name.into(), term);
        self
    }

    fn node(self, is_ready: bool, since: &str) -> Script {
        self.monitor.node("n".into(), is_ready, since.into());
        self
    }

    fn report(self) -> Report {
        check(&self.recorder.take().0).unwrap()
    }

    /// Lets all serve again, and expects exactly these violations.
    #[track_caller]
    fn finds(self, kinds: &[&str]) {
        let report = self.serve(1, "abcS").report();
        let found = Vec::from_iter(report.anomalies.iter().map(|one| &*one.kind));
        assert_eq!((&found[..], &report.unknown), (kinds, &None), "{report}");
    }
}

const OUTAGE: &str = "write-outage";

#[test]
fn each_healthy_server_must_serve_within_the_bound() {
    script().kill("a").serve(4, "").serve(99, "bcS").finds(&[]);
    script().kill("a").serve(5, "").finds(&[OUTAGE; 2]);
    script().kill("a").serve(9, "abS").finds(&[OUTAGE]);
    script().serve(5, "bcS").finds(&[OUTAGE]);
    assert!(script().serve(6, "bcS").report().has(OUTAGE));
}

#[test]
fn scheduling_may_also_wait_for_a_lease() {
    script().kill("a").serve(19, "bc").finds(&[]);
    script()
        .kill("a")
        .serve(20, "bc")
        .finds(&["schedule-outage"]);
}

#[test]
fn only_a_strike_against_a_healthy_member_restarts_the_bound() {
    let down = || script().kill("a").serve(4, "");
    script().serve(4, "").kill("a").serve(4, "").finds(&[]);
    down()
        .strike("pause", hosts("a"))
        .serve(4, "")
        .finds(&[OUTAGE; 2]);
    down().heal().kill("a").serve(4, "").finds(&[OUTAGE; 2]);
    down()
        .strike("cut", hosts("n"))
        .serve(4, "")
        .finds(&[OUTAGE; 2]);
    down().heal().serve(4, "").finds(&[OUTAGE; 2]);
    down()
        .serve(2, "")
        .strike("pause", hosts("b"))
        .finds(&[OUTAGE; 2]);
}

#[test]
fn nothing_is_required_until_a_majority_has_recovered() {
    let restarted = || script().kill("ab").serve(99, "").heal();
    restarted().serve(24, "").finds(&[]);
    restarted().serve(25, "").finds(&[OUTAGE; 3]);
    restarted().serve(6, "aS").finds(&[OUTAGE]);
    let with_witness = script_with(|all| all.witnesses = names("w"));
    with_witness.kill("aw").serve(99, "").finds(&[]);
}

#[test]
fn any_server_may_serve_if_the_minority_is_not_known() {
    let bridged = || script().strike("bridge", Impact::SomeMinority);
    bridged().serve(99, "bS").finds(&[]);
    bridged().serve(5, "S").finds(&[OUTAGE]);
    bridged().kill("b").serve(99, "").finds(&[]);
    let foreign = || script_with(|all| all.servers.clear());
    foreign().serve(99, "cS").finds(&[]);
    foreign().serve(5, "S").finds(&[OUTAGE]);
}

#[test]
fn a_slow_cluster_must_still_serve() {
    let slow = || script().strike("slow", Impact::Slowdown);
    slow().serve(19, "").finds(&[]);
    slow().serve(20, "").finds(&[OUTAGE; 3]);
}

#[test]
fn a_healthy_leader_must_keep_its_term() {
    let lasting = || script_with(|all| all.has_lasting_faults = true);
    let without = |member| lasting().kill(member).serve(9, "abcS");
    without("a").elect("b", 2).elect("a", 1).finds(&[]);
    without("bc").elect("b", 2).finds(&[]);
    without("c").elect("b", 2).finds(&["needless-election"]);
    without("c")
        .heal()
        .elect("a", 2)
        .finds(&["needless-election"]);
    let twice = |apart| script().elect("b", 2).serve(apart, "abcS").elect("c", 3);
    twice(60).finds(&[]);
    twice(59).finds(&["needless-election"]);
}

#[test]
fn a_healthy_node_must_stay_ready() {
    let found = ["healthy-node-not-ready"];
    script()
        .kill("a")
        .node(false, "1")
        .node(true, "2")
        .finds(&found);
    script().node(true, "2").finds(&found);
    script().kill("n").node(false, "1").finds(&[]);
    let restarted = script().kill("ab").heal().serve(9, "abcS");
    restarted.node(false, "1").finds(&[]);
}

#[test]
fn missing_evidence_is_unknown() {
    let malformed = script();
    malformed.recorder.note(PROCESS, "probe", 7.into());
    let lasting = || script_with(|all| all.has_lasting_faults = true);
    for (script, reason) in [
        (malformed, "malformed"),
        (
            lasting()
                .strike("kill", Impact::Slowdown)
                .serve(20, "")
                .heal(),
            "did not leave",
        ),
        (script().serve(1, "bcS"), "a was not seen to write"),
        (
            script_with(|all| all.services.push(Service::Read)),
            "to read",
        ),
        (
            script_with(|all| all.roles.push(Role::Scheduler)),
            "no leader",
        ),
        (script_with(|all| all.nodes = names("nm")), "node m"),
        (lasting().kill("a").serve(5, "abcS").heal(), "did not leave"),
        (
            lasting().kill("ab").serve(9, "abcS").heal(),
            "did not leave",
        ),
    ] {
        let report = script.report();
        assert_eq!(report.verdict, Verdict::Unknown, "{reason}: {report}");
        assert!(report.unknown.unwrap().contains(reason), "{reason}");
    }
    assert_eq!(check(&[]), None);
}
