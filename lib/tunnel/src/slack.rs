//! The part of a large cluster's slack that applies to a tunnel. It is less where API calls would fail meanwhile.

use std::time::Duration;

use crate::keepalive::{PING_INTERVAL, SHORT_PING_INTERVAL};

/// The most slack for a critical tunnel.
const CRITICAL_MAX: Duration = Duration::from_millis(500);
/// The most slack for a tunnel without a fallback, which logs and exec depend on.
const LAST_TUNNEL_MAX: Duration = Duration::from_secs(2);

/// The slack that the masters announce, and the node's situation.
pub struct Slack {
    /// Zero in a small cluster.
    pub announced: Duration,
    /// As behind a load balancer.
    pub has_one_address: bool,
    /// Another tunnel is open, or the API connection would notice the failure of this master and move the tunnel.
    pub has_fallback: bool,
    /// Such as webhooks and aggregated API servers.
    pub has_backends: bool,
}

impl Slack {
    /// For [`Handler::ping_interval`](crate::Handler::ping_interval).
    pub fn ping_interval(&self) -> Duration {
        match self.has_fallback {
            true => PING_INTERVAL,
            false => SHORT_PING_INTERVAL,
        }
    }

    /// For [`Handler::slack`](crate::Handler::slack).
    pub fn for_pings(&self) -> Duration {
        match self.has_one_address || self.has_backends && !self.has_fallback {
            true => self.announced.min(CRITICAL_MAX),
            false if self.has_fallback => self.announced,
            false => self.announced.min(LAST_TUNNEL_MAX),
        }
    }

    /// Behind a load balancer, the first replacement may reach the same silent master.
    pub fn for_opening(&self, failures: u32) -> Duration {
        match failures == 0 && self.has_one_address {
            true => self.announced.min(CRITICAL_MAX),
            false => self.announced,
        }
    }

    /// Whether a busy master may delay the handshake.
    pub fn is_deferrable(&self) -> bool {
        !self.announced.is_zero() && !self.has_backends
    }

    /// For [`Links::wait_to_redial`](crate::Links::wait_to_redial).
    pub fn for_redial(&self) -> Duration {
        match self.has_backends || self.has_one_address {
            true => Duration::ZERO,
            false => self.announced,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backends_and_load_balancers_reduce_the_slack() {
        for (has_one_address, has_fallback, has_backends, expected) in [
            (false, false, false, [2000, 9000, 9000]),
            (false, true, true, [9000, 9000, 0]),
            (false, false, true, [500, 9000, 0]),
            (true, false, false, [500, 500, 0]),
        ] {
            let slack = Slack {
                announced: Duration::from_secs(9),
                has_one_address,
                has_fallback,
                has_backends,
            };
            let found = [slack.for_pings(), slack.for_opening(0), slack.for_redial()];
            assert_eq!(found.map(|time| time.as_millis()), expected);
            assert_eq!(slack.for_opening(1), slack.announced);
            assert_eq!(slack.is_deferrable(), !has_backends);
        }
    }
}
