//! `--manifests`, `--operator` and `--check`: the user's own workload and invariant.

use std::fs;

use chaos::checkers::Verdict;
use tempfile::TempDir;

use crate::harness::{Run, kubernetes};

/// The object comes before its definition.
const WIDGETS: &str = "
apiVersion: example.com/v1
kind: Widget
metadata: {name: first}
spec: {size: 3}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}
";

/// A controller that copies the widget's size into a ConfigMap. It exits after a failure, to be restarted.
const OPERATOR: &str = r#"size=$(kubectl get widget first -o 'jsonpath={.spec.size}') &&
    kubectl create configmap first "--from-literal=size=$size" && sleep 3600"#;
const INVARIANT: &str = r#"test "$(kubectl get configmap first -o 'jsonpath={.data.size}')" = 3"#;

fn manifests() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("widgets.yaml"), WIDGETS).unwrap();
    dir
}

fn with_operator(run: Run, dir: &TempDir) -> Run {
    run.with(&["--manifests", dir.path().to_str().unwrap()])
        .with(&["--operator", OPERATOR, "--check", INVARIANT])
        .with(&["--check-timeout", "120"])
        // kubectl keeps its cache there.
        .env("HOME", &dir.path().join(".home"))
}

fn small_cluster() -> Run {
    let run = kubernetes(2, 1).with(&["--masters", "1", "--hollow", "0"]);
    run.with(&["--faults", "none", "--workloads", "append"])
}

#[test]
fn needs_kubectl_an_operator_establishes_the_invariant_that_the_check_verifies() {
    let dir = manifests();
    with_operator(small_cluster(), &dir)
        .outcome()
        .must_have_no_violation()
        .must_say("check", Verdict::Valid, "");
}

#[test]
fn a_check_that_stops_passing_is_a_violation_whose_output_is_reported_as_text() {
    let dir = tempfile::tempdir().unwrap();
    let check =
        r#"test -s "$KUBECONFIG" && mkdir "$ONCE" || { printf '<%s>two leaders' b; exit 7; }"#;
    small_cluster()
        .with(&["--check", check, "--final-check", "true"])
        .env("ONCE", &dir.path().join("once"))
        .outcome()
        .must_exit(1, "exit status: 7")
        .must_say("check", Verdict::Invalid, "check-failed")
        .must_report("&lt;b&gt;two leaders");
}

#[test]
fn a_run_whose_operator_never_starts_is_unknown() {
    kubernetes(5, 1)
        .with(&["--masters", "1", "--hollow", "0", "--faults", "none"])
        .with(&["--workloads", "append"])
        .with(&["--operator", "echo no configuration; exit 1"])
        .outcome()
        .must_exit(2, "operator.log (exit status: 1) no configuration");
}

#[test]
fn the_kills_of_a_run_strike_the_operator_too() {
    kubernetes(4, 1)
        .with(&["--masters", "1", "--hollow", "0", "--faults", "kill"])
        .with(&["--workloads", "durability", "--rate", "50"])
        .with(&["--operator", r#"echo >>"$CHAOS_DIR/starts"; sleep 3600"#])
        .with(&[
            "--final-check",
            r#"test "$(wc -l <"$CHAOS_DIR/starts")" -gt 1"#,
        ])
        .outcome()
        .must_say("check", Verdict::Valid, "")
        .must_report(">Operator</text>");
}

#[test]
#[ignore = "three minutes: make soak"]
fn soak_needs_kubectl_needs_netns_needs_loops_unavailability_does_not_fail_a_check() {
    let dir = manifests();
    with_operator(kubernetes(120, 2), &dir).must_be_valid();
}
