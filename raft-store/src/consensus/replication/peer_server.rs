//! What a member answers to its peers.

#[cfg(any(test, feature = "fuzz"))]
pub(crate) mod fuzz;
mod messages;

use std::cmp::Reverse;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use http::HeaderMap;
use openraft::raft::{
    AppendEntriesRequest, AppendError, TransferLeaderError, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use seams::Tasks;
use tokio::time::{sleep, timeout};
use tonic::{Request, Response, Status, Streaming};

use self::messages::{append_from_pb, append_to_pb};
use super::{forward, heartbeats};
use crate::consensus::history;
use crate::consensus::raft::Consensus;
use crate::consensus::storage::snapshot::pulling;
use crate::consensus::storage::snapshot::receiving::Inbox;
use crate::consensus::storage::snapshot::sending::{chunks, held_of};
use crate::consensus::storage::state_machine::Snapshot;
use crate::consensus::transport::frames::FollowerCodec;
use crate::consensus::transport::peers::{CLUSTER_KEY, TARGET_KEY};
use crate::consensus::transport::{appends, arrival, calls, compression, upgrade};
use crate::consensus::types::{
    LogId, TypeConfig, Vote, log_id, log_id_from_pb, log_id_to_pb, members_of, position,
    vote_from_pb, vote_from_wal, vote_to_pb,
};
use crate::error::Error;
use crate::mvcc::Divergence;
use crate::pb::etcdserverpb::{
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    Member as PbMember,
};
use crate::pb::peer::peer_server::Peer;
use crate::pb::peer::{self, transfer_leader_reply};
use crate::release::{self, Release};
use crate::rpc::status::status;

/// The newest log and disk format that this program reads.
pub const FORMAT: u32 = 1;

/// How long a member that is asked for a hash waits until it has applied that revision.
const HASH_PATIENCE: Duration = Duration::from_secs(2);

/// A follower whose sync takes longer has failed, and no longer replies to heartbeats.
const SYNC_MAX: Duration = Duration::from_secs(10);
/// The longest that a slowly arriving append extends the election timeout.
const CONGESTION_MAX: Duration = Duration::from_secs(3);

/// What the member answers beyond Raft.
#[tonic::async_trait]
pub trait Local: Send + Sync + 'static {
    /// Renews a lease, on the leader.
    async fn keep_alive(&self, id: i64) -> crate::Result<LeaseKeepAliveResponse>;
    /// Tells a lease's time to live, on the leader.
    async fn time_to_live(
        &self,
        request: LeaseTimeToLiveRequest,
    ) -> crate::Result<LeaseTimeToLiveResponse>;
    /// Changes the membership, on the leader.
    async fn change_members(
        &self,
        change: peer::MemberChange,
    ) -> crate::Result<peer::MemberChangeReply>;
    /// The members as a quorum has agreed on them.
    async fn confirmed_members(&self) -> crate::Result<Vec<PbMember>>;
    /// Fails while this member's data is known to be wrong.
    fn check_data(&self) -> crate::Result<()>;
    /// The release that the member runs.
    fn own_release(&self) -> Option<Release>;
    /// This member's log lacks an entry that it had acknowledged: it must not go on.
    fn lost_log(&self, entry: u64);
    /// The leader has replaced an entry that this member knows to be committed: it must not go on.
    fn lost_commit(&self, entry: u64);
    /// The members that acknowledge entries now, on the leader.
    async fn roll_call(&self) -> crate::Result<Vec<u64>>;
    /// Takes over as the survivor with the newest log.
    async fn take_over(&self, request: peer::TakeOverRequest) -> Result<(), Status>;
    /// Runs a measurement for a peer; `None` if it does not finish.
    async fn self_test(&self, test: peer::SelfTest) -> Option<peer::SelfTestResult>;
    /// Takes in the sender's epochs, and adds the fields of a description that consensus does not know.
    fn complete_description(
        &self,
        epochs: &[u8],
        reply: &mut peer::DescribeReply,
    ) -> crate::Result<()>;
}

/// The peer service of one member.
#[derive(Clone)]
pub struct PeerService {
    consensus: Consensus,
    cluster_id: u64,
    local: Arc<dyn Local>,
    tasks: Tasks,
    inbox: Inbox,
    /// Whether this member may take part: not before it is sure that it is no former member
    /// without its disk.
    admitted: Arc<AtomicBool>,
}

