//! Gray failures: the member keeps running and sends heartbeats, but works badly.

use std::time::Duration;

use anyhow::Result;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until};

use super::partition::indexes;
use super::{Injection, blocking};
use crate::cluster::{DiskDelay, Network};
use crate::faults::gray::{SLOW_LINK_KBIT, SLOW_SYNC, STALL, STALL_PAUSE};
use crate::kubernetes::cluster::Cluster;

pub(super) async fn hung_disk(injection: Injection<'_>) -> Result<Value> {
    each_disk(&injection, |disk| disk.set_hung(true))?;
    injection.hold().await;
    each_disk(&injection, |disk| disk.set_hung(false))?;
    Ok(Value::Null)
}

pub(super) async fn slow_sync(injection: Injection<'_>) -> Result<Value> {
    each_disk(&injection, |disk| disk.delay_syncs(SLOW_SYNC))?;
    injection.hold().await;
    each_disk(&injection, |disk| disk.delay_syncs(Duration::ZERO))?;
    Ok(Value::Null)
}

/// Between the targets and all other hosts, nodes included, in one direction or both.
pub(super) async fn mtu_black_hole(mut injection: Injection<'_>) -> Result<Value> {
    let (cluster, all) = (injection.cluster, indexes(&injection.cluster.hosts()));
    let (targets, mut others) = (indexes(&injection.hosts), all.clone());
    others.retain(|host| !targets.contains(host));
    let direction = ["outbound", "inbound", "both"][injection.dice.below(3)];
    change_network(cluster, move |network| {
        if direction != "inbound" {
            network.drop_large_packets(&targets, &others)?;
        }
        if direction != "outbound" {
            network.drop_large_packets(&others, &targets)?;
        }
        Ok(())
    })
    .await?;
    injection.hold().await;
    change_network(cluster, move |network| network.pass_large_packets(&all)).await?;
    Ok(json!({"direction": direction}))
}

pub(super) async fn slow_link(injection: Injection<'_>) -> Result<Value> {
    let (cluster, targets) = (injection.cluster, indexes(&injection.hosts));
    let others = indexes(&injection.other_members());
    let all = [&targets[..], &others].concat();
    change_network(cluster, move |network| {
        network.limit_rate(&targets, &others, SLOW_LINK_KBIT)?;
        network.limit_rate(&others, &targets, SLOW_LINK_KBIT)
    })
    .await?;
    injection.hold().await;
    change_network(cluster, move |network| network.restore_rate(&all)).await?;
    Ok(Value::Null)
}

async fn change_network(
    cluster: &Cluster,
    change: impl FnOnce(&Network) -> Result<()> + Send + 'static,
) -> Result<()> {
    let network = cluster.network()?.clone();
    blocking(move || change(&network)).await
}

pub(super) async fn stalls(injection: Injection<'_>) -> Result<Value> {
    let end = Instant::now() + injection.lasts;
    while Instant::now() < end {
        let paused: Vec<_> = injection.hosts.iter().map(|host| host.pause()).collect();
        sleep(STALL).await;
        drop(paused);
        sleep_until(end.min(Instant::now() + STALL_PAUSE)).await;
    }
    Ok(Value::Null)
}

fn each_disk(injection: &Injection<'_>, change: fn(&DiskDelay) -> Result<()>) -> Result<()> {
    let mut hosts = injection.hosts.iter();
    hosts.try_for_each(|host| change(host.disk_delay()?))
}
