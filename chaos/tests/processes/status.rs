//! The checkers of `trireme status` on real processes.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use chaos::checkers::Verdict::{Unknown, Valid};

use crate::harness::{kubernetes, on_test_build, planted};

const DUTIES: [&str; 2] = ["--scenario", "kubernetes-duties"];

/// One run shows both that each duty is reported and that the checker can fail.
#[test]
fn needs_containerd_each_duty_is_reported_except_the_one_that_a_planted_bug_hides() {
    planted("duty-unreported", 1)
        .with(&DUTIES)
        .with(&["--masters", "1", "--hollow", "0", "--rate", "2"])
        .outcome()
        .must_find_only("duties", "disk-space of master-1")
        .must_count("duties", "of-nodes")
        .must_say("status", Valid, "");
}

#[test]
fn the_duties_of_a_release_cannot_be_judged() {
    let dir = tempfile::tempdir().unwrap();
    let shipped = dir.path().join("trireme");
    fs::write(&shipped, "#!/bin/sh\n").unwrap();
    fs::set_permissions(&shipped, fs::Permissions::from_mode(0o755)).unwrap();
    kubernetes(1, 1)
        .with(&DUTIES)
        .with(&["--nodes", "0", "--binary", shipped.to_str().unwrap()])
        .outcome()
        .must_exit(2, "cannot make its duties fail")
        .must_say("prerequisites", Unknown, "");
}

#[test]
#[ignore = "three minutes: make soak"]
fn soak_needs_containerd_each_duty_of_three_masters_is_reported() {
    on_test_build(1).with(&DUTIES).must_be_valid();
}

/// `kubernetes-lasting` has the other faults.
#[test]
#[ignore = "ten minutes: make soak"]
fn soak_needs_netns_needs_loops_status_notices_lost_disks_links_and_nodes() {
    for fault in ["full-disk", "bridge", "node-partition", "node-kill"] {
        kubernetes(90, 1)
            .with(&["--scenario", &format!("kubernetes-lasting-{fault}")])
            .with(&["--workloads", "durability"])
            .must_be_valid()
            .must_count("status", "judged-in-faults");
    }
}