impl PeerService {
    /// `inbox` is where the leader's snapshots go.
    pub fn new(
        consensus: Consensus,
        cluster_id: u64,
        local: Arc<dyn Local>,
        tasks: Tasks,
        inbox: Inbox,
        admitted: Arc<AtomicBool>,
    ) -> Self {
        Self {
            consensus,
            cluster_id,
            local,
            tasks,
            inbox,
            admitted,
        }
    }

    /// Refuses calls meant for another cluster or member: an address may have passed to another
    /// process, and Raft messages in the wrong hands lose data.
    #[allow(clippy::result_large_err, reason = "tonic's error type")]
    fn check<T>(&self, request: &Request<T>) -> Result<(), Status> {
        self.check_target(request.metadata().as_ref())
    }

    #[allow(clippy::result_large_err, reason = "tonic's error type")]
    fn check_target(&self, headers: &HeaderMap) -> Result<(), Status> {
        let named = |key| {
            let value = headers.get(key)?.to_str().ok()?;
            u64::from_str_radix(value, 16).ok()
        };
        if named(CLUSTER_KEY) != Some(self.cluster_id) {
            return Err(status(&Error::ClusterIdMismatch));
        }
        if named(TARGET_KEY) != Some(self.consensus.id) {
            return Err(Status::failed_precondition(
                "trireme: this is another member",
            ));
        }
        if !self.admitted.load(Ordering::Acquire) {
            self.consensus.addressed.store(true, Ordering::Release);
            return Err(status(&Error::NoLeader));
        }
        self.consensus
            .peers
            .history
            .check(&history::of_sender(headers))?;
        self.check_not_paused()
    }

    #[allow(clippy::result_large_err, reason = "tonic's error type")]
    fn check_not_paused(&self) -> Result<(), Status> {
        match self.consensus.is_paused() {
            true => Err(Status::unavailable("its disk is full")),
            false => Ok(()),
        }
    }

    /// Retires this member if it lacks an entry that a peer remembers it to have.
    #[allow(clippy::result_large_err, reason = "tonic's error type")]
    fn check_reported(&self, index: u64) -> Result<(), Status> {
        match self.consensus.has_lost(index) {
            true => Err(self.lost_log(index)),
            false => Ok(()),
        }
    }

    fn lost_log(&self, entry: u64) -> Status {
        self.local.lost_log(entry);
        Status::data_loss(format!(
            "entry {entry} of the log, which was acknowledged, is lost"
        ))
    }

    async fn call_raft<T>(
        &self,
        call: impl Future<Output = Result<T, impl std::fmt::Display>>,
    ) -> Result<T, Status> {
        let done = self.consensus.unless_stopping(call).await;
        done.map_err(stopped)?.map_err(stopped)
    }

    /// Decodes an append; `None` if Raft must not get it.
    fn admit_append(
        &self,
        message: peer::AppendRequest,
    ) -> Option<AppendEntriesRequest<TypeConfig>> {
        self.check_not_paused().ok()?;
        self.consensus
            .peers
            .history
            .check(&message.takeovers)
            .ok()?;
        let request = append_from_pb(message)
            .inspect_err(|status| tracing::warn!(error = status.message(), "append rejected"))
            .ok()?;
        if let Some(entry) = self.consensus.replaced_entry(&request) {
            self.local.lost_commit(entry);
            return None;
        }
        Some(request)
    }

    /// Stops this member rather than let a snapshot replace writes that the cluster has lost. Raft must not get that
    /// snapshot: it would drop the log before the state machine could object.
    async fn admit_snapshot(&self, vote: &Vote, snapshot: &Snapshot) -> Result<(), Status> {
        // Raft rejects a deposed leader's snapshot, so that one replaces nothing.
        if self.consensus.log.is_outvoted(vote) {
            return Ok(());
        }
        let state_machine = &self.consensus.state_machine;
        let mvcc = self.consensus.mvcc.clone();
        let open = state_machine.open_engine.clone();
        let verified = crate::consensus::storage::snapshot::verify(
            snapshot,
            open,
            &self.tasks,
            move |other| mvcc.divergence(other),
        )
        .await;
        if verified
            .as_ref()
            .is_err_and(|error| error.kind() == std::io::ErrorKind::InvalidData)
        {
            state_machine.note_damaged_snapshot();
        }
        match verified.map_err(io_status)? {
            None => Ok(()),
            // This member's data is known to be corrupt.
            Some(Divergence::Data(_)) if self.local.check_data() == Err(Error::Quarantined) => {
                Ok(())
            }
            Some(Divergence::Term(entry) | Divergence::Data(entry)) => {
                self.local.lost_commit(entry);
                Err(Status::data_loss(format!(
                    "the snapshot contradicts the receiver's committed log at entry {entry} or before"
                )))
            }
        }
    }

