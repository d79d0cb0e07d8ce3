//! Each planted bug in fencing, binding, quota, the controllers and the node agent is caught by a named checker.

use chaos::checkers::Verdict::Invalid;

use crate::harness::{Outcome, kubernetes, planted};

/// A run with a planted bug. `flags` are separated by spaces.
fn run_with(mutant: &str, seconds: u32, flags: &str) -> Outcome {
    planted(mutant, seconds)
        .with(&["--hollow", "0"])
        .with(&Vec::from_iter(flags.split(' ')))
        .outcome()
}

#[test]
#[ignore = "runs a cluster with a planted bug"]
fn soak_fence_off_is_caught_by_k4() {
    let flags = "--workloads fences --faults none --members 1";
    run_with("fence-off", 8, flags).must_say("K4 fences", Invalid, "stale-write");
}

#[test]
#[ignore = "runs a cluster with a planted bug"]
fn soak_create_without_expectation_is_caught_by_k5() {
    let flags = "--workloads replicas --faults none --members 1";
    run_with("create-without-expectation", 20, flags).must_say(
        "K5 replicas",
        Invalid,
        "excess-pod",
    );
}

#[test]
#[ignore = "runs a cluster with a planted bug"]
fn soak_no_bind_precondition_is_caught_by_k6() {
    let flags = "--workloads bindings --faults none --members 1";
    run_with("no-bind-precondition", 5, flags).must_say("K6 bindings", Invalid, "rebound-pod");
}

#[test]
#[ignore = "runs a cluster with a planted bug"]
fn soak_quota_in_two_steps_is_caught_by_k7() {
    let flags = "--workloads quota --faults none";
    run_with("quota-in-two-steps", 10, flags).must_say("K7 quota", Invalid, "quota-exceeded");
}

#[test]
#[ignore = "runs a cluster with a planted bug"]
fn soak_collector_trusts_cache_is_caught_by_k8() {
    let flags = "--workloads owners --faults kill --members 1";
    run_with("collector-trusts-cache", 20, flags).must_say("K8 owners", Invalid, "live-owner");
}

/// With one master, the collector must run where the key is wrong.
#[test]
#[ignore = "runs a cluster with a planted bug"]
fn soak_collector_trusts_not_found_is_caught_by_k8() {
    let flags = "--workloads owners --faults wrong-key --members 1";
    run_with("collector-trusts-not-found", 25, flags).must_say("K8 owners", Invalid, "live-owner");
}

#[test]
#[ignore = "runs a cluster with a planted bug"]
fn soak_needs_containerd_agent_starts_from_stale_list_is_caught_by_k10() {
    let flags = "--workloads containers --faults stale-agent";
    let outcome = run_with("agent-starts-from-stale-list", 20, flags);
    outcome.must_say("K10 identities", Invalid, "two-instances");
}

#[test]
#[ignore = "runs real nodes for two minutes"]
fn soak_needs_containerd_identities_survive_cuts_stale_masters_and_fences() {
    let faults = "node-partition,stale-agent,region-fence";
    kubernetes(120, 1)
        .with(&["--workloads", "containers", "--hollow", "0"])
        .with(&["--faults", faults])
        .must_be_valid();
}

#[test]
#[ignore = "runs a cluster with a planted bug"]
fn soak_needs_containerd_agent_forgets_volumes_is_caught_by_k15() {
    let outcome = run_with(
        "agent-forgets-volumes",
        40,
        "--faults kill-in-call --members 1",
    );
    outcome.must_say("K15 volumes", Invalid, "second-node");
}

#[test]
#[ignore = "runs a cluster with a planted bug"]
fn soak_needs_containerd_cleanup_enters_mounts_is_caught_by_k15() {
    let flags = "--workloads volumes --faults none --members 1";
    run_with("cleanup-enters-mounts", 10, flags).must_say("K15 volumes", Invalid, "lost-file");
}

#[test]
#[ignore = "runs real nodes for five minutes"]
fn soak_needs_containerd_volumes_survive_killed_agents_drivers_and_masters() {
    let faults = "kill-in-call,driver-kill,driver-errors,node-kill,node-partition,kill";
    kubernetes(300, 1)
        .with(&["--hollow", "0", "--faults", faults])
        .must_be_valid();
}
