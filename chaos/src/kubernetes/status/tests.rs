//! The checkers on scripted histories of the masters a, b and c, and the node n.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use seams::{Finding, PLANTED_FAILURE, Weight};
use serde_json::{Value, json};

use super::event::{Event, HostDuty, PROCESS, Sample, Status};
use super::*;
use crate::checkers::Verdict;
use crate::history::Recorder;
use crate::liveness::{self, Impact, Requirements, Service};

const FALSE_HEALTH: &str = "false-health";
const LINGERING: &str = "lingering-finding";
const UNREPORTED: &str = "unreported-duty";

struct Script {
    recorder: Recorder,
    seconds: Arc<AtomicU64>,
}

fn names(letters: &str) -> Vec<String> {
    letters.chars().map(String::from).collect()
}

fn status(state: &str, findings: Value) -> Status {
    let document = json!({"verdict": {"state": state, "summary": ""}, "findings": findings});
    serde_json::from_value(document).unwrap()
}

fn healthy() -> Status {
    status("Healthy", json!([]))
}

fn with(weight: Weight, code: &str, subject: &str) -> Status {
    let finding = Finding::new(code, weight, PLANTED_FAILURE).of(subject);
    let state = match weight {
        Weight::Note => "Healthy",
        Weight::Warning => "Warning",
        Weight::Fault => "Degraded",
    };
    status(state, json!([finding]))
}

fn warning(code: &str, subject: &str) -> Status {
    with(Weight::Warning, code, subject)
}

fn script() -> Script {
    script_of("abc", healthy())
}

fn script_of(masters: &str, baseline: Status) -> Script {
    let seconds = Arc::new(AtomicU64::new(0));
    let clock = seconds.clone();
    let clock = move || clock.load(Ordering::Relaxed) * 1_000_000_000;
    let recorder = Recorder::in_memory(Arc::new(clock));
    let hosts = Requirements {
        servers: names(masters),
        nodes: names("n"),
        ..Requirements::default()
    };
    let baseline = vec![baseline];
    Script { recorder, seconds }.add(Event::Start { hosts, baseline })
}

impl Script {
    fn add(self, event: Event) -> Script {
        event.record(&self.recorder);
        self
    }

    fn wait(self, seconds: u64) -> Script {
        self.seconds.fetch_add(seconds, Ordering::Relaxed);
        self
    }

    /// A fault of 100 s.
    fn strike(self, fault: &str, impact: Impact) -> Script {
        self.recorder.nemesis(fault, json!({"lasts_ms": 100_000}));
        liveness::record_strike(&self.recorder, fault, impact);
        self
    }

    fn hit(self, fault: &str, hosts: &str) -> Script {
        self.strike(fault, Impact::Hosts(names(hosts)))
    }

    fn probe(self, succeeds: bool) -> Script {
        let probe = liveness::Event::Probe {
            service: Service::Schedule,
            server: None,
            error: (!succeeds).then(|| "timed out".into()),
        };
        probe.record(&self.recorder);
        self
    }

    fn sample(self, master: Option<&str>, status: Result<Status, String>) -> Script {
        let sample = Sample {
            master: master.map(str::to_owned),
            began: Duration::from_nanos(self.recorder.now_ns()),
            status,
        };
        self.add(Event::Sample(sample))
    }

    fn says(self, status: Status) -> Script {
        self.sample(None, Ok(status))
    }

    fn end(self) -> Script {
        self.recorder.nemesis("end", Value::Null);
        self
    }

    fn recover(self) -> Script {
        let ended = self.wait(100).end();
        ended.sample(Some("a"), Ok(healthy())).says(healthy())
    }

    fn plant(self, host: &str, code: &str) -> Script {
        self.add(Event::Planted(duty(host, code)))
    }

    fn withdraw(self, host: &str, code: &str, has_ended: bool) -> Script {
        let duty = duty(host, code);
        self.add(Event::Withdrawn { duty, has_ended }).wait(1)
    }

    fn metric(self, code: &str) -> Script {
        let (node, codes) = ("n".to_owned(), [code.to_owned()].into());
        self.add(Event::Metric { node, codes })
    }

    /// The report of `duties` if there is one, or else that of `status`.
    fn report(self) -> Report {
        check(&self.recorder.take().0).pop().unwrap()
    }

    #[track_caller]
    fn finds(self, kinds: &[&str]) {
        let report = self.report();
        let found = Vec::from_iter(report.anomalies.iter().map(|one| &*one.kind));
        assert_eq!((&found[..], &report.unknown), (kinds, &None), "{report}");
    }
}

fn duty(host: &str, code: &str) -> HostDuty {
    HostDuty {
        host: host.into(),
        code: code.into(),
    }
}

