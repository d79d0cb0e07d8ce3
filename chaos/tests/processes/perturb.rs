//! `perturb` finds each planted bug of `examples/widget-operator`, and passes its correct version.

mod scripts;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use chaos::checkers::Verdict;
use nix::sys::signal::Signal;

use crate::harness::{Outcome, Run, WIDGET_DIR, perturb, until};

const APPLY: &str = "kubectl apply --validate=false -f widget.yaml";
const SHRINK: &str = r#"kubectl patch widget sample --type merge -p '{"spec": {"size": 1}}'"#;
const GROW: &str = r#"kubectl patch widget sample --type merge -p '{"spec": {"size": 5}}'"#;
const DELETE: &str = "kubectl delete widget sample";
/// The operator makes 30 writes.
const ALL_STEPS: [&str; 5] = [APPLY, SHRINK, GROW, DELETE, APPLY];

/// A bug, a perturbation that shows it, and a part of the finding.
type Planted = [&'static str; 3];
const HELD_LOCK: Planted = [
    "held-lock",
    "kill:0:create:configmaps:default/sample-shard-0",
    "sample-lock-0 should not exist",
];
const BLIND_RETRY: Planted = [
    "blind-retry",
    "lose:0:create:configmaps:_",
    "configmaps default/licence-",
];
const STALE_LIST: Planted = [
    "stale-list",
    "stale:2:all:start",
    "sample-shard-1 was deleted",
];
const IMPATIENT_CREATE: Planted = [
    "impatient-create",
    "delay:0:configmaps",
    "configmaps default/licence-",
];
const EDGE_TRIGGERED: Planted = [
    "edge-triggered",
    "coalesce:1:widgets.example.com:1",
    "configmaps default/licence-",
];
const UNFENCED_DELETE: Planted = [
    "unfenced-delete",
    "depose:1:delete:configmaps:default/sample-shard-1",
    "sample-shard-1 was deleted",
];
const PLANTED: [Planted; 6] = [
    HELD_LOCK,
    BLIND_RETRY,
    STALE_LIST,
    IMPATIENT_CREATE,
    EDGE_TRIGGERED,
    UNFENCED_DELETE,
];

fn operator() -> PathBuf {
    Path::new(env!("CARGO_BIN_EXE_trireme-chaos")).with_file_name("examples/widget-operator")
}

fn widgets(bug: &str, steps: &[&str]) -> Run {
    let run = perturb()
        .env("OPERATOR", &operator())
        .with(&["--operator", &format!("\"$OPERATOR\" {bug}")])
        .with(&["--manifests", "crd.yaml"]);
    steps
        .iter()
        .fold(run, |run, step| run.with(&["--step", step]))
}

/// The Widget exists from the start.
fn short_run(bug: &str, steps: &[&str], only: &str) -> Run {
    widgets(bug, steps)
        .with(&["--manifests", "widget.yaml", "--only", only])
        .with(&["--hollow", "0", "--quiet", "2", "--jobs", "2"])
}

fn must_find([bug, perturbation, finding]: Planted, steps: &[&str]) -> Outcome {
    let run = short_run(bug, steps, perturbation).with(&["--recovery", "3"]);
    run.outcome().must_exit(1, finding)
}

/// An operator that is a shell command.
fn script(operator: &str) -> Run {
    perturb().with(&["--hollow", "0", "--operator", operator])
}

#[test]
fn a_kill_finds_a_held_lock_and_the_printed_command_replays_it() {
    let outcome = must_find(HELD_LOCK, &[])
        .must_say("kill", Verdict::Invalid, "wrong-state")
        .must_report(">instance-2</text>");
    let junit = fs::read_to_string(outcome.out().join("junit.xml")).unwrap();
    assert!(
        junit.contains(r#"tests="2" failures="1" errors="0""#),
        "{junit}"
    );
    let mut lines = outcome.text.lines();
    let replay = lines
        .find_map(|line| line.strip_prefix("  replay: "))
        .unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-c", replay]).env("OPERATOR", operator());
    let output = shell.current_dir(WIDGET_DIR).output().unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains(HELD_LOCK[2]),
        "{output:?}"
    );
    assert!(outcome.out().join("replay/report.html").exists());
}

#[test]
fn a_lost_response_finds_a_blind_retry() {
    must_find(BLIND_RETRY, &[]);
}

#[test]
fn needs_kubectl_a_stale_restart_finds_a_deletion_that_is_repaired_later() {
    must_find(STALE_LIST, &[SHRINK, GROW]);
}

#[test]
fn delayed_events_find_an_impatient_create() {
    must_find(IMPATIENT_CREATE, &[]);
}

#[test]
fn needs_kubectl_coalesced_events_find_an_edge_triggered_cleanup() {
    must_find(EDGE_TRIGGERED, &[DELETE]);
}

#[test]
fn needs_kubectl_a_deposed_leader_finds_an_unfenced_delete() {
    must_find(UNFENCED_DELETE, &[SHRINK, GROW]);
}

#[test]
fn needs_kubectl_the_correct_operator_passes_the_same_perturbations() {
    let only = PLANTED.map(|[_, perturbation, _]| perturbation).join(",");
    let outcome = short_run("", &[SHRINK, GROW], &only).outcome();
    outcome.must_exit(0, "perturbed=6 planned=6");
}

#[test]
fn needs_kubectl_the_check_runs_while_the_operator_is_down() {
    let check = "! kubectl get configmap sample-lock-0 || { echo '<b>locked'; false; }";
    // The check also runs after the final check, which must therefore wait until the lock is released.
    let is_done = "[ \"$(kubectl get widget sample -o 'jsonpath={.status.size}')\" = 1 ] && \
        ! kubectl get configmap sample-lock-0";
    short_run("", &[SHRINK], "kill:1:create")
        .with(&["--check", check, "--check-interval", "3600"])
        .with(&["--final-check", is_done])
        .outcome()
        .must_say("kill", Verdict::Invalid, "check-failed")
        .must_report("| &lt;b&gt;locked");
}

#[test]
fn a_run_that_perturbs_nothing_is_unknown() {
    let outcome = widgets("", &[])
        .with(&["--hollow", "0", "--quiet", "1"])
        .outcome();
    let outcome = outcome.must_exit(2, "the operator wrote nothing");
    let mut check = Command::new(env!("CARGO_BIN_EXE_trireme-chaos"));
    let output = check.arg("check").arg(outcome.out()).output().unwrap();
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("perturb --replay"),
        "{output:?}"
    );
}

