//! The device as `wg show dump` prints it, and the arguments of `wg set` that bring it in line. No IO.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use ipnet::IpNet;

use super::peers::{Key, Peer};

/// Shorter than NAT routers keep an idle UDP flow. A node cannot tell whether it is behind one.
const KEEPALIVE_SECONDS: &str = "25";
/// The protocol's limit. With keepalives, a working session is renewed after about 120 s.
const SESSION_SECONDS: u64 = 180;

pub(super) struct State {
    pub(super) private_key: Option<Key>,
    pub(super) public_key: Option<Key>,
    pub(super) port: u16,
    peers: BTreeMap<Key, PeerState>,
}

struct PeerState {
    endpoint: Option<SocketAddr>,
    ranges: BTreeSet<IpNet>,
    /// In seconds since 1970; zero before the first.
    last_handshake: i64,
    has_keepalive: bool,
}

impl State {
    pub(super) fn parse(dump: &str) -> Option<Self> {
        let mut lines = dump.lines().map(|line| Vec::from_iter(line.split('\t')));
        let [private_key, public_key, port, ..] = lines.next()?[..] else {
            return None;
        };
        let peer = |fields: Vec<&str>| {
            let [key, _, endpoint, ranges, handshake, _, _, keepalive, ..] = fields[..] else {
                return None;
            };
            let state = PeerState {
                endpoint: endpoint.parse().ok(),
                ranges: ranges.split(',').filter_map(|it| it.parse().ok()).collect(),
                last_handshake: handshake.parse().ok()?,
                has_keepalive: keepalive == KEEPALIVE_SECONDS,
            };
            Some((Key::parse(key)?, state))
        };
        Some(Self {
            private_key: Key::parse(private_key),
            public_key: Key::parse(public_key),
            port: port.parse().ok()?,
            peers: lines.map(peer).collect::<Option<_>>()?,
        })
    }

    /// `now` is in seconds since 1970, the only clock in which the device reports.
    pub(super) fn has_session(&self, peer: &Key, now: i64) -> bool {
        let last = self.peers.get(peer).map_or(0, |it| it.last_handshake);
        last != 0 && now.abs_diff(last) < SESSION_SECONDS
    }

    /// The arguments for each peer that differs. `previous` is the last wanted state, if known.
    ///
    /// A peer behind NAT is reachable only at the endpoint that the device has learned. So an
    /// endpoint is written only if the wanted one has changed, or the peer has no session.
    pub(super) fn changes(
        &self,
        wanted: &BTreeMap<Key, Peer>,
        previous: &BTreeMap<Key, Peer>,
        now: i64,
    ) -> Vec<Vec<String>> {
        let mut changes = Vec::new();
        for key in self.peers.keys().filter(|key| !wanted.contains_key(key)) {
            changes.push(vec!["peer".into(), String::from(*key), "remove".into()]);
        }
        for (key, peer) in wanted {
            let (found, mut settings) = (self.peers.get(key), Vec::<String>::new());
            if found.is_none_or(|it| it.ranges != peer.ranges) {
                let ranges = Vec::from_iter(peer.ranges.iter().map(IpNet::to_string));
                settings.extend(["allowed-ips".into(), ranges.join(",")]);
            }
            let has_moved = previous
                .get(key)
                .is_some_and(|it| it.endpoint != peer.endpoint);
            if let Some(endpoint) = peer.endpoint
                && found.is_none_or(|it| it.endpoint != peer.endpoint)
                && (has_moved || !self.has_session(key, now))
            {
                settings.extend(["endpoint".into(), endpoint.to_string()]);
            }
            if found.is_none_or(|it| !it.has_keepalive) {
                settings.extend(["persistent-keepalive".into(), KEEPALIVE_SECONDS.into()]);
            }
            if !settings.is_empty() {
                changes.push([vec!["peer".into(), String::from(*key)], settings].concat());
            }
        }
        changes
    }
}
