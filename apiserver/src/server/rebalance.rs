//! Asks the clients of a load balancer to reconnect, once each, after an API server has joined or restarted.
//!
//! `goaway-chance` alone moves busy clients, but a kubelet sends so few requests that it would stay for hours.

use std::net::IpAddr;
use std::time::Duration;

use http::Uri;
use seams::lock;
use tokio::time::Instant;

use crate::instance::Api;

/// For the new server to become ready, and for balancers to notice that.
const HOLD: Duration = Duration::from_secs(60);
/// Reconnections are spread over this time after the hold.
const WINDOW: Duration = Duration::from_secs(120);
/// The resolution of `goaway-chance`.
const STEPS: u64 = 1 << 32;

/// The schedule of one connection.
#[derive(Clone, Copy)]
pub(super) struct Rebalance {
    connected: Instant,
    /// From a server's arrival to this connection's turn.
    delay: Duration,
    /// The client is an agent of a large cluster: its handshake was deferrable.
    is_paced: bool,
}

impl Rebalance {
    /// `None` with a `goaway-chance` of 0, which turns all rebalancing off.
    pub(super) fn new(api: &Api, is_paced: bool) -> Option<Self> {
        (api.goaway_chance > 0.0).then(|| Self {
            connected: Instant::now(),
            delay: HOLD + api.seams.rng.up_to(WINDOW),
            is_paced,
        })
    }

    /// Whether an HTTP/2 request for `uri` should get a GOAWAY.
    pub(super) fn should_reconnect(self, api: &Api, uri: &Uri) -> bool {
        let virtual_ip = api.placement.get().and_then(|it| it.virtual_ip);
        let is_balanced = may_be_balanced(uri, &api.addresses.default, virtual_ip);
        let is_drawn = api.seams.rng.below(STEPS) < (api.goaway_chance * STEPS as f64) as u64;
        if is_drawn && self.allows_random_goaway(is_balanced) {
            return true;
        }
        is_balanced && self.is_due(lock(&api.peers).last_arrival, Instant::now())
    }

    /// Whether `goaway-chance` applies. An agent that chooses its master would only leave it and return.
    fn allows_random_goaway(self, is_balanced: bool) -> bool {
        is_balanced || !self.is_paced
    }

    fn is_due(self, arrival: Option<Instant>, now: Instant) -> bool {
        arrival.is_some_and(|at| self.connected < at + HOLD && now >= at + self.delay)
    }
}

/// A client that names this server or the virtual IP would only come back, or chooses among the servers itself.
fn may_be_balanced(uri: &Uri, advertised: &str, virtual_ip: Option<IpAddr>) -> bool {
    uri.authority().is_some_and(|named| {
        let host = named.host().trim_matches(['[', ']']);
        named.as_str() != advertised && virtual_ip.is_none_or(|ip| host.parse() != Ok(ip))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_waits_for_its_turn_and_its_successor_stays() {
        let (arrival, delay) = (Instant::now(), HOLD * 2);
        let [old, new] = [arrival, arrival + delay].map(|connected| Rebalance {
            connected,
            delay,
            is_paced: false,
        });
        assert!(!old.is_due(None, arrival + delay));
        assert!(!old.is_due(Some(arrival), arrival + HOLD));
        assert!(old.is_due(Some(arrival), arrival + delay));
        assert!(!new.is_due(Some(arrival), arrival + delay * 9));
    }

    #[test]
    fn direct_clients_stay() {
        for (uri, expected) in [
            ("https://192.0.2.1:6443/api", false),
            ("https://[2001:db8::9]:6443/api", false),
            ("https://balancer.test:6443/api", true),
            ("https://10.96.0.1/api", true),
        ] {
            let (uri, virtual_ip) = (Uri::from_static(uri), "2001:db8::9".parse().ok());
            assert_eq!(
                may_be_balanced(&uri, "192.0.2.1:6443", virtual_ip),
                expected,
                "{uri}"
            );
        }
    }

    #[test]
    fn only_paced_agents_that_choose_their_master_get_no_random_goaway() {
        for (is_paced, is_balanced, expected) in [
            (true, false, false),
            (false, false, true),
            (true, true, true),
        ] {
            let connection = Rebalance {
                connected: Instant::now(),
                delay: HOLD,
                is_paced,
            };
            assert_eq!(connection.allows_random_goaway(is_balanced), expected);
        }
    }
}
