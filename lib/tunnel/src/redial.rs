//! The delay before a node opens a tunnel again.
//!
//! Tunnels are the least urgent of a node's connections: masters relay through any one of them. In a large
//! cluster they therefore return after the API connections, spread over time.

use std::time::Duration;

use seams::{Backoff, Rng};
use tokio::time::{sleep, timeout};

const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(20));
/// The longest backoff while the node has no tunnel at all, apart from slack. Masters wait somewhat longer for one.
const ISOLATED_RETRY_MAX: Duration = Duration::from_secs(2);
/// The multiples of the slack over which a node's first tunnel, and its further ones, are spread.
const FIRST_SPREAD: u32 = 6;
const FURTHER_SPREAD: u32 = 18;

/// Waits for the next attempt at one address. `isolated` completes once the node has no tunnel to any address.
pub(crate) async fn wait_to_redial(
    failures: u32,
    slack: Duration,
    isolated: impl Future<Output = ()>,
    rng: &dyn Rng,
) {
    let urgent = async {
        sleep(rng.jitter(ISOLATED_RETRY_MAX) + rng.up_to(slack * FIRST_SPREAD)).await;
        isolated.await;
    };
    let delay = rng.jitter(RETRY.nth(failures)) + rng.up_to(slack * FURTHER_SPREAD);
    _ = timeout(delay, urgent).await;
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use seams::SeededRng;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slack_spreads_tunnels_and_an_isolated_node_comes_first() {
        const NEVER: u64 = 1000;
        let rng = SeededRng::new(1);
        // All times are in seconds.
        for (failures, slack, isolated_after, median, longest) in [
            (0, 0, NEVER, 0..=0, 0),
            (20, 0, NEVER, 20..=30, 30),
            (20, 0, 0, 2..=3, 3),
            (0, 10, NEVER, 80..=100, 180),
            (0, 10, 0, 20..=35, 63),
            (20, 10, 70, 70..=70, 70),
        ] {
            let start = Instant::now();
            let nodes = (0..500).map(async |_| {
                let isolated = sleep(Duration::from_secs(isolated_after));
                wait_to_redial(failures, Duration::from_secs(slack), isolated, &rng).await;
                start.elapsed().as_secs()
            });
            let mut delays = join_all(nodes).await;
            delays.sort_unstable();
            assert!(median.contains(&delays[250]), "{median:?}: {delays:?}");
            assert!(delays[499] <= longest, "{longest}: {delays:?}");
        }
    }
}
