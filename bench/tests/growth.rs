//! The command line of `bench growth`, as far as it needs no cluster.

use std::process::{Command, Output};

fn list(filter: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_bench"));
    command.args(["growth", "--trireme", "unused", "--list"]);
    command.args(filter).output().expect("bench runs")
}

#[test]
fn a_listed_name_selects_exactly_its_case() {
    let listed = list(&["--only", "Deployment,selector", "--seed", "1"]).stdout;
    let listed = String::from_utf8(listed).unwrap();
    let name = "deployment:Deployment/x.spec.selector.matchLabels";
    assert!(listed.lines().any(|line| line == name), "{listed}");
    assert!(listed.lines().all(|line| line.contains("selector")));
    assert_eq!(
        list(&["--case", name]).stdout,
        format!("{name}\n").as_bytes()
    );
}

#[test]
fn a_filter_that_matches_nothing_is_an_error() {
    assert!(!list(&["--only", "no such field"]).status.success());
}
