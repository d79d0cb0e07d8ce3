//! A client-side limit on the rate of requests, like client-go's QPS and burst.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use tower::{ServiceExt, service_fn};

use crate::transport::Transport;

/// The parameters of a token bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// The time in which it gains a token.
    pub interval: Duration,
    /// The tokens that it holds; at least one.
    pub burst: u32,
}

struct Bucket {
    rate: Rate,
    /// Requests queue for the lock, so they keep their order, and a cancelled one takes no token.
    full_at: Mutex<Instant>,
}

impl Bucket {
    fn new(rate: Rate) -> Self {
        Self {
            rate,
            full_at: Mutex::new(Instant::now()),
        }
    }

    async fn take(&self) {
        let Rate { interval, burst } = self.rate;
        let mut full_at = self.full_at.lock().await;
        let now = Instant::now();
        let credit = interval.saturating_mul(burst.saturating_sub(1));
        let wait = full_at.duration_since(now).saturating_sub(credit);
        if !wait.is_zero() {
            sleep(wait).await;
        }
        *full_at = now.max(*full_at) + interval;
    }
}

/// Delays the requests of a transport and its clones.
pub(crate) fn throttled(inner: Transport, rate: Rate) -> Transport {
    let bucket = Arc::new(Bucket::new(rate));
    Transport::new(service_fn(move |request| {
        let bucket = bucket.clone();
        let response = inner.clone().oneshot(request);
        futures::FutureExt::then(async move { bucket.take().await }, |()| response)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_burst_is_followed_by_the_rate_and_cancelled_requests_are_free() {
        let interval = Duration::from_secs(1);
        let bucket = Bucket::new(Rate { interval, burst: 3 });
        for _ in 0..2 {
            let start = Instant::now();
            for second in [0, 0, 0, 1, 2] {
                bucket.take().await;
                assert_eq!(start.elapsed(), second * interval);
            }
            tokio::time::timeout(interval / 2, bucket.take())
                .await
                .unwrap_err();
            bucket.take().await;
            assert_eq!(start.elapsed(), 3 * interval);
            sleep(60 * interval).await;
        }
    }
}
