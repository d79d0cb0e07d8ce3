//! The term check, the deadlines, and what `status` shows of failed calls.

use std::time::Duration;

use super::*;
use crate::provider::memory::{Fault, Memory};
use crate::provider::tests::new_machine;

/// A handle of the term 7, while the store names `current` as the term.
fn machines(memory: &Arc<Memory>, current: Option<i64>) -> Machines {
    let mut config = Config::new(memory.clone());
    config.current_epoch = Some(Arc::new(move || Box::pin(async move { current })));
    let machines = Machines {
        shared: Arc::new(Shared::new(config)),
        cluster: "prod".into(),
        epoch: 7,
    };
    machines.update(|term| term.is_running = true);
    machines
}

fn warnings(machines: &Machines) -> Vec<String> {
    let findings = machines.shared.status.findings("m1");
    findings.into_iter().map(|one| one.message).collect()
}

#[tokio::test]
async fn a_deposed_or_isolated_leader_changes_nothing() {
    for current in [Some(8), None] {
        let memory = Memory::with(&["a"]);
        let machines = machines(&memory, current);
        assert!(matches!(
            machines.power_off("a").await,
            Err(Error::NotLeader)
        ));
        assert!(matches!(machines.delete("a").await, Err(Error::NotLeader)));
        assert!(matches!(
            machines.create(&new_machine("b")).await,
            Err(Error::NotLeader)
        ));
        assert!(memory.state().calls.is_empty());
    }
}

#[tokio::test]
async fn an_invalid_name_never_reaches_the_provider() {
    let memory = Memory::with(&[]);
    for name in ["", "--all", "*", "a b", "../a"] {
        let deleted = machines(&memory, Some(7)).delete(name).await;
        assert!(matches!(deleted, Err(Error::InvalidValue { .. })), "{name}");
    }
    assert!(memory.state().calls.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_failure_is_shown_until_it_is_resolved_or_old() {
    let memory = Memory::with(&["a", "b"]);
    let machines = machines(&memory, Some(7));
    let faults = [
        (Operation::List, Fault::Hang),
        (Operation::PowerOff, Fault::LoseResponse),
    ];
    memory.state().faults.extend(faults);
    machines.list().await.unwrap_err();
    machines.power_off("a").await.unwrap_err();
    machines.power_off("b").await.unwrap_err();
    let hung = "machine provider memory: list: no response within 30s";
    let failed = "machine provider memory: powerOff a and 1 more: injected failure";
    assert_eq!(warnings(&machines), [hung, failed]);
    assert_eq!(machines.power_state("a").await.unwrap(), Power::Off);
    machines.delete("b").await.unwrap();
    assert_eq!(warnings(&machines), [hung]);
    tokio::time::advance(Duration::from_secs(3600)).await;
    assert!(warnings(&machines).is_empty());
}

#[tokio::test]
async fn problems_end_with_their_term() {
    let old = machines(&Memory::with(&[]), Some(7));
    old.report("fencing", Some("paused".into()));
    assert_eq!(warnings(&old), ["fencing: paused"]);
    let new = Machines {
        epoch: 9,
        ..old.clone()
    };
    new.update(|term| term.is_running = true);
    old.report("fencing", Some("late".into()));
    assert!(warnings(&new).is_empty());
}
