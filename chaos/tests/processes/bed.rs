//! The scenarios that lose, add and upgrade installed machines.

use crate::harness::{Run, kubernetes, run};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/hosts/bed.sh");

fn on_bed(scenario: &str) -> Run {
    kubernetes(1, 1).with(&["--scenario", scenario, "--bed", SCRIPT])
}

#[test]
fn without_the_script_the_verdict_is_unknown() {
    kubernetes(1, 1)
        .with(&["--scenario", "kubernetes-fencing", "--bed", "missing.sh"])
        .outcome()
        .must_exit(2, "missing.sh is missing");
}

#[test]
fn needs_systemd_a_failing_script_is_not_taken_for_a_violation() {
    kubernetes(1, 1)
        .with(&["--scenario", "kubernetes-fencing", "--bed", "/bin/false"])
        .outcome()
        .must_exit(3, "ended without a verdict");
}

#[test]
fn flags_that_do_not_apply_are_rejected() {
    for (flags, error) in [
        (["--masters", "1"], "needs --masters 3"),
        (["--faults", "kill"], "its own cluster and faults"),
        (["--steps", "backup"], "takes no --steps"),
        (["--workloads", "containers"], "cannot run on the nodes"),
    ] {
        on_bed("kubernetes-fencing")
            .with(&flags)
            .outcome()
            .must_exit(3, error);
    }
    on_bed("kubernetes-operations")
        .with(&["--steps", "dance"])
        .outcome()
        .must_exit(2, "choose from join-master");
    run("kubernetes-fencing,kubernetes-mixed", 1, 1)
        .outcome()
        .must_exit(3, "a command of its own");
    on_bed("kubernetes-mixed")
        .outcome()
        .must_exit(3, "need a scenario on the test bed");
}

#[test]
#[ignore = "takes minutes"]
fn soak_needs_systemd_traffic_leaves_lost_nodes() {
    on_bed("kubernetes-lost-nodes")
        .with(&["--masters", "1"])
        .must_be_valid()
        .must_count("traffic", "region-lost-without-masters-failed");
}

#[test]
#[ignore = "takes minutes"]
fn soak_needs_systemd_a_fenced_pod_moves_and_never_runs_twice() {
    on_bed("kubernetes-fencing")
        .must_be_valid()
        .must_count("K10 identities", "moves");
}

#[test]
#[ignore = "takes minutes"]
fn soak_needs_systemd_a_pool_neither_leaks_nor_duplicates_machines() {
    on_bed("kubernetes-node-pools")
        .must_be_valid()
        .must_count("pools", "created");
}

#[test]
#[ignore = "takes minutes"]
fn soak_needs_systemd_broken_and_good_upgrades_fail_no_request() {
    on_bed("kubernetes-upgrade-apply")
        .must_be_valid()
        .must_count("upgrade", "rollbacks");
}

#[test]
#[ignore = "takes minutes"]
fn soak_needs_systemd_restores_repeat_and_erase_nothing() {
    let steps = "backup,remove-node,restore-without-master+cut,restore-namespace,restore-elsewhere,recover+cut,confirm";
    on_bed("kubernetes-operations")
        .with(&["--steps", steps])
        .must_be_valid()
        .must_count("K10 identities", "handovers");
}
