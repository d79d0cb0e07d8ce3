//! A member that starts with other peer URLs than its cluster knows. It has moved, or it is a copy.

use futures::future::join_all;
use tokio::time::{timeout, timeout_at};

use super::changes::PROBE_TIMEOUT;
use crate::error::{Error, Result};
use crate::member::Member;
use crate::pb::etcdserverpb::Member as PbMember;
use crate::pb::peer::{DescribeRequest, MemberChange, member_change::Change};

impl Member {
    /// The leader dials a moved member at its old address, so that member cannot know who leads. It sends its
    /// new peer URLs to every other member; followers reject them. Returns whether the leader accepted them.
    pub(super) async fn publish_new_peer_urls(&self, wanted: &PbMember) -> bool {
        let membership = self.membership();
        let recorded = membership.get_node(&wanted.id).map(|own| &own.peer_urls);
        if wanted.peer_ur_ls.is_empty() || recorded.is_none_or(|urls| *urls == wanted.peer_ur_ls) {
            return false;
        }
        if self.runs_elsewhere(wanted.id, &wanted.peer_ur_ls).await {
            self.stop_for_directory(format!(
                "member {} already runs at {}, so {} is a copy of its data. To move the member, stop it first. To add \
                 one, empty the directory and join",
                self.name(),
                recorded.map(|urls| urls.join(",")).unwrap_or_default(),
                self.config().data_dir.display()
            ));
            return false;
        }
        let consensus = self.consensus();
        let others = membership.nodes().filter(|(id, _)| **id != wanted.id);
        let calls = others.map(|(id, node)| {
            let mut client = consensus.connections.client(*id, node);
            let change = MemberChange {
                change: Some(Change::Publish(wanted.clone())),
                ..MemberChange::default()
            };
            let call = async move { client.change_members(change).await };
            timeout_at(consensus.deadline(), call)
        });
        let replies = join_all(calls).await;
        replies.iter().any(|reply| matches!(reply, Ok(Ok(_))))
    }

    /// On the leader: fails unless the member `id` runs only at its new `urls`, with all entries that it has acknowledged.
    pub(super) async fn check_move(&self, id: u64, urls: &[String]) -> Result<()> {
        if id == self.id() && urls == self.config().advertise_peer {
            return Ok(());
        }
        let consensus = self.consensus();
        let peers = &consensus.peers;
        // An old copy stops at this request.
        let request = DescribeRequest {
            reported_index: peers
                .reported
                .by(id)
                .max(consensus.matched_by(id).unwrap_or(0)),
            ..DescribeRequest::default()
        };
        let mut client = peers.client_of_urls(Some(id), urls);
        let limit = peers.round_trips.deadline(PROBE_TIMEOUT);
        if let Ok(Ok(response)) = timeout(limit, client.describe(request)).await
            && let reply = response.into_inner()
            && (reply.cluster_id, reply.member_id) == (self.cluster_id(), id)
            && !self.runs_elsewhere(id, &reply.advertised_peer_urls).await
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
        let response = self.describe_peer(id, PROBE_TIMEOUT).await;
        response.is_some_and(|response| response.get_ref().advertised_peer_urls != advertised)
    }
}
