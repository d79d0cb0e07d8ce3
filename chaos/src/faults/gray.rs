//! Gray failures: the member keeps running and sends heartbeats, but works badly.

use std::time::Duration;

use harness::Service;
use tokio::time::{Instant, sleep, sleep_until};

/// As on throttled shared storage, and close to the election timeout.
pub(crate) const SLOW_SYNC: Duration = Duration::from_millis(400);
/// Enough for heartbeats, and too little for the load.
pub(crate) const SLOW_LINK_KBIT: u32 = 256;
/// Longer than the election timeout, and much shorter than a Lease.
const STALL: Duration = Duration::from_secs(1);
/// Long enough for the member to catch up.
const STALL_PAUSE: Duration = Duration::from_secs(3);

pub(crate) async fn stall_until(services: &[&Service], end: Instant) {
    while Instant::now() < end {
        let paused = Vec::from_iter(services.iter().map(|service| service.pause()));
        sleep(STALL).await;
        drop(paused);
        sleep_until(end.min(Instant::now() + STALL_PAUSE)).await;
    }
}
