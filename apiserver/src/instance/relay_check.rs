//! Finds the API servers through which others cannot relay. Their nodes must keep a tunnel to every master.
//!
//! A failure may be one-way, and only the caller sees it. So each server probes its peers, and publishes those that
//! fail in its identity Lease.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::doc::Doc;
use api::metadata;
use futures::future::join_all;
use http::uri::Authority;
use seams::{Duty, Evidence, lock};
use tokio::time::{sleep, timeout};
use tunnel::upgrade::ALL_NODES;

use super::Api;
use super::peers::{self, ADDRESS, PREFIX};

/// The annotation with the peers that do not relay for a server: their Leases' names, separated by commas.
pub(crate) const UNREACHABLE: &str = "trireme.io/unreachable-peers";
const INTERVAL: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(8);
/// Two minutes, so that the overload of a mass reconnection does not add tunnels.
const FAILURES_MAX: u32 = 12;

pub(crate) const DUTY: Duty =
    Duty::new("relay-check", "probe the relays of the other API servers").every(INTERVAL);

#[derive(Default)]
pub(crate) struct RelayCheck {
    /// The peers whose last probe failed, by the names of their Leases.
    failing: Mutex<BTreeMap<String, Failures>>,
    is_reported: AtomicBool,
}

/// Consecutive failed probes of one process.
struct Failures {
    acquire_time: String,
    revision: u64,
    count: u32,
}

impl RelayCheck {
    /// Whether a peer reports that it cannot relay through this server.
    pub(crate) fn is_reported(&self) -> bool {
        self.is_reported.load(Ordering::Relaxed)
    }

    /// The value of [`UNREACHABLE`].
    pub(crate) fn unreachable_peers(&self) -> String {
        let failing = lock(&self.failing);
        let lasting = failing
            .iter()
            .filter(|(_, peer)| peer.count >= FAILURES_MAX);
        Vec::from_iter(lasting.map(|(name, _)| name.as_str())).join(",")
    }

    /// Records the failures of one round. One counts only if the peer has renewed its Lease since the last.
    fn record<'a>(&self, failed: impl IntoIterator<Item = (&'a (u64, Doc), io::Error)>) {
        let mut failing = lock(&self.failing);
        let before = std::mem::take(&mut *failing);
        for ((revision, lease), error) in failed {
            let peer = metadata::text(lease, "name");
            let acquire_time = lease.root().text(&["spec", "acquireTime"]);
            let last = before
                .get(peer)
                .filter(|last| last.acquire_time == acquire_time);
            let is_renewed = last.is_some_and(|last| last.revision != *revision);
            let count = last.map_or(0, |last| last.count) + u32::from(is_renewed);
            if is_renewed && count == FAILURES_MAX {
                tracing::warn!(peer, %error, "cannot relay through a master; its nodes will keep a tunnel to every master");
            }
            let failures = Failures {
                acquire_time: acquire_time.into(),
                revision: *revision,
                count,
            };
            failing.insert(peer.into(), failures);
        }
    }
}

/// Runs until it is dropped.
pub(crate) async fn run(api: Arc<Api>, evidence: Evidence) {
    loop {
        evidence.succeeded();
        sleep(api.seams.clock.until_tick(INTERVAL)).await;
        let leases = match api.storage.slack().is_zero() {
            true => Vec::new(),
            false => peers::leases(api.objects()),
        };
        check(&api, leases).await;
    }
}

async fn check(api: &Api, mut leases: Vec<(u64, Doc)>) {
    let own = format!("{PREFIX}{}", api.name);
    // Stock API servers publish no address.
    leases.retain(|(_, lease)| {
        metadata::text(lease, "name") != own && !annotation(lease, ADDRESS).is_empty()
    });
    let is_reported = leases.iter().any(|(_, lease)| {
        annotation(lease, UNREACHABLE)
            .split(',')
            .any(|name| name == own)
    });
    api.relay_check
        .is_reported
        .store(is_reported, Ordering::Relaxed);
    let mut probes = Vec::new();
    for (_, lease) in &leases {
        probes.push(probe(api, annotation(lease, ADDRESS)));
    }
    let results = join_all(probes).await;
    let failed = leases
        .iter()
        .zip(results)
        .filter_map(|(lease, result)| Some((lease, result.err()?)));
    api.relay_check.record(failed);
}

/// Requests a shared relay, and keeps it for scrapes. A peer of an earlier release responds that it has no such tunnel.
async fn probe(api: &Api, address: &str) -> io::Result<()> {
    // This server itself would respond.
    if address
        .parse::<SocketAddr>()
        .is_ok_and(|address| address.ip().is_unspecified())
    {
        return Err(io::Error::other("it advertises a wildcard address"));
    }
    let peer = address.parse::<Authority>().map_err(io::Error::other)?;
    let opening = api.tunnels.directory.open_relay(&peer, ALL_NODES);
    if let Some(connection) = timeout(PROBE_TIMEOUT, opening).await?? {
        api.tunnels.adopt_shared_relay(address.into(), connection);
    }
    Ok(())
}

fn annotation<'d>(lease: &'d Doc, key: &'static str) -> &'d str {
    lease.root().text(&["metadata", "annotations", key])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Server, until};

    const PEER: &str = "apiserver-peer";
    /// Fails without a connection attempt.
    const WILDCARD: &str = "0.0.0.0:0";

    fn lease(revision: u64, acquire_time: &str) -> (u64, Doc) {
        let mut lease = Doc::new();
        lease.set_path(&["metadata", "name"], PEER);
        lease.set_path(&["metadata", "annotations", ADDRESS], WILDCARD);
        lease.set_path(&["spec", "acquireTime"], acquire_time);
        (revision, lease)
    }

    #[test]
    fn only_a_live_peer_that_keeps_failing_is_unreachable() {
        const NEVER: u64 = 100;
        for (dies_at, restarts_at, responds_at, expected) in [
            (NEVER, NEVER, NEVER, PEER),
            (10, NEVER, NEVER, ""),
            (NEVER, 10, NEVER, ""),
            (NEVER, NEVER, 10, ""),
            (NEVER, NEVER, 19, ""),
        ] {
            let state = RelayCheck::default();
            for round in 0..20_u64 {
                let lease = lease(
                    round.min(dies_at),
                    if round < restarts_at { "a" } else { "b" },
                );
                let failure = (&lease, io::Error::other("refused"));
                state.record((round != responds_at).then_some(failure));
            }
            assert_eq!(
                state.unreachable_peers(),
                expected,
                "{dies_at} {restarts_at} {responds_at}"
            );
        }
    }

    #[tokio::test]
    async fn a_server_publishes_unreachable_peers_and_follows_reports_about_itself() {
        let server = Server::start().await;
        let api = &*server.api;
        until("its Lease names the peer", || async {
            for revision in 0..=u64::from(FAILURES_MAX) {
                check(api, vec![lease(revision, "a")]).await;
            }
            let leases = peers::leases(api.objects());
            leases
                .iter()
                .any(|(_, lease)| annotation(lease, UNREACHABLE) == PEER)
        })
        .await;
        for (suffix, expected) in [("", true), ("-2", false)] {
            let mut report = lease(1, "a");
            let names = format!("{PREFIX}third,{PREFIX}{}{suffix}", api.name);
            report
                .1
                .set_path(&["metadata", "annotations", UNREACHABLE], &names);
            check(api, vec![report]).await;
            assert_eq!(api.relay_check.is_reported(), expected, "{names}");
        }
    }
}
