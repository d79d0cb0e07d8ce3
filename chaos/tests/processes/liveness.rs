//! The liveness checker on real processes, under faults that stay on.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use chaos::checkers::Verdict::Invalid;

use crate::harness::{kubernetes, run, trireme};

/// A busy machine stalls healthy leaders too, so needless elections are left to the simulation.
#[test]
fn cluster_serves_while_the_disk_of_its_leader_hangs() {
    run("set-lasting-hung-disk", 1, 1)
        .with(&["--liveness-bound", "12"])
        .outcome()
        .must_be_valid_except("needless-election")
        .must_count("liveness", "elections");
}

#[test]
#[ignore = "two minutes: make soak"]
fn soak_a_slow_failover_is_a_violation() {
    kubernetes(1, 1)
        .with(&[
            "--scenario",
            "kubernetes-lasting-pause",
            "--workloads",
            "durability",
        ])
        .with(&["--set", "election-timeout=10s", "--liveness-bound", "3"])
        .outcome()
        .must_say("liveness", Invalid, "write-outage")
        .must_say("liveness", Invalid, "read-outage");
}

/// On a busy machine, the commands of one fault can take longer than the bound, and than the pause before the next.
#[test]
#[ignore = "five minutes: make soak"]
fn soak_needs_netns_a_slow_injection_is_no_outage() {
    let dir = tempfile::tempdir().unwrap();
    let path = std::env::var("PATH").unwrap();
    for (name, seconds) in [("tc", 1), ("nft", 3)] {
        let command = format!("PATH='{path}:/usr/sbin' exec {name} \"$@\"");
        let script = dir.path().join(name);
        fs::write(&script, format!("#!/bin/sh\nsleep {seconds}\n{command}\n")).unwrap();
        fs::set_permissions(&script, Permissions::from_mode(0o755)).unwrap();
    }
    let path = format!("{}:{path}", dir.path().display());
    let masters = kubernetes(1, 1)
        .with(&["--scenario", "kubernetes-lasting"])
        .with(&["--faults", "slow-link,pause"])
        .with(&["--workloads", "durability"]);
    for run in [run("set-lasting-slow-link", 1, 1), masters] {
        run.env("PATH", Path::new(&path)).must_be_valid();
    }
}

#[test]
#[ignore = "25 minutes: make soak"]
fn soak_needs_netns_a_healthy_majority_serves_under_each_lasting_fault() {
    let masters = kubernetes(880, 1).with(&["--scenario", "kubernetes-lasting"]);
    for run in [run("append-lasting", 1, 1), masters] {
        run.must_be_valid().must_count("liveness", "elections");
    }
}

#[test]
fn old_members_need_a_valid_count_and_suitable_faults() {
    for (count, fault, message) in [
        ("4", "kill", "between 1 and"),
        ("1", "upgrade", "one release"),
    ] {
        kubernetes(1, 1)
            .with(&["--old-binary", trireme().to_str().unwrap()])
            .with(&["--old-members", count, "--faults", fault])
            .outcome()
            .must_exit(3, message);
    }
}
