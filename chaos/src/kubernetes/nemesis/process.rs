//! Killed and paused processes.

use anyhow::Result;
use futures::future::try_join_all;
use serde_json::Value;

use super::Injection;

pub(super) async fn kill(injection: Injection<'_>) -> Result<Value> {
    let _down: Vec<_> = injection.hosts.iter().map(|host| host.kill()).collect();
    try_join_all(injection.hosts.iter().map(|host| host.exited())).await?;
    injection.hold().await;
    Ok(Value::Null)
}

pub(super) async fn pause(injection: Injection<'_>) -> Result<Value> {
    let _paused: Vec<_> = injection.hosts.iter().map(|host| host.pause()).collect();
    injection.hold().await;
    Ok(Value::Null)
}