    /// Answers a request for a connection for appends, whose messages have at most so many bytes, and serves it.
    pub(crate) fn take_appends<B, R>(
        &self,
        request: http::Request<B>,
        most: usize,
    ) -> http::Response<R>
    where
        B: Send + 'static,
        R: Default,
    {
        if let Err(status) = self.check_target(request.headers()) {
            return status.into_http();
        }
        let region = self.consensus.peers.region.as_deref();
        let is_compressed = compression::is_wanted(request.headers(), region);
        let reports_progress = arrival::are_reports_requested(request.headers());
        let codec = FollowerCodec::new(most, is_compressed);
        let this = self.clone();
        self.tasks.spawn("appends", async move {
            let serving = async {
                match appends::take_over(request, codec).await {
                    Ok(connection) => this.serve_appends(connection, reports_progress).await,
                    Err(error) => tracing::debug!(%error, "could not upgrade a peer connection"),
                }
            };
            tokio::select! {
                _ = this.consensus.unless_stopping(serving) => {}
                () = this.tasks.cancelled() => {}
            }
        });
        appends::granted(is_compressed)
    }

    /// As `take_appends`, for a follower's calls.
    pub(crate) fn take_calls<B: Send + 'static, R: Default>(
        &self,
        request: http::Request<B>,
        most: usize,
    ) -> http::Response<R> {
        if let Err(status) = self.check_target(request.headers()) {
            return status.into_http();
        }
        self.consensus.serve_calls(request, most);
        upgrade::accept(calls::PROTOCOL)
    }

    async fn serve_appends(&self, connection: appends::Following, reports_progress: bool) {
        let progress = connection.codec().arrival.reports().filter_map(|age| {
            let span = self.consensus.election_timeout() + (age * 2).min(CONGESTION_MAX);
            self.consensus.contact.note_congestion(span);
            let frame = peer::AppendReply {
                receiving: true,
                ..peer::AppendReply::default()
            };
            ready(reports_progress.then_some(Ok(frame)))
        });
        let (replies, requests) = connection.split();
        // A broken connection or request ends the input; what arrived before is answered.
        // openraft reads the input in a task of its own, which must not outlive the member.
        let this = self.clone();
        let input = requests
            .take_until(self.tasks.token().cancelled_owned())
            .take_until(self.consensus.stopping.clone().cancelled_owned())
            .map(move |message| this.admit_append(message.ok()?))
            .take_while(|request| ready(request.is_some()))
            .filter_map(ready);
        let answers = self.consensus.raft.stream_append(input).map(|result| {
            if let Ok(Ok(_)) = &result {
                self.consensus.contact.hear();
            }
            result.map(append_to_pb).map_err(std::io::Error::other)
        });
        // The connection ends with the last answer.
        let answers = answers.map(Some).chain(stream::once(ready(None)));
        let frames = stream::select(answers, progress.map(Some))
            .take_while(|frame| ready(frame.is_some()))
            .filter_map(ready);
        if let Err(error) = frames.forward(replies).await {
            tracing::debug!(%error, "a peer's append stream ended");
        }
    }

    async fn heartbeat(&self, message: peer::AppendRequest) -> Result<peer::AppendReply, Status> {
        self.check_not_paused()?;
        self.consensus.peers.history.check(&message.takeovers)?;
        if self.consensus.log.wal.timing().busy_for() >= Some(SYNC_MAX) {
            return Err(Status::unavailable("its disk hangs"));
        }
        let (alone, silent) = (message.alone, message.silent.clone());
        let stall = Duration::from_millis(message.stall_millis.into());
        let request = append_from_pb(message)?;
        let (prev, last) = (
            request.prev_log_id,
            request.entries.last().map(|entry| entry.log_id),
        );
        let (vote, committed) = (request.vote, request.leader_commit);
        let result = tokio::select! {
            biased;
            answered = self.call_raft(self.consensus.raft.append_entries(request)) => answered?,
            () = self.accept_during_sync(vote, prev), if last.is_none() => Ok(prev),
        };
        match &result {
            Ok(_) => {
                self.consensus.contact.note_alone(alone);
                self.consensus.contact.set_stall(stall);
                let committed = committed.map_or(0, |id| id.index);
                self.consensus.contact.note_leader_commit(committed);
                self.consensus.contact.note_silent(silent);
                self.consensus.contact.hear();
            }
            // A heartbeat names the last entry that this member has acknowledged to that leader,
            // which must have been on its disk.
            Err(AppendError::Conflict { log_id: at, .. }) => return Err(self.lost_log(at.index)),
            Err(AppendError::HigherVote(_)) => {}
        }
        Ok(peer::AppendReply {
            calls_stalled: self.consensus.contact.has_stalled_calls(),
            ..append_to_pb(result)
        })
    }

    /// Resolves if a heartbeat can be accepted while Raft's core waits for the sync of a vote or a truncation.
    ///
    /// That reply promises nothing new about the disk: `prev` was acknowledged before. It confirms reads only by saying
    /// that no later vote was granted, and the log knows of a vote before its candidate does.
    async fn accept_during_sync(&self, vote: Vote, prev: Option<LogId>) {
        let log = &self.consensus.log;
        loop {
            sleep(self.consensus.timings.heartbeat / 3).await;
            let is_syncing = log
                .wal
                .timing()
                .busy_for()
                .is_some_and(|age| age < SYNC_MAX);
            let holds_prev = log.wal.last() >= prev.as_ref().map(position);
            if is_syncing && holds_prev && !log.is_outvoted(&vote) {
                return;
            }
        }
    }

    async fn vote_with<F>(
        &self,
        request: Request<peer::VoteRequest>,
        answer: impl FnOnce(VoteRequest<TypeConfig>) -> F,
    ) -> Result<Response<peer::VoteReply>, Status>
    where
        F: Future<
            Output = Result<VoteResponse<TypeConfig>, openraft::errors::RaftError<TypeConfig>>,
        >,
    {
        self.check(&request)?;
        let takeovers = history::of_sender(request.metadata().as_ref());
        let request = request.into_inner();
        self.check_reported(request.reported_index)?;
        let candidate = request.vote.unwrap_or_default().node;
        if request.last.unwrap_or_default().index < self.consensus.peers.reported.by(candidate) {
            return Err(Status::failed_precondition(
                "trireme: the candidate reported a longer log",
            ));
        }
        let mut wanted = VoteRequest::<TypeConfig>::new(
            vote_from_pb(request.vote),
            request.last.as_ref().map(log_id_from_pb),
        );
        let wal = &self.consensus.log.wal;
        let sender = request.sender.unwrap_or(candidate);
        // The candidate must have what this member has lost. The reply still tells it the term.
        if wanted.last_log_id.as_ref().map(position) < wal.floor()
            || self.consensus.has_missed_displacement(sender, &takeovers)
        {
            return Ok(Response::new(peer::VoteReply {
                vote: wal.vote().map(|vote| vote_to_pb(&vote_from_wal(vote))),
                granted: false,
                last: wal.last().map(|last| log_id_to_pb(&log_id(last))),
            }));
        }
        // The target of a transfer campaigns for the next term, which identifies the leader that sent it.
        // A takeover does not wait for the lease of a leader that commits nothing, since its heartbeats renew that.
        let followed = wal.vote().filter(|own| {
            let is_next_term = own.term.checked_add(1) == Some(wanted.vote.leader_id().term);
            request.leadership_transfer && is_next_term
                || request.sender.is_some() && self.consensus.is_stalled()
        });
        wanted.leadership_transfer_from = followed.map(vote_from_wal);
        let response = self.call_raft(answer(wanted)).await?;
        Ok(Response::new(peer::VoteReply {
            vote: Some(vote_to_pb(&response.vote)),
            granted: response.vote_granted,
            last: response.last_log_id.as_ref().map(log_id_to_pb),
        }))
    }
}

