//! Each planted bug of the API server and of disaster recovery is caught by its checker in a real run.

use chaos::checkers::Verdict;

use crate::harness::{Outcome, planted};

/// Runs one workload under one fault, on masters with the bug.
fn run(mutant: &str, workload: &str, fault: &str) -> Outcome {
    planted(mutant, 15)
        .with(&["--workloads", workload, "--faults", fault])
        .with(&["--hollow", "0", "--rate", "30"])
        .outcome()
}

#[track_caller]
fn must_catch(mutant: &str, workload: &str, fault: &str, checker: &str, anomaly: &str) {
    run(mutant, workload, fault).must_say(checker, Verdict::Invalid, anomaly);
}

#[test]
#[ignore = "a whole cluster: make soak"]
fn soak_needs_netns_a_cache_that_is_ready_too_early_serves_stale_lists() {
    must_catch(
        "cache-ready-before-sync",
        "reads",
        "isolate",
        "K2 reads",
        "stale-read",
    );
}

#[test]
#[ignore = "a whole cluster: make soak"]
fn soak_an_early_bookmark_passes_events() {
    must_catch(
        "bookmark-ahead",
        "watches",
        "none",
        "K1 watches",
        "bookmark-ahead",
    );
}

#[test]
#[ignore = "a whole cluster: make soak"]
fn soak_a_restore_without_a_bump_reuses_revisions() {
    must_catch(
        "restore-without-bump",
        "restore",
        "restore",
        "K3 restore",
        "revision-reused",
    );
}

#[test]
#[ignore = "a whole cluster: make soak"]
fn soak_a_server_that_admits_while_it_starts_bypasses_the_policy() {
    must_catch(
        "admission-before-policies",
        "admission",
        "kill",
        "K9 admission",
        "policy-bypassed",
    );
}

#[test]
#[ignore = "a whole cluster: make soak"]
fn soak_a_server_that_ignores_the_level_serves_the_new_minor_early() {
    must_catch(
        "serves-new-minor-early",
        "skew",
        "minor-upgrade",
        "K13 skew",
        "served-early",
    );
}

/// The anomaly depends on which objects are read before the master is replaced.
#[test]
#[ignore = "a whole cluster: make soak"]
fn soak_a_wiped_master_that_founds_a_cluster_serves_it_empty() {
    run("wiped-master-serves-empty", "durability", "wiped-disk")
        .must_say("durability", Verdict::Invalid, "")
        .must_find_any("durability", &["empty-cluster", "lost-write"]);
}
