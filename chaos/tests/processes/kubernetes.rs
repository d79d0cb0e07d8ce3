//! Whole clusters under faults, and the contract of `trireme-chaos run`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use chaos::checkers::Verdict;

use crate::harness::{kubernetes, until};

fn tool(arguments: &[&str], outcome: &crate::harness::Outcome) -> std::process::Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_trireme-chaos"));
    command.args(arguments).arg(outcome.out()).output().unwrap()
}

/// An overloaded machine may not reach the situations of every checker in so short a run.
#[test]
fn needs_netns_needs_loops_mixed_faults_cause_no_violation() {
    let outcome = kubernetes(15, 1)
        .with(&["--scenario", "kubernetes-mixed"])
        .with(&["--workloads", "watches,append,durability,fences"])
        .with(&["--workloads", "replicas,jobs,bindings"])
        .outcome()
        .must_have_no_violation()
        .must_say("process", Verdict::Valid, "")
        .must_say("coverage", Verdict::Valid, "")
        .must_say("liveness", Verdict::Valid, "")
        .must_say("status", Verdict::Valid, "")
        .must_report("power-loss");
    let verdict = outcome.out().join("verdict.json");
    let first = fs::read(&verdict).unwrap();
    fs::remove_file(&verdict).unwrap();
    tool(&["check"], &outcome);
    assert_eq!(fs::read(&verdict).unwrap(), first);
    outcome.must_have_met(&["kill", "pause", "power-loss", "isolate", "bridge", "ring"]);
}

#[test]
fn needs_netns_an_interrupt_during_a_fault_leaves_a_report_and_no_cluster() {
    let run = kubernetes(3600, 1)
        .with(&["--faults", "node-partition", "--workloads", "append"])
        .with(&["--masters", "1", "--hollow", "1", "--pace", "4"])
        .start();
    until("a fault has struck", || {
        let history = fs::read_to_string(run.out().join("history.jsonl"));
        history.is_ok_and(|history| history.contains("node-partition"))
    });
    assert!(run.out().join("hosts").exists());
    run.interrupt();
    let outcome = run.outcome().must_exit(130, "interrupted");
    let outcome = outcome.must_say("process", Verdict::Unknown, "");
    assert!(!outcome.out().join("hosts").exists());
    outcome.must_report("node-partition");
}

#[test]
fn a_missing_prerequisite_is_named_and_the_verdict_is_unknown() {
    let empty = tempfile::tempdir().unwrap();
    for (scenario, missing) in [("kubernetes-mixed", "nftables"), ("set-partitions", "root")] {
        kubernetes(5, 1)
            .with(&["--scenario", scenario])
            .env("PATH", empty.path())
            .outcome()
            .must_exit(2, missing)
            .must_say("prerequisites", Verdict::Unknown, "")
            .must_report(missing);
    }
}

#[test]
fn the_binary_of_the_tests_is_known_to_have_planted_bugs() {
    let empty = tempfile::tempdir().unwrap();
    let run = kubernetes(5, 1).with(&["--mutant", "fence-off"]);
    // The next obstacle ends the run before it starts a cluster.
    let outcome = run.env("PATH", empty.path()).outcome();
    outcome.must_exit(2, "nftables");
}

#[test]
fn the_shipped_program_lists_its_choices() {
    let program = env!("CARGO_BIN_EXE_trireme-chaos");
    for (arguments, expected) in [
        (&["scenarios"][..], "kubernetes-mixed"),
        (&["scenarios"], "append-partitions"),
        (&["faults"], "power-loss"),
        (&["workloads"], "watches"),
        (&["completion", "bash"], "trireme-chaos"),
    ] {
        let output = Command::new(program).args(arguments).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success() && text.contains(expected), "{text}");
    }
}

#[test]
fn bad_input_fails_before_anything_starts() {
    let dir = tempfile::tempdir().unwrap();
    let shipped = dir.path().join("trireme");
    fs::write(&shipped, "#!/bin/sh\n# TRIREME_MUTANT\n").unwrap();
    fs::set_permissions(&shipped, fs::Permissions::from_mode(0o755)).unwrap();
    let shipped = shipped.to_str().unwrap();
    for (arguments, message) in [
        (
            &["--binary", shipped, "--mutant", "fence-off"][..],
            "has no planted bugs",
        ),
        (&["--mutant", "typo"], "choose from"),
        (&["--faults", "typo"], "no fault is called typo"),
        (&["--workloads", "typo"], "no workload is called typo"),
        (&["--scenario", "kubernetes-typo"], "no scenario"),
        (
            &["--scenario", "set-none", "--check", "true"],
            "need a kubernetes-*",
        ),
        (&["--scenario", "set-gray", "--members", "1"], "two members"),
        (
            &["--scenario", "set-partitions", "--members", "1"],
            "two members",
        ),
        (&["--scenario", "set-none", "--members", "0"], "one member"),
        (&["--manifests", "/nonexistent"], "/nonexistent"),
    ] {
        let outcome = kubernetes(5, 1).with(arguments).outcome();
        assert!(!outcome.must_exit(3, message).out().exists(), "{message}");
    }
}

#[test]
fn a_run_of_the_store_leaves_a_report_and_exports_its_history() {
    let outcome = kubernetes(2, 1)
        .with(&["--scenario", "append-none", "--members", "1"])
        .outcome()
        .must_have_no_violation()
        .must_report("append-none");
    let export = tool(&["export", "--elle"], &outcome);
    let files = String::from_utf8(export.stdout).unwrap();
    let history = fs::read_to_string(files.lines().next().unwrap()).unwrap();
    assert!(history.contains("append"));
}

#[test]
#[ignore = "a whole cluster: make soak"]
fn soak_all_masters_switch_to_the_next_minor_while_leaders_die() {
    let run = kubernetes(60, 1).with(&["--scenario", "kubernetes-minor-upgrade"]);
    run.must_be_valid();
}

/// The leaders of the store, the controllers and the scheduler are killed, paused, cut off and restarted repeatedly.
#[test]
#[ignore = "45 minutes: make soak"]
fn soak_needs_netns_leaders_fail_in_turn() {
    for story in [
        "leaders-killed",
        "leaders-paused",
        "leaders-isolated",
        "rolling-restart",
    ] {
        let scenario = format!("kubernetes-{story}");
        let run = kubernetes(600, 1).with(&["--scenario", &scenario]);
        run.must_be_valid();
    }
}

#[test]
#[ignore = "about an hour: make soak"]
fn soak_needs_netns_needs_loops_a_million_operations_under_mixed_faults() {
    let mut operations = 0;
    for seed in 1.. {
        let outcome = kubernetes(600, seed)
            .with(&["--rate", "300"])
            .must_be_valid()
            .must_count("liveness", "checked-ms");
        let history = fs::read_to_string(outcome.out().join("history.jsonl")).unwrap();
        operations += history.matches(r#""type":"invoke""#).count();
        println!("{operations} operations after seed {seed}");
        if operations >= 1_000_000 {
            break;
        }
    }
}
