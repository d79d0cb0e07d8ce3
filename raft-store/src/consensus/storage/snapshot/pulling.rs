//! The receiver's side of a snapshot from a donor: it ranks the members that the leader names, and fetches the
//! nearest one's checkpoint into the inbox. Only the leader has it installed (`donors`).

use std::io;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use tonic::Streaming;

use super::receiving::Inbox;
use crate::consensus::election::condition::Condition;
use crate::consensus::transport::peers::{Client, Peers};
use crate::pb::peer::{
    DescribeReply, DescribeRequest, Donor, SnapshotChunk, SnapshotFetch, SnapshotOffer,
    SnapshotPull,
};

/// For dialing a peer and two calls, unless the round-trip time asks for more.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Before it sends anything, a donor reads its whole checkpoint for the checksums.
const PREPARATION_TIMEOUT: Duration = Duration::from_secs(600);
/// The pause before each attempt to fetch from one donor. Later attempts resume the transfer.
const BACKOFF_MILLIS: [u64; 3] = [0, 250, 1000];

/// A donor as the receiver sees it. The derived order is that of preference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Distance {
    is_remote: bool,
    round_trip: Duration,
}

impl Distance {
    /// A donor in another region must be clearly nearer than the leader, which is in another region too.
    fn beats(self, leader: Duration) -> bool {
        !self.is_remote || self.round_trip < leader * 3 / 4
    }
}

/// Returns the offer of the checkpoint whose files the inbox then holds; `None` if no donor delivered one.
pub(crate) async fn pull(
    peers: &Peers,
    inbox: &Inbox,
    pull: SnapshotPull,
) -> Option<SnapshotOffer> {
    let leader = Duration::from_micros(pull.leader_round_trip_micros);
    let donors = join_all(pull.donors.iter().map(|donor| measure(peers, donor))).await;
    let mut donors: Vec<_> = donors.into_iter().flatten().collect();
    donors.retain(|(distance, ..)| distance.beats(leader));
    donors.sort_by_key(|(distance, ..)| *distance);
    for (_, id, client) in donors {
        let donor = format!("{id:x}");
        for pause in BACKOFF_MILLIS {
            sleep(Duration::from_millis(pause)).await;
            match fetch(client.clone(), inbox, pull.at_least).await {
                Ok(offer) => {
                    tracing::info!(donor, "fetched a snapshot from a nearer member");
                    return Some(offer);
                }
                Err(error) => tracing::warn!(donor, %error, "could not fetch a snapshot"),
            }
        }
    }
    None
}

/// `None` for a donor that is unreachable or unhealthy.
async fn measure(peers: &Peers, donor: &Donor) -> Option<(Distance, u64, Client)> {
    let client = peers.client_of_urls(Some(donor.id), &donor.peer_urls);
    let (reply, round_trip) = probe(peers, client.clone()).await.ok()?;
    if reply.member_id != donor.id || reply.condition() < Condition::Impaired || reply.disk_full {
        return None;
    }
    let region = reply.placement.map(|placement| placement.region);
    let distance = Distance {
        is_remote: region.as_deref() != peers.region.as_deref(),
        round_trip,
    };
    Some((distance, donor.id, client))
}

/// A peer's description and the round-trip time to it.
pub(crate) async fn probe(
    peers: &Peers,
    mut client: Client,
) -> Result<(DescribeReply, Duration), tonic::Status> {
    let calls = async {
        // The first call dials.
        client.describe(DescribeRequest::default()).await?;
        let sent = Instant::now();
        let reply = client.describe(DescribeRequest::default()).await?;
        Ok((reply.into_inner(), sent.elapsed()))
    };
    let probed = timeout(peers.round_trips.deadline(PROBE_TIMEOUT), calls).await;
    probed.map_err(|_| tonic::Status::unavailable("no response to a probe"))?
}

async fn fetch(donor: Client, inbox: &Inbox, at_least: u64) -> io::Result<SnapshotOffer> {
    inbox.fill(request(donor, inbox, at_least).await?).await
}

/// Asks a peer for what the inbox lacks of a checkpoint that has applied at least this index.
pub(crate) async fn request(
    mut donor: Client,
    inbox: &Inbox,
    at_least: u64,
) -> io::Result<Streaming<SnapshotChunk>> {
    let held = inbox.partial_files().await?;
    let call = donor.fetch_snapshot(SnapshotFetch { at_least, held });
    let chunks = timeout(PREPARATION_TIMEOUT, call).await?;
    Ok(chunks.map_err(io::Error::other)?.into_inner())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_region_comes_first_and_others_must_beat_the_leader() {
        let distance = |is_remote, millis| Distance {
            is_remote,
            round_trip: Duration::from_millis(millis),
        };
        assert!(distance(false, 9) < distance(true, 5));
        assert!(distance(true, 5) < distance(true, 9));
        let leader = Duration::from_millis(100);
        assert!(distance(false, 200).beats(leader));
        assert!(distance(true, 70).beats(leader));
        assert!(!distance(true, 90).beats(leader));
    }
}