fn stopped(error: impl std::fmt::Display) -> Status {
    tracing::debug!(%error, "raft has stopped");
    status(&Error::Stopped)
}

fn io_status(error: std::io::Error) -> Status {
    // The peer tries again; what is wrong here is for this member's operator to know.
    tracing::warn!(%error, "snapshot transfer failed");
    match error.kind() {
        std::io::ErrorKind::InvalidData => Status::data_loss(error.to_string()),
        _ => Status::internal(error.to_string()),
    }
}

type ReplyStream = std::pin::Pin<Box<dyn Stream<Item = Result<peer::AppendReply, Status>> + Send>>;

#[tonic::async_trait]
impl Peer for PeerService {
    type HeartbeatsStream = ReplyStream;
    type FetchSnapshotStream =
        std::pin::Pin<Box<dyn Stream<Item = Result<peer::SnapshotChunk, Status>> + Send>>;

    async fn heartbeats(
        &self,
        request: Request<Streaming<peer::AppendRequest>>,
    ) -> Result<Response<ReplyStream>, Status> {
        self.check(&request)?;
        let this = self.clone();
        let replies = request.into_inner().map(move |message| {
            let this = this.clone();
            async move { this.heartbeat(message?).await }
        });
        // A heartbeat renews the leader's lease on arrival, while earlier ones may still wait for the disk.
        let replies = replies.buffered(heartbeats::IN_FLIGHT_MAX);
        Ok(Response::new(Box::pin(replies)))
    }

