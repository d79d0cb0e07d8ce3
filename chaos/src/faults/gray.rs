//! Gray failures: the member keeps running and sends heartbeats, but works badly.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use crate::cluster::Cluster;

/// As on throttled shared storage, and close to the election timeout.
pub(crate) const SLOW_SYNC: Duration = Duration::from_millis(400);
/// Enough for heartbeats, and too little for the load.
pub(crate) const SLOW_LINK_KBIT: u32 = 256;
/// Longer than the election timeout, and much shorter than a Lease.
pub(crate) const STALL: Duration = Duration::from_secs(1);
/// Long enough for the member to catch up.
pub(crate) const STALL_PAUSE: Duration = Duration::from_secs(3);

pub(super) async fn stall_until(cluster: &mut Cluster, member: usize, end: Instant) {
    while Instant::now() < end {
        cluster.pause(member);
        sleep(STALL).await;
        cluster.resume_all();
        sleep_until(end.min(Instant::now() + STALL_PAUSE)).await;
    }
}