#[test]
fn an_operator_that_never_starts_is_an_error_with_its_output() {
    script("echo no config; exit 1")
        .outcome()
        .must_exit(3, "did not start: it keeps failing\n  | no config");
    script("sleep 3600")
        .with(&["--timeout", "1"])
        .outcome()
        .must_exit(3, "did not start: it read no object");
}

#[test]
fn needs_kubectl_a_reference_that_never_settles_is_an_error_that_names_the_field() {
    script("while :; do kubectl label --overwrite namespace default n=$((n += 1)); done")
        .with(&["--timeout", "10", "--quiet", "60"])
        .outcome()
        .must_exit(3, "did not settle")
        .must_exit(3, "namespaces default: metadata.labels.n is");
}

/// Sends a signal to the tool once the operator has printed its PID, and waits for the end of both.
fn signalled(operator: &str, signal: Signal) -> Outcome {
    let temporary = tempfile::tempdir().unwrap();
    let running = script(operator).env("TMPDIR", temporary.path()).start();
    let log = running.out().join("trials/reference-1/logs/operator.log");
    until("the operator runs", || harness::read_pid(&log).is_some());
    let process = format!("/proc/{}/cmdline", harness::read_pid(&log).unwrap());
    running.signal(signal);
    until("the operator ends", || {
        fs::read(&process).unwrap_or_default().is_empty()
    });
    running.outcome()
}

#[test]
fn an_interrupt_ends_the_operator_and_leaves_a_verdict() {
    signalled(
        "timeout 3600 sh -c 'echo $$; exec sleep 3600'; true",
        Signal::SIGINT,
    )
    .must_exit(130, "interrupted")
    .must_say("coverage", Verdict::Unknown, "");
}

#[test]
fn the_operator_ends_when_the_tool_is_killed() {
    let guarded = r#"until grep -qs "[K]ILL -- -$$" /proc/[0-9]*/cmdline; do sleep 0.1; done"#;
    signalled(
        &format!("{guarded}; echo $$; exec sleep 3600"),
        Signal::SIGKILL,
    );
}

#[test]
#[ignore = "ten minutes: make soak"]
fn soak_needs_kubectl_each_planted_bug_is_found_without_a_hint_at_the_write() {
    for [bug, perturbation, finding] in PLANTED {
        let kind = perturbation.split(':').next().unwrap();
        let run = widgets(bug, &ALL_STEPS).with(&["--only", kind]);
        let outcome = run.outcome().must_exit(1, "replay: ");
        // The output shows only the first of similar findings.
        let all = fs::read_to_string(outcome.out().join("junit.xml")).unwrap();
        assert!(all.contains(finding), "{}", outcome.text);
    }
}

#[test]
#[ignore = "an hour: make soak"]
fn soak_needs_kubectl_the_correct_operator_passes_20_campaigns() {
    let apply = "sed 's/size: 4/size: 2/' widget.yaml | kubectl apply --validate=false -f -";
    for _ in 0..20 {
        widgets("", &[apply, SHRINK, apply, DELETE])
            .with(&["--hollow", "0"])
            .must_be_valid()
            .must_exit(0, "writes=15");
    }
}
