//! The leader's side of a snapshot for a member in another region: a nearer member, the donor, supplies the files.
//!
//! 1. The leader names the members whose hash equals its own.
//! 2. The receiver fetches a checkpoint from the nearest of them (`pulling`), and returns that checkpoint's offer.
//! 3. The leader verifies that the checkpoint ends at an entry of its own log, and offers it under its own vote. The
//!    receiver holds all files, so it installs them as it would the leader's.
//!
//! The check in step 3 is necessary for safety. A deposed leader may lack entries that the donor has applied; the
//! receiver would then acknowledge that leader's different entries at the same indexes.

use std::time::Duration;

use futures::future::join_all;
use seams::Tasks;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;

use super::pulling::{PROBE_TIMEOUT, probe};
use super::sending;
use crate::consensus::storage::log_store::LogStore;
use crate::consensus::storage::state_machine::Snapshot;
use crate::consensus::transport::connections::Connections;
use crate::consensus::transport::peers::{Client, Peers};
use crate::consensus::types::{LogId, Vote, log_id_from_pb, vote_to_pb};
use crate::mvcc::Mvcc;
use crate::pb::peer::{Donor, HashQuery, SnapshotOffer, SnapshotPull, SnapshotReply};

/// The receiver detects stalls itself. A transfer that takes longer than this resumes in the next attempt.
const PULL_TIMEOUT: Duration = Duration::from_secs(3600);

/// Counts the transfers after which a receiver will need the leader's log. Clones share the count.
#[derive(Debug, Clone, Default)]
pub(crate) struct LogHolds(watch::Sender<()>);

impl LogHolds {
    /// The hold lasts until the result is dropped.
    fn hold(&self) -> watch::Receiver<()> {
        self.0.subscribe()
    }

    pub(crate) fn any(&self) -> bool {
        self.0.receiver_count() > 0
    }
}

/// One attempt to bring a snapshot to a member.
pub(crate) struct Transfer<'a> {
    pub(crate) target: u64,
    pub(crate) receiver: Client,
    pub(crate) vote: Vote,
    pub(crate) peers: &'a Peers,
    pub(crate) connections: &'a Connections,
    pub(crate) log: &'a LogStore,
    pub(crate) mvcc: &'a Mvcc,
    pub(crate) tasks: &'a Tasks,
}

/// The receiver's reply, and the last entry of the snapshot that it was given.
type Delivery = (SnapshotReply, Option<LogId>);

impl Transfer<'_> {
    /// Delivers the leader's snapshot, or a donor's that is at least as new.
    pub(crate) async fn run(&self, own: Snapshot) -> Result<Delivery, Status> {
        let last = own.meta.last_log_id;
        let distance = self.distance_if_remote().await?;
        let _hold = distance.map(|_| self.peers.log_holds.hold());
        if let Some((round_trip, last)) = distance.zip(last)
            && let Some(offer) = self.pull(round_trip, last).await?
        {
            match self.install(offer, last).await {
                Ok(delivery) => return Ok(delivery),
                Err(status) => {
                    let reason = status.message();
                    tracing::warn!(reason, "could not use a donor's snapshot");
                }
            }
        }
        let (receiver, throttle) = (self.receiver.clone(), self.peers.throttle.clone());
        let reply = sending::send(receiver, self.vote, own, throttle, self.tasks.clone()).await?;
        Ok((reply, last))
    }

    /// The round-trip time to the receiver, if it is in another region. It is asked directly, since the monitor may
    /// not have reached a new member yet.
    async fn distance_if_remote(&self) -> Result<Option<Duration>, Status> {
        let Some(own) = self.peers.region.as_deref() else {
            return Ok(None);
        };
        let (reply, round_trip) = probe(self.peers, self.receiver.clone()).await?;
        if reply.paused {
            return Err(Status::unavailable("its disk is full"));
        }
        let region = reply.placement.unwrap_or_default().region;
        Ok((!region.is_empty() && region != own).then_some(round_trip))
    }

    /// Has the receiver fetch a checkpoint that reaches `last`. `None` leaves the transfer to the leader.
    async fn pull(
        &self,
        round_trip: Duration,
        last: LogId,
    ) -> Result<Option<SnapshotOffer>, Status> {
        let pull = SnapshotPull {
            at_least: last.index,
            donors: self.donors().await,
            leader_round_trip_micros: u64::try_from(round_trip.as_micros()).unwrap_or(u64::MAX),
        };
        let mut receiver = self.receiver.clone();
        match timeout(PULL_TIMEOUT, receiver.pull_snapshot(pull)).await {
            Ok(Ok(reply)) => Ok(reply.into_inner().offer),
            Ok(Err(status)) => Err(status),
            Err(_) => Err(Status::deadline_exceeded(
                "fetching a snapshot from a donor",
            )),
        }
    }

    /// The other members that have reached the leader's revision with the same hash.
    async fn donors(&self) -> Vec<Donor> {
        let Ok(own) = self.mvcc.hash(0) else {
            return Vec::new();
        };
        let (revision, hash) = (own.revision, own.hash);
        let limit = self.peers.round_trips.deadline(PROBE_TIMEOUT);
        let others = self.connections.all().into_iter();
        let others = others.filter(|(id, ..)| *id != self.target);
        let checks = others.map(|(id, peer_urls, mut client)| async move {
            let reply = timeout(limit, client.hash(HashQuery { revision })).await;
            (reply.ok()?.ok()?.get_ref().hash == hash).then_some(Donor { id, peer_urls })
        });
        join_all(checks).await.into_iter().flatten().collect()
    }

    async fn install(&self, mut offer: SnapshotOffer, own: LogId) -> Result<Delivery, Status> {
        let last = offer.last.as_ref().map(log_id_from_pb);
        let is_ours = |last: LogId| last.index > own.index && self.log.holds(&self.vote, &last);
        if last != Some(own) && !last.is_some_and(is_ours) {
            return Err(Status::aborted("it does not end in this leader's log"));
        }
        offer.vote = Some(vote_to_pb(&self.vote));
        Ok((sending::install(self.receiver.clone(), offer).await?, last))
    }
}
