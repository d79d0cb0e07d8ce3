//! Gray failures: the member keeps running and sends heartbeats, but works badly.

use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep, sleep_until};

use super::partition::others;
use crate::cluster::Cluster;

/// As on throttled shared storage, and close to the election timeout.
pub(crate) const SLOW_SYNC: Duration = Duration::from_millis(400);
/// Enough for heartbeats, and too little for the load.
pub(crate) const SLOW_LINK_KBIT: u32 = 256;
/// Longer than the election timeout, and much shorter than a Lease.
pub(crate) const STALL: Duration = Duration::from_secs(1);
/// Long enough for the member to catch up.
pub(crate) const STALL_PAUSE: Duration = Duration::from_secs(3);

pub(super) fn slow_syncs(cluster: &Cluster, members: &[usize]) -> Result<()> {
    let mut members = members.iter();
    members.try_for_each(|member| cluster.disk_delay(*member)?.delay_syncs(SLOW_SYNC))
}

pub(super) fn mtu_black_hole(cluster: &mut Cluster, member: usize) -> Result<()> {
    let others = others(cluster, member);
    cluster.network().drop_large_packets(&[member], &others)
}

pub(super) fn slow_link(cluster: &mut Cluster, member: usize) -> Result<()> {
    let others = others(cluster, member);
    let network = cluster.network();
    network.limit_rate(&[member], &others, SLOW_LINK_KBIT)?;
    network.limit_rate(&others, &[member], SLOW_LINK_KBIT)
}

pub(super) async fn stall_until(cluster: &mut Cluster, member: usize, end: Instant) {
    while Instant::now() < end {
        cluster.pause(member);
        sleep(STALL).await;
        cluster.resume_all();
        sleep_until(end.min(Instant::now() + STALL_PAUSE)).await;
    }
}
