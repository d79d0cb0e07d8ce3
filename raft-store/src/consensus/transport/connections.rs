//! Connections that stay open to every peer, so that an election and its winner wait for no handshake.
//!
//! openraft asks for a new client for each vote. Dialing takes three round trips, more than a vote is given between
//! regions. The member's monitor keeps these connections alive.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use seams::lock;
use tokio::time::{Instant, timeout};

use super::appends::Leading;
use super::peers::{Client, Peers};
use crate::consensus::types::Node;

/// Setting up a connection for appends, unless the round-trip time asks for more.
pub(in crate::consensus) const SETUP_TIMEOUT: Duration = Duration::from_secs(3);
/// A spare connection is replaced at this age: it carries no pings, and firewalls drop idle connections silently.
const SPARE_AGE_MAX: Duration = Duration::from_secs(60);

/// The open connections of one member. Clones share them.
#[derive(Clone)]
pub(crate) struct Connections {
    peers: Peers,
    open: Arc<Mutex<BTreeMap<u64, Open>>>,
}

struct Open {
    urls: Vec<String>,
    client: Client,
    /// An unused connection for appends, and when it was made.
    spare: Option<(Leading, Instant)>,
}

impl Connections {
    pub(in crate::consensus) fn new(peers: Peers) -> Self {
        let open = Arc::default();
        Self { peers, open }
    }

    fn with<T>(&self, target: u64, node: &Node, act: impl FnOnce(&mut Open) -> T) -> T {
        let new = || Open {
            urls: node.peer_urls.clone(),
            client: self.peers.client(target, node),
            spare: None,
        };
        let mut all = lock(&self.open);
        let open = all.entry(target).or_insert_with(new);
        if open.urls != node.peer_urls {
            *open = new();
        }
        act(open)
    }

    /// The shared channel to a peer. A leader sends heartbeats on it and a follower its proposals, so neither
    /// delays the other.
    pub(crate) fn client(&self, target: u64, node: &Node) -> Client {
        self.with(target, node, |open| open.client.clone())
    }

    /// The ID, the URLs and the shared channel of every peer.
    pub(in crate::consensus) fn all(&self) -> Vec<(u64, Vec<String>, Client)> {
        let all = lock(&self.open);
        let peer = |(id, open): (&u64, &Open)| (*id, open.urls.clone(), open.client.clone());
        all.iter().map(peer).collect()
    }

    /// Takes the spare connection for appends, unless the peer has closed it.
    pub(in crate::consensus) fn take_spare(&self, target: u64, node: &Node) -> Option<Leading> {
        // Not `with`: the URLs of a link may be outdated, and must not replace the current ones.
        let mut all = lock(&self.open);
        let open = all.get_mut(&target);
        let open = open.filter(|open| open.urls == node.peer_urls)?;
        let (mut spare, _) = open.spare.take()?;
        drop(all);
        is_open(&mut spare).then_some(spare)
    }

    /// Closes the spare connection to a peer that did not respond.
    pub(crate) fn drop_spare(&self, target: u64, node: &Node) {
        self.with(target, node, |open| open.spare = None);
    }

    /// Opens a spare connection unless there is a good one. Returns whether there is one now.
    pub(crate) async fn renew_spare(&self, target: u64, node: &Node) -> bool {
        let is_good = self.with(target, node, |open| {
            let spare = open.spare.as_mut();
            spare.is_some_and(|(spare, made)| made.elapsed() < SPARE_AGE_MAX && is_open(spare))
        });
        if is_good {
            return true;
        }
        let limit = self.peers.round_trips.deadline(SETUP_TIMEOUT);
        let made = timeout(limit, self.peers.appends(target, node)).await;
        let spare = made.ok().and_then(Result::ok);
        let is_made = spare.is_some();
        self.with(target, node, |open| {
            open.spare = spare.map(|spare| (spare, Instant::now()));
        });
        is_made
    }

    /// Closes the connections to peers that are no longer members.
    pub(crate) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        lock(&self.open).retain(|id, _| is_member(*id));
        self.peers.reported.retain(&is_member);
        self.peers.closed_ports.retain(&is_member);
        self.peers.round_trips.retain(is_member);
    }
}

/// Nothing arrives on an unused connection except its end.
fn is_open(connection: &mut Leading) -> bool {
    connection.next().now_or_never().is_none()
}
