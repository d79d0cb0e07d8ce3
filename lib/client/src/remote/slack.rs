//! The client's side of [`api::slack`].

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use api::slack::{DEFERRABLE, HEADER, MAX, NODE_PREFIX, POLLED_HEADER, TUNNELS_HEADER};
use http::HeaderMap;
use http::uri::Authority;
use hyper::rt::{Sleep, Timer};
use hyper_util::rt::TokioTimer;
use tokio::sync::watch;

use super::polls::Polls;

/// Makes the ping interval longer than the 12 s that may pass between two Lease renewals.
const RENEWAL_JITTER: Duration = Duration::from_secs(2);

/// The slack that a server named last, and its other hints. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Slack(pub(super) Arc<Hints>);

#[derive(Debug, Default)]
pub(super) struct Hints {
    millis: AtomicU64,
    pub(super) home: watch::Sender<Option<String>>,
    pub(super) polls: Polls,
    pub(super) node: OnceLock<String>,
}

impl Slack {
    /// Zero until a server names one.
    pub fn get(&self) -> Duration {
        Duration::from_millis(self.0.millis.load(Ordering::Relaxed))
    }

    pub(super) fn set(&self, slack: Duration) {
        self.0
            .millis
            .store(slack.min(MAX).as_millis() as u64, Ordering::Relaxed);
    }

    pub(super) fn observe(&self, server: &Authority, headers: &HeaderMap) {
        let millis = headers
            .get(HEADER)
            .and_then(|value| value.to_str().ok()?.parse().ok());
        let Some(millis) = millis else { return };
        self.set(Duration::from_millis(millis));
        let is_home = headers
            .get(TUNNELS_HEADER)
            .is_some_and(|count| count == "1");
        let home = is_home.then(|| format!("https://{server}"));
        if *self.0.home.borrow() != home {
            self.0.home.send_replace(home);
        }
        if let Some(value) = headers.get(POLLED_HEADER) {
            self.0.polls.observe(value);
        }
    }

    /// The ALPN names that mark a handshake as deferrable. ALPN allows 255 bytes for each.
    pub(super) fn deferrable_names(&self) -> impl Iterator<Item = Vec<u8>> {
        let node = self
            .0
            .node
            .get()
            .map(|node| [NODE_PREFIX, node.as_bytes()].concat());
        let node = node.filter(|name| u8::try_from(name.len()).is_ok());
        std::iter::once(DEFERRABLE.to_vec()).chain(node)
    }

    /// With full slack, the responses to renewals replace all pings.
    fn for_pings(&self) -> Duration {
        match self.get() {
            MAX => MAX + RENEWAL_JITTER,
            slack => slack,
        }
    }
}

impl PartialEq for Slack {
    fn eq(&self, other: &Self) -> bool {
        self.get() == other.get()
    }
}

impl Eq for Slack {}

/// hyper fixes the ping interval and timeout when a connection opens. This timer extends both afterwards.
impl Timer for Slack {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        TokioTimer::new().sleep_until(deadline + self.for_pings())
    }

    fn reset(&self, sleep: &mut Pin<Box<dyn Sleep>>, deadline: Instant) {
        TokioTimer::new().reset(sleep, deadline + self.for_pings());
    }

    fn now(&self) -> Instant {
        TokioTimer::new().now()
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join;
    use hyper::client::conn::http2::Builder;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use kube::client::Body;

    use super::*;

    fn announce(slack: &Slack, value: &str) {
        slack.observe(
            &Authority::from_static("a.test"),
            &HeaderMap::from_iter([(HEADER.parse().unwrap(), value.parse().unwrap())]),
        );
    }

    #[test]
    fn slack_is_bounded_and_only_a_number_changes_it() {
        let slack = Slack::default();
        for (value, millis) in [
            ("300", 300),
            ("-1", 300),
            ("", 300),
            ("18446744073709551615", 10_000),
            ("0", 0),
        ] {
            announce(&slack, value);
            slack.observe(&Authority::from_static("a.test"), &HeaderMap::new());
            assert_eq!(slack.get().as_millis(), millis, "{value}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slack_extends_the_ping_interval_and_the_timeout() {
        for (value, seconds) in [("0", 2), ("5000", 12), ("10000", 26)] {
            let (slack, second) = (Slack::default(), Duration::from_secs(1));
            announce(&slack, value);
            let (ours, _silent) = tokio::io::duplex(1 << 16);
            let mut builder = Builder::new(TokioExecutor::new());
            builder
                .timer(slack)
                .keep_alive_interval(second)
                .keep_alive_timeout(second)
                .keep_alive_while_idle(true);
            let (mut sender, connection) = builder.handshake(TokioIo::new(ours)).await.unwrap();
            let start = tokio::time::Instant::now();
            let request = http::Request::get("https://a.test/")
                .body(Body::empty())
                .unwrap();
            assert!(
                join(sender.send_request(request), connection)
                    .await
                    .0
                    .is_err()
            );
            assert_eq!(start.elapsed().as_secs(), seconds);
        }
    }
}
