//! Gray failures: the member keeps running and sends heartbeats, but works badly.

use anyhow::Result;
use harness::cluster::Effect::{DropLargeInbound, DropLargeOutbound};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::Injection;
use super::partition::indexes;
use crate::faults::gray::stall_until;

/// Between the targets and all other hosts, nodes included, in one direction or both.
pub(super) async fn mtu_black_hole(mut injection: Injection<'_>) -> Result<Value> {
    let (targets, mut others) = (indexes(&injection.hosts), injection.cluster.hosts());
    others.retain(|host| !targets.contains(&host.index));
    let (direction, effects) = match injection.dice.below(3) {
        0 => ("outbound", &[DropLargeOutbound][..]),
        1 => ("inbound", &[DropLargeInbound][..]),
        _ => ("both", &[DropLargeOutbound, DropLargeInbound][..]),
    };
    let mut faults = Vec::new();
    for effect in effects {
        faults.push(injection.inject(*effect, &others).await?);
    }
    injection.hold().await;
    for fault in faults {
        injection.heal(fault).await?;
    }
    Ok(json!({"direction": direction}))
}

pub(super) async fn stalls(injection: Injection<'_>) -> Result<Value> {
    let services = Vec::from_iter(injection.hosts.iter().map(|host| host.service()));
    stall_until(&services, Instant::now() + injection.lasts).await;
    Ok(Value::Null)
}
