//! A member that starts with other URLs than its cluster knows. It has moved, or it is a copy.

use std::collections::BTreeMap;

use futures::future::join_all;
use tokio::time::{sleep, timeout, timeout_at};

use super::belonging::SILENCE;
use super::changes::PROBE_TIMEOUT;
use crate::consensus::transport::peers::Peers;
use crate::consensus::types::applied_membership;
use crate::error::{Error, Result};
use crate::member::health::monitor::describe_at;
use crate::member::{Config, Identity, Member, StartError};
use crate::mvcc::Mvcc;
use crate::pb::etcdserverpb::Member as PbMember;
use crate::pb::peer::{DescribeRequest, MemberChange, member_change::Change};
use crate::rpc::status;

/// Fails if this member has new URLs, and another process responds in its name. It runs before Raft does, since the
/// copy of a sole voter would commit at once.
pub(in crate::member) async fn refuse_copy(
    config: &Config,
    identity: &Identity,
    mvcc: &Mvcc,
    peers: &Peers,
) -> Result<(), StartError> {
    #[cfg(feature = "mutants")]
    if config.mutants.copies_run {
        return Ok(());
    }
    let membership = applied_membership(mvcc).unwrap_or_default();
    let Some(own) = membership
        .as_ref()
        .and_then(|all| all.get_node(&identity.member_id))
    else {
        return Ok(());
    };
    if own.peer_urls == config.advertise_peer && own.client_urls == config.advertise_client {
        return Ok(());
    }
    match describe_at(peers, &own.peer_urls).await {
        Some(reply)
            if (reply.cluster_id, reply.member_id) == (identity.cluster_id, identity.member_id) =>
        {
            Err(StartError::Directory(is_a_copy(config, &own.peer_urls)))
        }
        _ => Ok(()),
    }
}

fn is_a_copy(config: &Config, known_urls: &[String]) -> String {
    format!(
        "member {} already runs at {}, so {} is a copy of its data. To move the member, stop it first. To add one, \
         empty the directory and join",
        config.name,
        known_urls.join(","),
        config.data_dir.display()
    )
}

impl Member {
    /// The leader dials a moved member at its old address, so that member cannot know who leads. It sends its
    /// new peer URLs to every other member; followers reject them. `None` if it has not moved, or leads.
    pub(super) async fn publish_new_peer_urls(&self, wanted: &PbMember) -> Option<Result<()>> {
        let membership = self.membership();
        let recorded = membership.get_node(&wanted.id).map(|own| &own.peer_urls);
        // A leader that stays silent may dial an address that this member's log lacks.
        let is_unheard = self.consensus().contact.silence() >= SILENCE;
        let is_moved = |urls: &&Vec<String>| {
            !wanted.peer_ur_ls.is_empty() && (**urls != wanted.peer_ur_ls || is_unheard)
        };
        let recorded = recorded.filter(is_moved)?;
        if self.runs_elsewhere(wanted.id, &wanted.peer_ur_ls).await {
            self.stop_for_directory(is_a_copy(self.config(), recorded));
            return Some(Err(Error::Stopped));
        }
        let consensus = self.consensus();
        if consensus.is_leader() {
            return None;
        }
        let nodes = membership.nodes();
        let mut others: BTreeMap<_, _> = nodes
            .map(|(id, node)| (*id, node.peer_urls.clone()))
            .collect();
        // The leader may have moved or joined meanwhile, and its followers know where it is.
        for reply in self
            .describe_all(&others.keys().copied().collect())
            .await
            .into_values()
        {
            let leader = reply.members.into_iter().find(|one| one.id == reply.leader);
            others.extend(leader.map(|leader| (leader.id, leader.peer_ur_ls)));
        }
        others.remove(&wanted.id);
        let calls = others.iter().map(|(id, urls)| {
            let mut client = consensus.peers.client_of_urls(Some(*id), urls);
            let change = MemberChange {
                change: Some(Change::Publish(wanted.clone())),
                ..MemberChange::default()
            };
            let call = async move { client.change_members(change).await };
            timeout_at(consensus.deadline(), call)
        });
        let replies = join_all(calls).await;
        let mut refusal = Error::NoLeader;
        for reply in replies.into_iter().flatten() {
            match reply.map_err(|answer| status::error(&answer)) {
                Ok(_) => return Some(Ok(())),
                Err(error @ Error::MemberNameExists) => refusal = error,
                Err(_) => {}
            }
        }
        // Each round dials every member.
        sleep(self.election_timeout()).await;
        Some(Err(refusal))
    }

    /// Stops this process if another one runs in its name at the `urls` that the cluster knows, as after a move while it
    /// was suspended.
    pub(super) async fn stop_if_moved_to(&self, urls: &[String]) {
        let advertised = &self.config().advertise_peer;
        if urls == advertised {
            return;
        }
        let reply = describe_at(&self.consensus().peers, urls).await;
        let is_other = reply.is_some_and(|reply| {
            (reply.cluster_id, reply.member_id) == (self.cluster_id(), self.id())
                && reply.advertised_peer_urls != *advertised
        });
        if is_other {
            self.stop_for_directory(format!(
                "member {} has moved to {}, so {} is out of date. Do not start it again, and do not remove the member",
                self.config().name,
                urls.join(","),
                self.config().data_dir.display()
            ));
        }
    }

    /// On the leader: fails unless the member `id` runs only at its new `urls`, with all entries that it has acknowledged.
    pub(super) async fn check_move(&self, id: u64, urls: &[String]) -> Result<()> {
        if id == self.id() && urls == self.config().advertise_peer {
            return Ok(());
        }
        let consensus = self.consensus();
        let peers = &consensus.peers;
        let describe = async |reported_index| {
            let request = DescribeRequest {
                reported_index,
                ..DescribeRequest::default()
            };
            let mut client = peers.client_of_urls(Some(id), urls);
            let limit = peers.round_trips.deadline(PROBE_TIMEOUT);
            let reply = timeout(limit, client.describe(request)).await.ok()?.ok()?;
            Some(reply.into_inner())
                .filter(|reply| (reply.cluster_id, reply.member_id) == (self.cluster_id(), id))
        };
        let acknowledged = consensus.matched_by(id).unwrap_or(0);
        // An old copy stops at the second request, with the advice to remove the member: wrong if that still runs.
        if let Some(reply) = describe(0).await
            && !self.runs_elsewhere(id, &reply.advertised_peer_urls).await
            && describe(acknowledged.max(peers.reported.by(id)))
                .await
                .is_some()
        {
            return Ok(());
        }
        Err(Error::InvalidArgument(format!(
            "member {id:x} does not respond at {} alone, or has lost entries",
            urls.join(",")
        )))
    }

    /// Whether another process than the one that reports these peer URLs responds at the member's known address. Those of
    /// release 0.3.0 report none, so two of them look like one.
    async fn runs_elsewhere(&self, id: u64, advertised: &[String]) -> bool {
        #[cfg(feature = "mutants")]
        if self.config().mutants.copies_run {
            return false;
        }
        let response = self.describe_peer(id, PROBE_TIMEOUT).await;
        response.is_some_and(|response| response.get_ref().advertised_peer_urls != advertised)
    }
}
