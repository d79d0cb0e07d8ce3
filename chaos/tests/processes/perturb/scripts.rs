//! Operators in shell, with habits that the example lacks: they poll, pause, compute or crash.

use chaos::checkers::Verdict;

use crate::harness::Run;

const PRELUDE: &str = r#"cd "$CHAOS_DIR"; maps=/api/v1/namespaces/default/configmaps
create() { kubectl create configmap "$1"; }
generate() { echo '{"metadata": {"generateName": "own-"}}' | kubectl create --raw $maps -f -; }
watch_until_wanted() {
    kubectl get configmaps --watch --output name > cache &
    until grep -q want cache; do sleep 0.2; done
}"#;
const WANT: [&str; 2] = ["--step", "kubectl create configmap want"];

fn run(only: &str, operator: &str) -> Run {
    run_with_recovery("12", only, operator)
}

fn run_with_recovery(seconds: &str, only: &str, operator: &str) -> Run {
    let script = super::script(&format!("{PRELUDE}\n{operator}\nexec sleep 3600"));
    script.with(&["--only", only, "--recovery", seconds])
}

#[test]
#[ignore = "the operator pauses: make soak"]
fn soak_needs_kubectl_a_retry_after_a_long_backoff_is_awaited() {
    run("lose", "until generate; do sleep 6; done")
        .outcome()
        .must_exit(1, "should not exist");
}

#[test]
#[ignore = "the operator pauses: make soak"]
fn soak_needs_kubectl_a_crash_loop_is_found_although_the_state_is_right() {
    run("kill", "create first || exit")
        .outcome()
        .must_say("kill", Verdict::Invalid, "not-started");
}

#[test]
#[ignore = "the operator pauses: make soak"]
fn soak_needs_kubectl_a_step_lasts_until_the_next_poll() {
    run(
        "kill",
        "until kubectl get configmap want; do sleep 10; done; create result",
    )
    .with(&WANT)
    .outcome()
    .must_exit(0, "writes=1");
}

#[test]
#[ignore = "the operator pauses: make soak"]
fn soak_needs_kubectl_a_step_lasts_while_the_operator_computes() {
    let operator =
        "watch_until_wanted; timeout 14 sh -c 'while :; do :; done'; sleep 0.5; create result";
    // The first recovery period is no longer than `--quiet`.
    for recovery in ["3", "12"] {
        run_with_recovery(recovery, "lose", operator)
            .with(&WANT)
            .outcome()
            .must_exit(0, "writes=1");
    }
}

#[test]
#[ignore = "the operator pauses: make soak"]
fn soak_needs_kubectl_a_delay_from_a_write_finds_a_reliance_on_that_write() {
    let operator = "watch_until_wanted; until grep -q own- cache; do generate; sleep 1; done";
    run("delay:1", operator)
        .with(&WANT)
        .outcome()
        .must_exit(1, "--replay delay:1:configmaps:create:")
        .must_count("delay", "passed");
}

#[test]
#[ignore = "the operator pauses: make soak"]
fn soak_needs_kubectl_the_control_run_clears_an_operator_that_only_pauses() {
    run("lose", "create first; sleep 6; create second")
        .outcome()
        .must_exit(2, "this happens without a perturbation too");
}

#[test]
#[ignore = "the operator pauses: make soak"]
fn soak_needs_kubectl_references_with_different_objects_are_unknown() {
    let dir = tempfile::tempdir().unwrap();
    run(
        "kill:0:create:configmaps:default/first",
        r#"create first; mkdir "$ONCE" && create second"#,
    )
    .env("ONCE", &dir.path().join("once"))
    .outcome()
    .must_exit(2, "only one reference has configmaps default/second");
}

#[test]
#[ignore = "the operator pauses: make soak"]
fn soak_needs_kubectl_gets_and_watches_can_be_stale() {
    let get = r#"while sleep 0.3; do
        case $(kubectl get --raw "$maps/want?resourceVersion=0" 2>&1) in
            *'"kind":"ConfigMap"'*) create result ;;
            *'"want" not found'*) kubectl delete configmap result ;;
        esac
    done"#;
    let watch = r#"list='sendInitialEvents=1&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=1'
    kubectl get --raw "$maps?watch=1&resourceVersion=0&$list" | while read -r event; do
        case $event in
            *'"want"'*) wanted=yes; create result ;;
            *initial-events-end*) [ "$wanted" ] || kubectl delete configmap result ;;
        esac
    done"#;
    for operator in [get, watch] {
        run("stale:1:all:start", operator)
            .with(&WANT)
            .outcome()
            .must_exit(1, "default/result was deleted");
    }
}
