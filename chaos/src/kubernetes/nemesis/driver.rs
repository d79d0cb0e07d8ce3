//! Faults in the CSI calls of a node. Each reports how many calls it hit.

use std::time::Duration;

use anyhow::Result;
use scripted::csi::{Action, Call, Moment, Trap};
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::Code;

use super::Injection;
use crate::kubernetes::checkers::volumes::CALLS_HIT;

/// Other faults may keep the call from coming; the strike then goes on without it.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

const HANGS: [Action; 2] = [Action::Hang(Moment::Before), Action::Hang(Moment::After)];
/// A final error after the effect would break the specification, and excuse the agent from the undo.
const ERRORS: [Action; 5] = [
    Action::Fail(Moment::Before, Code::Internal),
    Action::Fail(Moment::Before, Code::Aborted),
    Action::Fail(Moment::After, Code::DeadlineExceeded),
    HANGS[0],
    HANGS[1],
];

pub(super) async fn kill_agent(mut injection: Injection<'_>) -> Result<Value> {
    let (trap, detail) = catch_call(&mut injection, &HANGS).await?;
    let node = injection.host()?;
    let _down = node.kill().await?;
    injection.hold().await;
    drop(trap);
    Ok(detail)
}

pub(super) async fn kill_driver(mut injection: Injection<'_>) -> Result<Value> {
    let (trap, detail) = catch_call(&mut injection, &HANGS).await?;
    let driver = injection.cluster.driver(&injection.host()?.name)?;
    driver.kill();
    drop(trap);
    injection.hold().await;
    driver.restart()?;
    Ok(detail)
}

pub(super) async fn errors(mut injection: Injection<'_>) -> Result<Value> {
    let (_trap, detail) = catch_call(&mut injection, &ERRORS).await?;
    injection.hold().await;
    Ok(detail)
}

/// Traps a random method with one of the actions, and waits for a call of it.
async fn catch_call(injection: &mut Injection<'_>, actions: &[Action]) -> Result<(Trap, Value)> {
    let call = Call::LIFE_CYCLE[injection.dice.below(Call::LIFE_CYCLE.len())];
    let action = actions[injection.dice.below(actions.len())];
    let driver = injection.cluster.driver(&injection.host()?.name)?;
    let mut trap = driver.trap(&[call], None, action);
    let _ = timeout(CALL_TIMEOUT, trap.sprung()).await;
    let detail = json!({"call": call, "action": format!("{action:?}"), CALLS_HIT: trap.hits()});
    Ok((trap, detail))
}
