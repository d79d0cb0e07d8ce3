//! Looks for the successor or predecessor of this member's cluster at the addresses that it knows.
//!
//! Old members may be a quorum among themselves, so each one asks its peers and the target before it takes part in Raft,
//! and `monitor` keeps asking. A successor probes the members that it left out, which tells them of it.

use std::path::Path;
use std::time::Duration;

use seams::lock;
use tokio::time::sleep;

use super::epochs::epoch_of;
use crate::consensus::types::applied_membership;
use crate::error::SPLIT_MESSAGE;
use crate::member::health::monitor;
use crate::member::membership::identity::Identity;
use crate::member::membership::{advice, old_peers};
use crate::member::{Member, StartError};
use crate::pb::peer::DescribeReply;
use crate::release::CONFINED;

/// The interval between probes of the members that a recovery or restore left out.
const FORMER_PEERS_INTERVAL: Duration = Duration::from_secs(2);

/// Other clusters that were found, in words for `status`.
#[derive(Default)]
pub(in crate::member) struct Splits {
    pub(in crate::member) at_members: Vec<String>,
    at_former_peers: Vec<String>,
}

/// Fails if this member's cluster was replaced, or a peer is too old.
pub(in crate::member) async fn check_at_start(member: &Member) -> Result<(), StartError> {
    member.remember_log_name();
    let (replies, log) = tokio::join!(member.ask_members(), member.fetch_log_at_start());
    // After the peers, whose quorum decides what an entry means.
    if let Some((log, fetched_at)) = log {
        member.learn_from_log(&log, fetched_at);
    }
    for reply in &replies {
        // Only now is the membership known for certain.
        old_peers::check(member.cluster_id(), reply)?;
    }
    member.follow_order().await.map_err(StartError::Directory)
}

/// Tells former peers of this cluster, and reports those that still serve the old one.
/// Runs until it is dropped or the member stops.
pub(in crate::member) async fn watch_former_peers(member: Member) {
    let former_peers = member.lineage().former_peers.clone();
    let mut previous = Vec::new();
    while !former_peers.is_empty() {
        let members = member.members_now();
        let member_urls = Vec::from_iter(members.iter().flat_map(|known| &known.peer_ur_ls));
        let former = former_peers
            .iter()
            .filter(|urls| urls.iter().all(|url| !member_urls.contains(&url)));
        let probes = former.map(|urls| async {
            let reply = member.probe_address(urls).await?;
            member.obey_rivals().await;
            let serves = reply.leader != 0 && member.has_replaced(&reply);
            serves.then(|| member.describe_other_cluster(urls, &reply))
        });
        let Some(found) = monitor::until_stopped(&member, probes.collect()).await else {
            return;
        };
        let mut found: Vec<String> = found.into_iter().flatten().collect();
        found.sort();
        // A cluster that has kept its quorum needs a round to outlive this one.
        let earlier = std::mem::replace(&mut previous, found.clone());
        found.retain(|text| earlier.contains(text));
        let known = std::mem::replace(&mut lock(&member.0.splits).at_former_peers, found.clone());
        for text in found.iter().filter(|text| !known.contains(text)) {
            tracing::error!("{text}");
        }
        sleep(member.seams().clock.until_tick(FORMER_PEERS_INTERVAL)).await;
    }
}

/// Why a member whose cluster was recovered without it does not start.
pub(in crate::member) fn recovered_without(
    identity: &Identity,
    data_dir: &Path,
    successor: u64,
) -> String {
    format!(
        "member {} belongs to another cluster ({:x}) than the one that `trireme recover` made from \
         it ({successor:x}), and must not serve again. To rejoin, {}",
        identity.name,
        identity.cluster_id,
        advice::rejoin(data_dir)
    )
}

impl Member {
    /// The peer URLs at which a restore of the applied state looks for this cluster and those before it.
    ///
    /// There are none before `finalize`: peers of release 0.3.0 cannot vouch for the quorum, so a drill would stop the cluster.
    pub fn known_peer_urls(&self) -> Vec<String> {
        if self.directory_level() < CONFINED {
            return Vec::new();
        }
        let membership = applied_membership(self.mvcc()).unwrap_or_default();
        let members = membership.iter().flat_map(|membership| membership.nodes());
        let mut urls = Vec::from_iter(members.flat_map(|(_, node)| node.peer_urls.clone()));
        urls.extend(self.lineage().former_peers.concat());
        urls
    }

    /// The problems that `Status` reports beside alarms.
    pub(crate) fn problems(&self) -> Vec<String> {
        let splits = lock(&self.0.splits);
        let paused = self
            .is_paused()
            .then(|| "paused: the disk is full".to_owned());
        let splits = splits.at_members.iter().chain(&splits.at_former_peers);
        paused
            .into_iter()
            .chain(self.split_report())
            .chain(self.damage_report())
            .chain(splits.cloned())
            .collect()
    }

    /// Why this member rejects writes, if it does.
    fn split_report(&self) -> Option<String> {
        if !self.is_split() {
            return None;
        }
        Some(match self.original() {
            Some(original) => format!(
                "split cluster: cluster {original:x} still served when a recovery or restore made this one, so this \
                 one accepts no writes"
            ),
            None => SPLIT_MESSAGE.to_owned(),
        })
    }

    /// The ID of the cluster that has outlived this one.
    pub fn original(&self) -> Option<u64> {
        let cluster = self.view().halting_rival()?.cluster;
        (cluster != self.cluster_id()).then_some(cluster)
    }

    /// Whether `peer` belongs to a cluster that this member's has replaced.
    pub(in crate::member) fn has_replaced(&self, peer: &DescribeReply) -> bool {
        let (own, other) = (self.epoch(), epoch_of(peer));
        own.is_related_to(&other) && own.is_later_than(&other)
    }

    /// A text for `status` about the other cluster that responds at `urls`.
    pub(in crate::member) fn describe_other_cluster(
        &self,
        urls: &[String],
        reply: &DescribeReply,
    ) -> String {
        let (urls, own, other) = (urls.join(","), self.cluster_id(), reply.cluster_id);
        let superseded = self.epoch().superseded;
        if !self.has_replaced(reply) || self.original() == Some(other) {
            format!(
                "split cluster: the member at {urls} belongs to cluster {other:x}, not to this one \
                 ({own:x})"
            )
        } else if superseded.iter().any(|old| old.cluster_id == other) {
            format!(
                "split cluster: the member at {urls} has not followed the restore in place yet. If \
                 this lasts, check that it can reach this member, or stop it"
            )
        } else {
            format!(
                "split cluster: the member at {urls} still runs in cluster {other:x}, which this \
                 one ({own:x}) has replaced: stop that member, or this cluster if it is a drill"
            )
        }
    }
}
