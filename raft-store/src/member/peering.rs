//! What a member asks of the leader, and answers as the leader, beyond Raft.

use std::sync::{Arc, OnceLock};

use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};

use super::Member;
use super::membership::identity::Retired;
use crate::consensus::raft::Pause;
use crate::consensus::replication::peer_server::Local;
use crate::consensus::transport::peers::Client;
use crate::error::{Error, Result};
use crate::pb::etcdserverpb::{
    LeaseKeepAliveResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, Member as PbMember,
};
use crate::pb::peer;
use crate::release::Release;
use crate::rpc::status;

impl Member {
    /// Runs an operation that is harmless to repeat where the leader is: `here` on this member,
    /// or `there` through the leader's peer service. Follows the leader until the deadline.
    pub(super) async fn on_leader<T, H, T2>(
        &self,
        here: impl Fn() -> H,
        there: impl Fn(Client) -> T2,
    ) -> Result<T>
    where
        H: Future<Output = Result<T>>,
        T2: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        self.check_replicating()?;
        let consensus = self.consensus();
        let deadline = consensus.deadline();
        let mut pause = Pause::new(consensus);
        loop {
            let error = if consensus.is_leader() {
                match here().await {
                    Ok(done) => return Ok(done),
                    Err(error) => error,
                }
            } else if let Some((id, leader)) = consensus.leader_client() {
                // The leader may die while it is asked: leave time to ask the next.
                let patience = Instant::now() + consensus.timings.request_timeout / 4;
                let call = consensus.unless_failed(id, there(leader));
                match timeout_at(patience.min(deadline), call).await {
                    Ok(Some(Ok(response))) => return Ok(response.into_inner()),
                    Ok(None) => Error::TimeoutLeaderFail,
                    Ok(Some(Err(answer))) => match status::error(&answer) {
                        // No word of the leader's, but of the connection to it.
                        Error::Remote { code, .. } if code == Code::Unavailable as i32 => {
                            Error::TimeoutConnectionLost
                        }
                        error => error,
                    },
                    Err(_) => Error::Timeout,
                }
            } else {
                Error::NoLeader
            };
            if !passing(&error) {
                return Err(error);
            }
            pause.or_give_up(deadline, error).await?;
        }
    }
}

/// Whether an error may be gone when the next leader is asked.
fn passing(error: &Error) -> bool {
    matches!(
        status::code(error),
        Code::Unavailable | Code::Cancelled | Code::Unknown
    ) || matches!(error, Error::NotLeader)
}

impl Member {
    /// Adds the fields of a description that consensus does not know.
    pub(super) fn complete_description(&self, reply: &mut peer::DescribeReply) {
        reply
            .advertised_peer_urls
            .clone_from(&self.config().advertise_peer);
        reply.disk_full = self.is_disk_short();
        reply.paused = self.is_paused();
        reply.lineage = Some(self.lineage().to_pb());
        reply.epochs = self.encode_epochs();
        reply.quorum_since = self.present_quorum_since();
        reply.placement = Some(self.0.placements.own.to_pb());
        reply.quarantined = self.is_quarantined();
        reply.impairments = self.0.impairments.labels();
        reply.wall_millis = Some(self.wall_millis());
        reply.clock_confirmed = self.0.majority_clock.is_confirmed(&*self.seams().clock);
        self.describe_bridge(reply);
        reply.candidacy = Some(self.candidacy());
    }

    pub(super) fn must_lead(&self) -> Result<()> {
        if self.consensus().is_leader() {
            Ok(())
        } else {
            Err(Error::LeaderChanged)
        }
    }
}

/// The member as its peer service sees it while it is still being put together.
pub(super) struct Late(pub(super) Arc<OnceLock<Member>>);

impl Late {
    fn member(&self) -> Result<&Member> {
        self.0.get().ok_or(Error::NoLeader)
    }
}

#[tonic::async_trait]
impl Local for Late {
    async fn keep_alive(&self, id: i64) -> Result<LeaseKeepAliveResponse> {
        let member = self.member()?;
        member.must_lead()?;
        member.keep_alive_here(id).await
    }

    async fn time_to_live(
        &self,
        request: LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse> {
        let member = self.member()?;
        member.must_lead()?;
        member.time_to_live_here(request).await
    }

    async fn change_members(&self, change: peer::MemberChange) -> Result<peer::MemberChangeReply> {
        self.member()?.change_membership(change).await
    }

    async fn confirmed_members(&self) -> Result<Vec<PbMember>> {
        self.member()?.members(true).await
    }

    async fn roll_call(&self) -> Result<Vec<u64>> {
        Ok(self.member()?.roll_call().await?.into_iter().collect())
    }

    fn check_data(&self) -> Result<()> {
        self.member()?.check_serving()
    }

    fn own_release(&self) -> Option<Release> {
        self.0.get().map(Member::own_release)
    }

    fn lost_log(&self, entry: u64) {
        // Heartbeats go on: it will be found again.
        if let Ok(member) = self.member() {
            member.retire(Retired::LostLog { entry });
        }
    }

    fn lost_commit(&self, entry: u64) {
        if let Ok(member) = self.member() {
            member.stop_for_lost_commit(entry);
        }
    }

    async fn self_test(&self, test: peer::SelfTest) -> Option<peer::SelfTestResult> {
        self.0.get()?.answer_self_test(test).await
    }

    async fn take_over(&self, request: peer::TakeOverRequest) -> Result<(), Status> {
        let member = self.member().map_err(|error| status::status(&error))?;
        let done = member.take_over_here(request).await;
        done.map_err(|error| Status::aborted(error.to_string()))
    }

    fn complete_description(&self, epochs: &[u8], reply: &mut peer::DescribeReply) -> Result<()> {
        let member = self.member()?;
        member.learn_from_request(epochs);
        member.complete_description(reply);
        Ok(())
    }
}