#[test]
fn healthy_is_false_a_minute_into_a_fault_that_takes_the_last_spare_or_a_node() {
    let after = |script: Script, seconds| script.wait(seconds).says(healthy()).recover();
    after(script().hit("kill", "a"), 59).finds(&[]);
    after(script().hit("kill", "a"), 60).finds(&[FALSE_HEALTH]);
    after(script().hit("kill", "a"), 101).finds(&[]);
    after(script().strike("bridge", Impact::SomeMinority), 60).finds(&[FALSE_HEALTH]);
    after(script().hit("node-kill", "n"), 60).finds(&[FALSE_HEALTH]);
    after(script().hit("slow-sync", "a"), 60).finds(&[]);
    let five = || script_of("abcde", healthy()).hit("kill", "a");
    after(five(), 60).finds(&[]);
    after(five().hit("pause", "b"), 60).finds(&[FALSE_HEALTH]);
    after(five().wait(30).hit("pause", "b"), 30).finds(&[]);

    let noticed = script().hit("kill", "a").wait(60).says(warning("x", ""));
    let report = noticed.recover().report();
    assert_eq!(report.verdict, Verdict::Valid);
    assert_eq!(report.counts["judged-in-faults"], 1);
    assert_eq!(report.counts["judged-after-faults"], 2);
}

#[test]
fn healthy_is_false_while_a_probe_keeps_failing() {
    let slow = || script().hit("slow-sync", "a").wait(60);
    let between = |script: Script, before, after| {
        let sampled = script.probe(before).wait(1).says(healthy());
        sampled.wait(1).probe(after).recover()
    };
    between(slow(), false, false).finds(&[FALSE_HEALTH]);
    between(slow(), false, true).finds(&[]);
    between(slow().probe(false), true, false).finds(&[]);
    between(slow().hit("kill", "b"), false, false).finds(&[]);
}

#[test]
fn only_warnings_for_an_operator_may_stay_for_two_minutes() {
    let after = |script: Script, status| {
        let clean = script.end().sample(Some("a"), Ok(healthy()));
        clean.wait(120).sample(None, status)
    };
    let stays = |status| after(script(), Ok(status));
    stays(warning("kms", "a")).finds(&[LINGERING]);
    stays(with(Weight::Note, "events", "a")).finds(&[]);
    stays(warning("voters", "")).finds(&[]);
    stays(with(Weight::Fault, "voters", "")).finds(&[LINGERING]);
    stays(status("Warning", json!([]))).finds(&[LINGERING]);
    after(script(), Err("it crashed".into())).finds(&[LINGERING]);

    let warned = || script_of("abc", warning("kms", "a"));
    after(warned(), Ok(warning("kms", "a"))).finds(&[]);
    after(warned(), Ok(warning("kms", "b"))).finds(&[LINGERING]);
    let of_old_release = || status("Warning", Value::Null);
    after(warned(), Ok(of_old_release())).finds(&[]);
    stays(of_old_release()).finds(&[LINGERING]);

    let late = script().end().wait(119).says(warning("kms", "a"));
    let cleared = late.sample(Some("a"), Ok(healthy())).says(healthy());
    cleared.finds(&[]);
}

#[test]
fn each_failing_duty_of_a_master_needs_its_own_finding() {
    let after = |seconds, status| script().plant("a", "kms").wait(seconds).says(status);
    after(30, warning("kms", "a")).finds(&[]);
    after(60, warning("kms", "a")).finds(&[]);
    after(60, warning("kms", "b")).finds(&[UNREPORTED]);
    after(60, warning("keys", "a")).finds(&[UNREPORTED]);
    let other_error = Finding::new("kms", Weight::Warning, "down").of("a");
    after(60, status("Warning", json!([other_error]))).finds(&[UNREPORTED]);
    let late = after(60, healthy()).wait(1).says(warning("kms", "a"));
    late.finds(&[UNREPORTED]);
    let moved = after(10, healthy()).withdraw("a", "kms", true);
    moved.wait(60).says(healthy()).finds(&[]);
}

#[test]
fn a_node_needs_each_finding_in_its_metric_and_one_in_status() {
    let planted = || script().plant("n", "pods").wait(60);
    let shown = || warning("node-duty", "node n");
    planted().metric("pods").says(shown()).finds(&[]);
    planted().metric("gc").says(shown()).finds(&[UNREPORTED]);
    planted()
        .metric("pods")
        .says(healthy())
        .finds(&[UNREPORTED]);
}

#[test]
fn missing_evidence_is_unknown() {
    let malformed = script();
    malformed.recorder.note(PROCESS, "sample", 7.into());
    let killed = script().hit("kill", "a").wait(60);
    let unsampled = script().plant("a", "kms").withdraw("a", "kms", false);
    for (script, reason) in [
        (malformed, "malformed"),
        (script(), "did not end"),
        (script().end().says(healthy()), "not seen to be clean"),
        (script().recover().says(warning("kms", "a")), "not seen"),
        (killed.sample(None, Err("crash".into())).recover(), "crash"),
        (unsampled.wait(60).says(healthy()), "no report came"),
    ] {
        let report = script.report();
        assert_eq!(report.verdict, Verdict::Unknown, "{reason}: {report}");
        assert!(report.unknown.unwrap().contains(reason), "{reason}");
    }
    assert_eq!(check(&[]), []);
}