    async fn vote(
        &self,
        request: Request<peer::VoteRequest>,
    ) -> Result<Response<peer::VoteReply>, Status> {
        let raft = self.consensus.raft.clone();
        let answered = self
            .vote_with(request, |wanted| async move { raft.vote(wanted).await })
            .await?;
        let reply = answered.get_ref();
        if let Some(vote) = reply.vote.as_ref().filter(|_| reply.granted) {
            // Simulations watch this: a vote that was given is never given to another.
            tracing::trace!(
                target: "raft_store::votes",
                voter = self.consensus.id,
                term = vote.term,
                candidate = vote.node,
                "voted"
            );
        }
        Ok(answered)
    }

    async fn pre_vote(
        &self,
        request: Request<peer::VoteRequest>,
    ) -> Result<Response<peer::VoteReply>, Status> {
        let raft = self.consensus.raft.clone();
        let asked = *request.get_ref();
        let answered = self
            .vote_with(request, |wanted| async move { raft.pre_vote(wanted).await })
            .await?;
        if let Some(candidate) = asked.vote.filter(|_| answered.get_ref().granted) {
            let last = asked.last.map(|last| position(&log_id_from_pb(&last)));
            // A candidate of this region needs votes from others. The limit is for distant learners.
            let round_trips = &self.consensus.peers.round_trips;
            let limit = self.consensus.election_timeout() / 5;
            let round_trip = round_trips.to(candidate.node).unwrap_or_default();
            let round_trip = round_trip.max(round_trips.longest().min(limit));
            let rank = (last, Reverse(candidate.node));
            self.consensus.tie_break.granted(rank, round_trip);
        }
        Ok(answered)
    }

