//! Probes every peer periodically: keeps its connections open, measures the round-trip time and the clock offset, and
//! notices when its address has passed to another cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use seams::lock;
use tokio::time::{Instant, sleep, timeout};

use super::clocks::{ClockCheck, Offset};
use crate::consensus::transport::peers::{Client, Peers};
use crate::consensus::types::Node;
use crate::member::Member;
use crate::member::membership::old_peers;
use crate::pb::peer::{DescribeReply, DescribeRequest, Placement};

/// The interval between probes while all peers respond, and otherwise.
const INTERVAL: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// A change of the membership or the leader triggers a probe after this delay.
const CHANGE_DELAY: Duration = Duration::from_millis(50);
/// Includes dialing; it grows with the round-trip time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of probing one peer.
enum Probe {
    Connected(u64, Placement, Option<Offset>),
    /// Only the open connection works, as when a clock is outside the validity of the certificates.
    CannotDial(u64, Option<Offset>),
    /// Another cluster, the other half of this one or too old a release responds at its address; the text is for `status`.
    Problem(String),
    Failed,
}

/// Runs until it is dropped or the member stops.
pub(in crate::member) async fn run(member: Member) {
    let consensus = member.consensus();
    let mut connected = BTreeSet::new();
    let mut clock_check = ClockCheck::default();
    loop {
        let change = consensus.next_change();
        // Others' probes may have told of another epoch, and this also extends the quorum's streak.
        member.obey().await;
        let membership = consensus.membership();
        consensus
            .connections
            .retain(|id| membership.get_node(&id).is_some());
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        consensus.election_timeout.set_voters(&voters);
        let others = membership.nodes().filter(|(id, _)| **id != member.id());
        let probes = others.map(|(id, node)| {
            let may_lead = voters.contains(&member.id());
            probe(&member, *id, node, connected.contains(id), may_lead)
        });
        let Some(probes) = until_stopped(&member, probes.collect()).await else {
            return;
        };
        let (count, mut splits) = (probes.len(), Vec::new());
        let (mut replies, mut offsets) = (BTreeMap::new(), Vec::new());
        for probe in probes {
            match probe {
                Probe::Connected(id, placement, offset) => {
                    replies.insert(id, placement);
                    offsets.extend(offset.filter(|_| voters.contains(&id)));
                }
                Probe::CannotDial(id, offset) => {
                    offsets.extend(offset.filter(|_| voters.contains(&id)));
                }
                Probe::Problem(text) => splits.push(text),
                Probe::Failed => {}
            }
        }
        splits.sort();
        lock(&member.0.splits).at_members = splits;
        connected = replies.keys().copied().collect();
        member.0.impairments.retain_peers(&connected);
        lock(&member.0.damaged_peers).retain(|id| connected.contains(id));
        clock_check.update(&member, &offsets, &voters);
        member.record_placements(replies).await;
        let interval = match connected.len() == count {
            true => INTERVAL,
            false => RETRY_INTERVAL,
        };
        tokio::select! {
            () = sleep(member.seams().clock.until_tick(interval)) => {}
            () = change => sleep(CHANGE_DELAY).await,
        }
    }
}

/// The results of all probes; `None` as soon as one has stopped the member.
///
/// That probe has written to the disk, so this thread is no longer a worker. The runtime may shut down without waiting
/// for it, and a timer would then panic.
pub(in crate::member) async fn until_stopped<F: Future>(
    member: &Member,
    probes: FuturesUnordered<F>,
) -> Option<Vec<F::Output>> {
    let tasks = member.tasks();
    let results: Vec<_> = probes.take_until(tasks.cancelled()).collect().await;
    (!tasks.is_cancelled()).then_some(results)
}

async fn probe(member: &Member, id: u64, node: &Node, is_connected: bool, may_lead: bool) -> Probe {
    let (connections, peers) = (&member.consensus().connections, &member.consensus().peers);
    let client = connections.client(id, node);
    let request = DescribeRequest {
        reported_index: peers.reported.by(id),
        epochs: member.encode_epochs(),
        ..DescribeRequest::default()
    };
    // The first call dials, so its duration is no round-trip time.
    let is_reachable = is_connected
        || describe(peers, client.clone(), request.clone())
            .await
            .is_some();
    let sent = Instant::now();
    let reply = match is_reachable {
        true => describe(peers, client, request).await,
        false => None,
    };
    let round_trip = sent.elapsed();
    if let Some(reply) = &reply {
        member.learn_from_reply(reply);
        member.obey_rivals().await;
    }
    let own = (member.cluster_id(), id);
    match reply {
        Some(reply) if (reply.cluster_id, reply.member_id) == own => {
            member.0.takeover.record_release(&reply);
            if let Err(error) = old_peers::check(member.cluster_id(), &reply) {
                return Probe::Problem(error.to_string());
            }
            if let Some(text) = member.compare_takeovers(&node.name, &reply).await {
                return Probe::Problem(text);
            }
            peers.round_trips.record(id, round_trip);
            peers.reported.record(id, reply.durable_index);
            member.0.impairments.record_peer(id, &reply.impairments);
            let offset = Offset::of(&reply, member.wall_millis(), round_trip);
            member.0.leader_placement.record(id, &reply);
            member.record_peer_damage(&reply);
            member.record_bridge(&reply);
            match reply.paused || !may_lead || connections.renew_spare(id, node).await {
                true => Probe::Connected(id, reply.placement.unwrap_or_default(), offset),
                false => Probe::CannotDial(id, offset),
            }
        }
        Some(reply) if reply.cluster_id != member.cluster_id() => {
            connections.drop_spare(id, node);
            Probe::Problem(member.describe_other_cluster(&node.peer_urls, &reply))
        }
        _ => {
            connections.drop_spare(id, node);
            Probe::Failed
        }
    }
}

/// Asks whoever listens at one of the URLs, on a new connection.
pub(in crate::member) async fn describe_at(
    peers: &Peers,
    urls: &[String],
) -> Option<DescribeReply> {
    let client = peers.client_of_urls(None, urls);
    describe(peers, client, DescribeRequest::default()).await
}

impl Member {
    /// As [`describe_at`], and the two learn of each other's epochs.
    pub(in crate::member) async fn probe_address(&self, urls: &[String]) -> Option<DescribeReply> {
        let peers = &self.consensus().peers;
        let request = DescribeRequest {
            epochs: self.encode_epochs(),
            ..DescribeRequest::default()
        };
        let reply = describe(peers, peers.client_of_urls(None, urls), request).await?;
        self.learn_from_reply(&reply);
        Some(reply)
    }
}

async fn describe(
    peers: &Peers,
    mut client: Client,
    request: DescribeRequest,
) -> Option<DescribeReply> {
    let limit = peers.round_trips.deadline(PROBE_TIMEOUT);
    let reply = timeout(limit, client.describe(request)).await;
    Some(reply.ok()?.ok()?.into_inner())
}
