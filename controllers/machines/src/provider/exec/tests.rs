//! The exec provider with real programs.
#![allow(clippy::disallowed_methods, reason = "observes real processes")]

use std::fs;

use apiserver::testing::eventually;
use serde_json::{Value, json};

use super::*;
use crate::provider::tests::{call, new_machine};

/// The real watchdog is part of the binary, and is tested end to end.
fn exec(programs: Value) -> Exec {
    let programs = client::from_value(programs).unwrap();
    Exec::new("test".into(), programs, &["/bin/sh", "-c", "read line"]).unwrap()
}

fn sh(script: &str) -> Value {
    json!(["/bin/sh", "-c", script])
}

#[tokio::test]
async fn only_a_successful_exact_output_is_a_power_state() {
    for (script, power) in [
        ("echo Chassis Power is off", Some(Power::Off)),
        ("echo shut off; echo", Some(Power::Off)),
        ("echo running", Some(Power::On)),
        ("echo off; exit 1", None),
        ("echo off >&2", None),
        ("echo powering off", None),
        ("echo paused", None),
        ("true", None),
    ] {
        let exec = exec(json!({"powerState": sh(script)}));
        assert_eq!(exec.power_state(&call(), "a").await.ok(), power, "{script}");
    }
}

#[test]
fn a_value_stays_within_its_argument() {
    let exec = exec(json!({
        "machines": {"a1": {"X": "b c; $(X)"}, "a*": {"X": "short"}, "ab*": {"X": "long"}, "e": {"X": ""}},
        "delete": ["/p", "$(X)-f", "--name=$(MACHINE_NAME)", "$$(X)"],
    }));
    let arguments = |name| {
        let invocation = exec
            .programs
            .invocation(Operation::Delete, &call(), Target::Named(name));
        invocation.map(|invocation| invocation.arguments)
    };
    assert_eq!(
        arguments("a1").unwrap(),
        ["b c; $(X)-f", "--name=a1", "$(X)"]
    );
    assert_eq!(arguments("a2").unwrap()[0], "short-f");
    assert_eq!(arguments("abc").unwrap()[0], "long-f");
    assert!(matches!(arguments("e"), Err(Error::InvalidValue { .. })));
    assert!(matches!(arguments("other"), Err(Error::NameNotAllowed)));
}

#[tokio::test]
async fn a_program_gets_its_variables_and_its_errors_lose_their_secrets() {
    let script = "seq 99999 >&2; echo $CLUSTER_NAME $LEADER_EPOCH $MACHINE_NAME $MACHINE_LABELS $JOIN_TOKEN $PASSWORD $URL >&2; exit 3";
    let exec = exec(
        json!({"env": {"PASSWORD": "hunter2\n", "URL": "x://me:p@ss@host"}, "create": sh(script), "delete": ["/absent"], "list": ["/usr/bin/env"]}),
    );
    let error = exec
        .create(&call(), &new_machine("a"))
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.starts_with("/bin/sh failed (exit status: 3)") && error.len() < 500,
        "{error}"
    );
    assert!(
        error.ends_with("prod 7 a disk=ssd [redacted] [redacted] x://me:[redacted]@host"),
        "{error}"
    );
    let env = exec.list(&call()).await.unwrap();
    let names = Vec::from_iter(env.iter().filter_map(|pair| Some(pair.split_once('=')?.0)));
    assert_eq!(
        names,
        [
            "CLUSTER_NAME",
            "HOME",
            "LEADER_EPOCH",
            "PASSWORD",
            "PATH",
            "URL"
        ]
    );
    assert!(
        exec.check_installed()
            .unwrap_err()
            .to_string()
            .contains("/absent")
    );
}

#[tokio::test]
async fn a_list_is_complete_or_an_error() {
    let list = async |script| {
        exec(json!({"list": sh(script), "machines": {"k*": {}}}))
            .list(&call())
            .await
    };
    assert_eq!(
        Vec::from_iter(list("printf 'k1\\tk2\\r\\nother\\n\\n'").await.unwrap()),
        ["k1", "k2"]
    );
    assert_eq!(list("seq -f k%g 30000").await.unwrap().len(), 30_000);
    for script in [
        "echo k1; exit 1",
        "echo k1; kill -9 $$",
        "yes k1",
        "echo '[\"k1\"]'",
    ] {
        assert!(list(script).await.is_err(), "{script}");
    }
}

#[tokio::test]
async fn no_process_outlives_a_finished_or_cancelled_call() {
    for ending in ["exit", "wait"] {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("pid");
        let script = format!("sleep 600 & echo $! >$FILE; {ending}");
        let (exec, call) = (
            exec(json!({"env": {"FILE": file}, "list": sh(&script)})),
            call(),
        );
        let pid = || async { fs::read_to_string(&file).ok()?.trim().parse::<u32>().ok() };
        tokio::select! {
            listed = exec.list(&call) => assert!(listed.is_ok()),
            _ = eventually("the program runs", pid), if ending == "wait" => {}
        }
        let path = format!("/proc/{}/stat", pid().await.unwrap());
        let is_running = || fs::read_to_string(&path).is_ok_and(|stat| !stat.contains(") Z "));
        eventually("its child has ended", || async {
            (!is_running()).then_some(())
        })
        .await;
    }
}