    async fn transfer_leader(
        &self,
        request: Request<peer::TransferLeaderRequest>,
    ) -> Result<Response<peer::TransferLeaderReply>, Status> {
        use transfer_leader_reply::Refusal;
        self.check(&request)?;
        let request = request.into_inner();
        if request.to == self.consensus.id && !self.consensus.may_campaign() {
            return Err(status(&Error::BadLeaderTransferee));
        }
        if request.abandon_calls {
            self.consensus
                .abandon_calls(request.from_leader.unwrap_or_default().term);
        }
        let transfer = TransferLeaderRequest::new(
            vote_from_pb(request.from_leader),
            request.to,
            request.last.as_ref().map(log_id_from_pb),
        );
        let answer = self.consensus.raft.handle_transfer_leader(transfer);
        let answer = self.call_raft(answer).await?;
        let refusal = answer.err().map(|error| match error {
            TransferLeaderError::VoteChanged { expected, actual } => {
                Refusal::VoteChanged(peer::VoteChanged {
                    expected: Some(vote_to_pb(&expected)),
                    actual: Some(vote_to_pb(&actual)),
                })
            }
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                Refusal::NotFlushed(peer::NotFlushed {
                    expected: expected.as_ref().map(log_id_to_pb),
                    actual: actual.as_ref().map(log_id_to_pb),
                })
            }
        });
        Ok(Response::new(peer::TransferLeaderReply { refusal }))
    }

    async fn offer_snapshot(
        &self,
        request: Request<peer::SnapshotOffer>,
    ) -> Result<Response<peer::SnapshotProgress>, Status> {
        self.check(&request)?;
        let held = self.inbox.held(request.into_inner()).await;
        let held = held.map_err(io_status)?;
        Ok(Response::new(peer::SnapshotProgress { held }))
    }

    async fn send_snapshot(
        &self,
        request: Request<Streaming<peer::SnapshotChunk>>,
    ) -> Result<Response<peer::SnapshotReply>, Status> {
        self.check(&request)?;
        let sender = history::of_sender(request.metadata().as_ref());
        let received = self.inbox.receive(request.into_inner()).await;
        let (vote, snapshot) = received.map_err(io_status)?;
        // Raft would panic: no leader has entries of a later term than its own.
        let last = snapshot.meta.last_log_id.as_ref().map(position);
        if last.is_some_and(|last| last.term > vote.leader_id().term) {
            return Err(Status::invalid_argument(
                "a snapshot of a later term than its sender's",
            ));
        }
        // This member may have taken over during the transfer.
        self.consensus.peers.history.check(&sender)?;
        self.admit_snapshot(&vote, &snapshot).await?;
        let response = self.consensus.raft.install_full_snapshot(vote, snapshot);
        let response = self.call_raft(response).await?;

        Ok(Response::new(peer::SnapshotReply {
            vote: Some(vote_to_pb(&response.vote)),
        }))
    }

    async fn fetch_snapshot(
        &self,
        request: Request<peer::SnapshotFetch>,
    ) -> Result<Response<Self::FetchSnapshotStream>, Status> {
        self.check(&request)?;
        self.local.check_data().map_err(|error| status(&error))?;
        let peer::SnapshotFetch { at_least, held } = request.into_inner();
        let deadline = self.consensus.deadline();
        self.consensus
            .wait_applied(at_least, deadline)
            .await
            .map_err(|error| status(&error))?;
        // The receiver would wait minutes for the checkpoint, while another peer could supply one.
        let synced = timeout(SYNC_MAX, self.consensus.log.wal.next_sync()).await;
        synced.map_err(|_| Status::unavailable("this member's disk hangs"))?;
        let state_machine = self.consensus.state_machine.clone();
        let made = self.tasks.blocking(move || state_machine.checkpoint());
        let made = made.await.map_err(io_status)?;
        let vote = self.consensus.view(|metrics| metrics.vote);
        let offer = made.snapshot.offer(&vote, &made.meta, &self.tasks).await;
        let offer = offer.map_err(io_status)?;
        let held = held_of(&offer, &held);
        let chunks = chunks(made.snapshot, offer, held, self.tasks.clone());
        let throttle = self.consensus.peers.throttle.clone();
        Ok(Response::new(Box::pin(throttle.limit(chunks).map(Ok))))
    }

    async fn pull_snapshot(
        &self,
        request: Request<peer::SnapshotPull>,
    ) -> Result<Response<peer::SnapshotPullReply>, Status> {
        self.check(&request)?;
        let offer = pulling::pull(&self.consensus.peers, &self.inbox, request.into_inner()).await;
        Ok(Response::new(peer::SnapshotPullReply { offer }))
    }

    async fn propose(
        &self,
        request: Request<peer::ProposeRequest>,
    ) -> Result<Response<peer::ProposeReply>, Status> {
        self.check(&request)?;
        let reply = forward::answer(&self.consensus, None, request.into_inner()).await;
        Ok(Response::new(reply))
    }

    async fn read_index(
        &self,
        request: Request<peer::ReadIndexRequest>,
    ) -> Result<Response<peer::ReadIndexReply>, Status> {
        self.check(&request)?;
        match self.consensus.answer_read_index(request.into_inner()).await {
            Ok(index) => Ok(Response::new(peer::ReadIndexReply { index })),
            Err(attempt) => Err(status(&attempt.into())),
        }
    }

    async fn lease_keep_alive(
        &self,
        request: Request<LeaseKeepAliveRequest>,
    ) -> Result<Response<LeaseKeepAliveResponse>, Status> {
        self.check(&request)?;
        let renewed = self.local.keep_alive(request.into_inner().id).await;
        renewed.map(Response::new).map_err(|error| status(&error))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        self.check(&request)?;
        let told = self.local.time_to_live(request.into_inner()).await;
        told.map(Response::new).map_err(|error| status(&error))
    }

    async fn change_members(
        &self,
        request: Request<peer::MemberChange>,
    ) -> Result<Response<peer::MemberChangeReply>, Status> {
        // A joining member knows neither the cluster nor whom it asks. Who means this leader says so.
        if request.metadata().contains_key(TARGET_KEY) {
            self.check(&request)?;
        }
        let changed = self.local.change_members(request.into_inner()).await;
        changed.map(Response::new).map_err(|error| status(&error))
    }

    async fn roll_call(
        &self,
        request: Request<peer::Nothing>,
    ) -> Result<Response<peer::RollCallReply>, Status> {
        self.check(&request)?;
        let ids = self
            .local
            .roll_call()
            .await
            .map_err(|error| status(&error))?;
        Ok(Response::new(peer::RollCallReply { ids }))
    }

    async fn take_over(
        &self,
        request: Request<peer::TakeOverRequest>,
    ) -> Result<Response<peer::Nothing>, Status> {
        self.check(&request)?;
        self.local.take_over(request.into_inner()).await?;
        Ok(Response::new(peer::Nothing {}))
    }

    async fn hash(
        &self,
        request: Request<peer::HashQuery>,
    ) -> Result<Response<peer::HashReply>, Status> {
        self.check(&request)?;
        let revision = request.into_inner().revision;
        let mvcc = &self.consensus.mvcc;
        // The leader is always a little ahead under load: without waiting it would never learn
        // whether it is right.
        let mut applied = mvcc.applied_watch();
        let reached = applied.wait_for(|_| mvcc.revision() >= revision);
        let _ = timeout(HASH_PATIENCE, reached).await;
        let mvcc = mvcc.clone();
        let hash = self.tasks.blocking(move || mvcc.hash(revision)).await;
        let hash = hash.map_err(|error| status(&error))?;
        Ok(Response::new(peer::HashReply {
            hash: hash.hash,
            revision: hash.revision,
            compact_revision: hash.compact_revision,
        }))
    }

    async fn describe(
        &self,
        request: Request<peer::DescribeRequest>,
    ) -> Result<Response<peer::DescribeReply>, Status> {
        // Anyone may ask for a description, but the rest of the request is for one member.
        if self.admitted.load(Ordering::Acquire) && self.check(&request).is_ok() {
            self.check_reported(request.get_ref().reported_index)?;
            if let Some(test) = request.get_ref().self_test.clone() {
                return Ok(Response::new(peer::DescribeReply {
                    self_test: self.local.self_test(test).await,
                    ..peer::DescribeReply::default()
                }));
            }
        }
        let confirmed = if request.get_ref().confirmed_for == self.cluster_id {
            let members = self.local.confirmed_members().await;
            Some(members.map_err(|error| status(&error))?)
        } else {
            None
        };
        let mut reply = self.consensus.view(|metrics| peer::DescribeReply {
            cluster_id: self.cluster_id,
            member_id: self.consensus.id,
            members: confirmed
                .unwrap_or_else(|| members_of(metrics.membership_config.membership())),
            leader: metrics.current_leader.unwrap_or(0),
            format: FORMAT,
            durable_index: self.consensus.log.wal.durable_index(),
            lacks_entries: self.consensus.log.wal.floor().is_some(),
            ..peer::DescribeReply::default()
        });
        reply.log = Some(self.consensus.log_summary());
        let completed = self
            .local
            .complete_description(&request.get_ref().epochs, &mut reply);
        completed.map_err(|error| status(&error))?;
        let mut response = Response::new(reply);
        if let Some(own) = self.local.own_release() {
            release::attach(response.metadata_mut(), &own);
        }
        Ok(response)
    }
}
