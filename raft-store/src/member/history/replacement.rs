//! Keeps a cluster that was recovered or restored from serving beside its successor.
//!
//! Old members may be a quorum among themselves, so each one asks its peers before it takes part in Raft, and
//! `monitor` keeps asking. The successor only observes its former peers: a copy that is recovered for a drill must
//! not stop the real cluster.

use std::path::Path;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use seams::lock;
use tokio::time::sleep;

use super::in_place;
use crate::blocking;
use crate::lineage::{LINEAGE_FILE, Lineage, Successor};
use crate::member::health::monitor;
use crate::member::membership::identity::Identity;
use crate::member::membership::{advice, old_peers};
use crate::member::{Member, StartError};
use crate::pb::peer::DescribeReply;

/// How long a starting member waits for peers that do not respond.
const START_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval between probes of the members that `recover` left out.
const FORMER_PEERS_INTERVAL: Duration = Duration::from_secs(2);

/// Other clusters that were found, in words for `status`.
#[derive(Default)]
pub(in crate::member) struct Splits {
    pub(in crate::member) at_members: Vec<String>,
    at_former_peers: Vec<String>,
}

/// Fails if a peer belongs to a successor of this member's cluster, or is too old.
pub(in crate::member) async fn check_at_start(member: &Member) -> Result<(), StartError> {
    let (peers, lineage) = (&member.consensus().peers, &member.0.lineage);
    let members = member.members_now();
    let others = members.iter().filter(|other| other.id != member.id());
    let replies: FuturesUnordered<_> = others
        .map(|other| monitor::describe_at(peers, &other.peer_ur_ls))
        .collect();
    let mut replies = std::pin::pin!(replies.take_until(sleep(START_TIMEOUT)));
    while let Some(reply) = replies.next().await {
        let Some(reply) = reply else { continue };
        // Only now is the membership known for certain.
        old_peers::check(member.cluster_id(), &reply)?;
        if let Some(reason) = in_place::follow(member, &reply) {
            return Err(StartError::Directory(reason));
        }
        if let Some(successor) = lineage.successor(member.cluster_id(), &reply) {
            return Err(StartError::Directory(member.yield_to(successor)));
        }
    }
    Ok(())
}

/// Reports former peers that still serve the old cluster: they cannot reach this member.
/// Runs until it is dropped or the member stops.
pub(in crate::member) async fn watch_former_peers(member: Member) {
    let (peers, lineage) = (&member.consensus().peers, &member.0.lineage);
    while !lineage.former_peers.is_empty() {
        let members = member.members_now();
        let is_member = |urls: &Vec<String>| members.iter().any(|known| known.peer_ur_ls == *urls);
        let former = lineage.former_peers.iter().filter(|urls| !is_member(urls));
        let probes = former.map(|urls| async {
            let reply = monitor::describe_at(peers, urls).await?;
            if let Some(reason) = in_place::follow(&member, &reply) {
                member.stop_for_directory(reason);
            }
            let serves = reply.leader != 0 && lineage.has_replaced(member.cluster_id(), &reply);
            serves.then(|| member.found_other_cluster(urls, &reply))
        });
        let Some(found) = monitor::until_stopped(&member, probes.collect()).await else {
            return;
        };
        let mut found: Vec<String> = found.into_iter().flatten().collect();
        found.sort();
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
    /// The problems that `Status` reports beside alarms.
    pub(crate) fn problems(&self) -> Vec<String> {
        let splits = lock(&self.0.splits);
        let paused = self
            .is_paused()
            .then(|| "paused: the disk is full".to_owned());
        let splits = splits.at_members.iter().chain(&splits.at_former_peers);
        paused
            .into_iter()
            .chain(
                self.is_split()
                    .then(|| crate::error::SPLIT_MESSAGE.to_owned()),
            )
            .chain(self.damage_report())
            .chain(splits.cloned())
            .collect()
    }

    /// Stops this member if `reply` comes from its cluster's successor. Returns a description for `status`.
    pub(in crate::member) fn found_other_cluster(
        &self,
        urls: &[String],
        reply: &DescribeReply,
    ) -> String {
        if let Some(reason) = in_place::follow(self, reply) {
            self.stop_for_directory(reason.clone());
            return reason;
        }
        let (own, lineage) = (self.cluster_id(), &self.0.lineage);
        match lineage.successor(own, reply) {
            // A backup that was restored by mistake must not stop a cluster with newer data.
            Some(Successor::Restored(_)) if self.leader().is_some() => {}
            Some(successor) => self.stop_for_directory(self.yield_to(successor)),
            None => {}
        }
        let (urls, other) = (urls.join(","), reply.cluster_id);
        match lineage.has_replaced(own, reply) {
            true if lineage.superseded.iter().any(|old| old.cluster_id == other) => format!(
                "split cluster: the member at {urls} has not followed the restore in place yet. If \
                 this lasts, check that it can reach this member, or stop it"
            ),
            true => format!(
                "split cluster: the member at {urls} still runs in cluster {other:x}, which this \
                 one ({own:x}) has replaced: stop that member"
            ),
            false => format!(
                "split cluster: the member at {urls} belongs to cluster {other:x}, not to this one \
                 ({own:x})"
            ),
        }
    }

    /// Records a recovery, so that this member stays out while the successor is down. Returns why it stops.
    fn yield_to(&self, successor: Successor) -> String {
        let dir = &self.config().data_dir;
        let cluster = match successor {
            Successor::Recovered(cluster) => cluster,
            Successor::Restored(cluster) => {
                return format!(
                    "member {} belongs to another cluster ({:x}) than one of its peers, which was \
                     restored from a backup of it ({cluster:x}). If that restore was a mistake, \
                     stop that peer and start this member again. Otherwise {}",
                    self.name(),
                    self.cluster_id(),
                    advice::rejoin(dir)
                );
            }
        };
        let lineage = Lineage {
            replaced_by: Some(cluster),
            ..self.0.lineage.clone()
        };
        let save = || lineage.save(self.seams().disk.as_ref(), dir, self.id());
        if let Err(error) = blocking::in_place(save) {
            tracing::warn!(%error, "cannot write {LINEAGE_FILE}: do not start this member again");
        }
        recovered_without(&self.0.identity, dir, cluster)
    }
}
