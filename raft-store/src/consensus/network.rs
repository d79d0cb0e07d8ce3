//! What a member sends to its peers on behalf of Raft.

use std::collections::BTreeMap;
use std::mem;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{Stream, StreamExt, stream};
use openraft::base::BoxStream;
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout as RaftTimeout, Unreachable,
};
use openraft::network::{Backoff, RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError,
    StreamAppendResult, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use seams::{Tasks, lock};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};

use super::appends::{Leading, Session};
use super::contact::Contact;
use super::followers::Followers;
use super::heartbeats::Heartbeats;
use super::log_store::LogStore;
use super::outgoing::{self, Awaited, Spare};
use super::peers::{Client, Peers};
use super::raft::Parts;
use super::reach::{self, Reach};
use super::snapshot::{SnapshotDir, sending};
use super::state_machine::Snapshot;
use super::types::{
    LogId, Node, TypeConfig, Vote, entry_to_pb, log_id_from_pb, log_id_to_pb, vote_from_pb,
    vote_to_pb,
};
use crate::error::Error;
use crate::metrics::{Histogram, Metrics, To};
use crate::pb::peer;
use crate::server::status::status;

/// Setting up a connection for appends: some round trips, perhaps to another continent. One to a peer that is gone
/// is given up sooner.
const SETUP_TIMEOUT: Duration = Duration::from_secs(3);
/// First and longest pause before an unreachable peer is tried again. One that has restarted serves nothing before.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(100));

type Rpc<T> = Result<T, RPCError<TypeConfig>>;

/// Makes network clients for openraft.
#[derive(Clone)]
pub struct Network {
    peers: Peers,
    from: u64,
    metrics: Arc<Metrics>,
    log: LogStore,
    reach: Arc<Reach>,
    acknowledged: Arc<Acknowledged>,
    awaited: Awaited,
    followers: Followers,
    contact: Contact,
    tasks: Tasks,
    /// Whether this member's data is known to be wrong.
    quarantined: watch::Receiver<bool>,
}

/// What each peer has acknowledged to this leadership, as its vote and the index.
///
/// A peer that denies it later has lost log entries that a majority may have been counted with.
/// openraft would take its answer for a bug and panic: it is told that the peer is unreachable,
/// and the peer, which finds out by itself, stops.
#[derive(Default)]
struct Acknowledged(Mutex<BTreeMap<u64, (Vote, u64)>>);

impl Acknowledged {
    fn note(&self, target: u64, vote: Vote, last: Option<&LogId>) {
        let Some(last) = last else { return };
        let mut peers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let peer = peers.entry(target).or_insert((vote, last.index));
        if peer.0 == vote {
            peer.1 = peer.1.max(last.index);
        } else {
            *peer = (vote, last.index);
        }
    }

    /// Whether a peer has acknowledged all entries up to this one.
    fn has(&self, target: u64, vote: Vote, last: Option<&LogId>) -> bool {
        let peers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let had = peers.get(&target).filter(|(to, _)| *to == vote);
        had.zip(last)
            .is_some_and(|((_, had), last)| last.index <= *had)
    }

    /// Passes an answer on, unless the peer denies what it had acknowledged.
    fn check(
        &self,
        target: u64,
        vote: Vote,
        answer: StreamAppendResult<TypeConfig>,
    ) -> Rpc<StreamAppendResult<TypeConfig>> {
        match &answer {
            Ok(last) => self.note(target, vote, last.as_ref()),
            Err(StreamAppendError::Conflict(at)) => {
                let peers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
                let had = peers.get(&target).filter(|(to, _)| *to == vote);
                if let Some((_, had)) = had.filter(|(_, had)| *had >= at.index) {
                    let text = format!(
                        "it denies entry {} of the log, although it acknowledged all up to {had}",
                        at.index
                    );
                    return Err(RPCError::Unreachable(Unreachable::from_string(text)));
                }
            }
            Err(StreamAppendError::HigherVote(_)) => {}
        }
        Ok(answer)
    }
}

impl Network {
    /// The network as the member made of these parts sees it.
    pub(crate) fn new(
        parts: &Parts,
        awaited: Awaited,
        followers: Followers,
        contact: Contact,
    ) -> Self {
        Self {
            peers: parts.peers.clone(),
            from: parts.id,
            metrics: parts.metrics.clone(),
            log: parts.log.clone(),
            reach: Arc::default(),
            acknowledged: Arc::default(),
            awaited,
            followers,
            contact,
            tasks: parts.tasks.clone(),
            quarantined: parts.quarantined.clone(),
        }
    }

    fn link(&self, target: u64, node: &Node, heartbeat: bool) -> Link {
        Link {
            network: self.clone(),
            target,
            name: reach::name_of(target, node),
            heartbeat,
            heartbeats: Heartbeats::default(),
            appends: Mutex::default(),
            client: self.peers.client(target, node),
            node: node.clone(),
            figures: Figures::new(&self.metrics, target, heartbeat),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &Node) -> Link {
        self.link(target, node, false)
    }

    // Heartbeats have a connection of their own: a large append must not delay them.
    async fn new_heartbeat_client(&mut self, target: u64, node: &Node) -> Link {
        self.link(target, node, true)
    }
}

/// A link to one peer.
pub struct Link {
    network: Network,
    target: u64,
    name: String,
    heartbeat: bool,
    heartbeats: Heartbeats,
    /// The connection for appends, between two streams: a new leader looks for the last entry that a peer shares
    /// with it by one stream after the other, and commits nothing before it is found.
    appends: Mutex<Option<Leading>>,
    client: Client,
    node: Node,
    figures: Figures,
}

/// What is counted about one link.
struct Figures {
    failures: Counter,
    /// On the link for heartbeats.
    heartbeats: Option<(Counter, Histogram)>,
    snapshots: [Gauge; 2],
    snapshot_time: Histogram,
}

impl Figures {
    fn new(metrics: &Metrics, target: u64, heartbeat: bool) -> Figures {
        let to = To {
            To: format!("{target:x}"),
        };
        let round_trip = || metrics.peer_round_trip.get_or_create(&to).clone();
        Figures {
            failures: metrics.peer_send_failures.get_or_create(&to).clone(),
            heartbeats: heartbeat.then(|| (metrics.heartbeat_send_failures.clone(), round_trip())),
            snapshots: [
                metrics.snapshot_send_failures.get_or_create(&to).clone(),
                metrics.snapshots_sent.get_or_create(&to).clone(),
            ],
            snapshot_time: metrics.backend_snapshot.clone(),
        }
    }

    fn called(&self, ok: bool, took: Duration) {
        if !ok {
            self.failures.inc();
        }
        match &self.heartbeats {
            Some((_, round_trip)) if ok => round_trip.observe_duration(took),
            Some((failures, _)) => {
                failures.inc();
            }
            None => {}
        }
    }
}

impl Link {
    /// A new connection for appends.
    async fn connect(&self) -> Rpc<Leading> {
        let connecting = self.network.peers.appends(self.target, &self.node);
        let connecting = async { connecting.await.map(tonic::Response::new) };
        self.within(RPCTypes::AppendEntries, SETUP_TIMEOUT, connecting)
            .await
    }

    fn timed_out(&self, action: RPCTypes, timeout: Duration) -> RPCError<TypeConfig> {
        RPCError::Timeout(RaftTimeout {
            action,
            id: self.network.from,
            target: self.target,
            timeout,
        })
    }

    async fn within<T>(
        &self,
        action: RPCTypes,
        limit: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Rpc<T> {
        let begun = Instant::now();
        // Heartbeats alone go to a peer all the time.
        let noted = self
            .heartbeat
            .then(|| self.network.reach.call(self.target, &self.name));
        let answer = timeout(limit, call).await;
        match (noted, &answer) {
            (Some(call), Ok(Ok(_))) => call.answered(),
            (Some(call), Ok(Err(status))) => call.failed(status),
            (_, _) => {}
        }
        self.figures
            .called(matches!(answer, Ok(Ok(_))), begun.elapsed());
        match answer {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(rpc_error(&status)),
            Err(_) => Err(self.timed_out(action, limit)),
        }
    }
}

/// A peer that cannot be reached is left alone for a while; other failures are tried again.
fn rpc_error(status: &Status) -> RPCError<TypeConfig> {
    let text = format!("{:?}: {}", status.code(), status.message());
    match status.code() {
        Code::Unavailable | Code::FailedPrecondition | Code::Unimplemented => {
            RPCError::Unreachable(Unreachable::from_string(text))
        }
        _ => RPCError::Network(NetworkError::from_string(text)),
    }
}

fn append_to_pb(request: AppendEntriesRequest<TypeConfig>) -> peer::AppendRequest {
    peer::AppendRequest {
        vote: Some(vote_to_pb(&request.vote)),
        prev: request.prev_log_id.as_ref().map(log_id_to_pb),
        entries: request.entries.into_iter().map(entry_to_pb).collect(),
        committed: request.leader_commit.as_ref().map(log_id_to_pb),
        alone: false,
    }
}

fn append_result(reply: peer::AppendReply) -> Rpc<StreamAppendResult<TypeConfig>> {
    use peer::append_reply::Result as Reply;
    match reply.result {
        Some(Reply::Matching(matching)) => Ok(Ok(matching.last.as_ref().map(log_id_from_pb))),
        Some(Reply::Conflict(id)) => Ok(Err(StreamAppendError::Conflict(log_id_from_pb(&id)))),
        Some(Reply::HigherVote(vote)) => {
            Ok(Err(StreamAppendError::HigherVote(vote_from_pb(Some(vote)))))
        }
        None => Err(RPCError::Network(NetworkError::from_string(
            "an append was answered with nothing",
        ))),
    }
}

fn vote_request_to_pb(request: &VoteRequest<TypeConfig>) -> peer::VoteRequest {
    peer::VoteRequest {
        vote: Some(vote_to_pb(&request.vote)),
        last: request.last_log_id.as_ref().map(log_id_to_pb),
        leadership_transfer: request.leadership_transfer,
    }
}

fn vote_response(reply: peer::VoteReply) -> VoteResponse<TypeConfig> {
    VoteResponse {
        vote: vote_from_pb(reply.vote),
        vote_granted: reply.granted,
        last_log_id: reply.last.as_ref().map(log_id_from_pb),
    }
}

impl RaftNetworkV2<TypeConfig> for Link {
    type SnapshotData = SnapshotDir;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<AppendEntriesResponse<TypeConfig>> {
        let (mut client, mut heartbeats) = (self.client.clone(), mem::take(&mut self.heartbeats));
        let (vote, sent) = (request.vote, Instant::now());
        let message = peer::AppendRequest {
            alone: self.network.contact.is_alone(),
            ..append_to_pb(request)
        };
        let call = async {
            let reply = heartbeats.call(&mut client, message).await;
            reply.map(tonic::Response::new)
        };
        let reply = self
            .within(RPCTypes::AppendEntries, option.hard_ttl(), call)
            .await?;
        self.heartbeats = heartbeats;
        let result = append_result(reply)?;
        let acknowledged = &self.network.acknowledged;
        Ok(match acknowledged.check(self.target, vote, result)? {
            Ok(last) => {
                let term = vote.leader_id().term;
                self.network.followers.note(self.target, term, sent);
                AppendEntriesResponse::PartialSuccess(last)
            }
            Err(StreamAppendError::Conflict(_)) => AppendEntriesResponse::Conflict,
            Err(StreamAppendError::HigherVote(vote)) => AppendEntriesResponse::HigherVote(vote),
        })
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, Rpc<StreamAppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.heartbeat {
            return stream_append_sequential(self, input, option);
        }
        Box::pin(async move {
            // openraft pauses after a failure only where it makes the next request. A stream that
            // fails before it has asked for one, because the peer refuses connections, would be
            // tried again at once and for ever: ask first, then connect.
            let Some(first) = input.next().await else {
                return Ok(Box::pin(stream::empty()) as BoxStream<'s, _>);
            };
            let vote = first.vote;
            let log = self.network.log.clone();
            // Before openraft ends the stream of a leader that was deposed, it looks for entries after the
            // last one sent, in a log that may have lost them to the next leader.
            let input = stream::poll_fn(move |context| match log.is_outvoted(&vote) {
                true => Poll::Ready(None),
                false => input.poll_next_unpin(context),
            });
            let input = stream::iter([first]).chain(input);
            let (target, acknowledged) = (self.target, self.network.acknowledged.clone());
            let known = acknowledged.clone();
            let is_known = move |request: &AppendEntriesRequest<TypeConfig>| {
                known.has(target, request.vote, request.prev_log_id.as_ref())
            };
            let spare = Arc::<Spare>::default();
            let input = outgoing::paced(input, &self.network.awaited, spare.clone(), is_known);
            let requests = input.map(append_to_pb).boxed();
            let kept = lock(&self.appends).take();
            let connection = match kept {
                Some(connection) => connection,
                None => self.connect().await?,
            };
            let answers = Answers {
                replies: Session::new(connection, requests),
                target,
                vote,
                acknowledged,
                spare,
                followers: self.network.followers.clone(),
                kept: &self.appends,
            };
            let answers = stream::unfold(
                Some(answers),
                |answers| async move { answers?.next().await },
            );
            Ok(Box::pin(answers) as BoxStream<'s, _>)
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        let mut client = self.client.clone();
        let call = client.vote(vote_request_to_pb(&request));
        let reply = self.within(RPCTypes::Vote, option.hard_ttl(), call).await?;
        Ok(vote_response(reply))
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        let mut client = self.client.clone();
        let call = client.pre_vote(vote_request_to_pb(&request));
        let reply = self.within(RPCTypes::Vote, option.hard_ttl(), call).await?;
        Ok(vote_response(reply))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let last = snapshot.meta.last_log_id;
        let tasks = self.network.tasks.clone();
        let sending = sending::send(self.client.clone(), vote, snapshot, tasks);
        let mut quarantined = self.network.quarantined.clone();
        // Wrong data goes to nobody, whoever is to lead next.
        let sending = async {
            tokio::select! {
                biased;
                Ok(_) = quarantined.wait_for(|wrong| *wrong) => Err(status(&Error::Quarantined)),
                sent = sending => sent,
            }
        };
        let begun = Instant::now();
        tokio::select! {
            sent = sending => {
                self.figures.snapshots[usize::from(sent.is_ok())].inc();
                self.figures.snapshot_time.observe_duration(begun.elapsed());
                match sent {
                    Ok(reply) => {
                        let granted = vote_from_pb(reply.vote);
                        if granted == vote {
                            let acknowledged = &self.network.acknowledged;
                            acknowledged.note(self.target, vote, last.as_ref());
                        }
                        Ok(SnapshotResponse::new(granted))
                    }
                    Err(status) => Err(match failed_snapshot(&status) {
                        RPCError::Unreachable(error) => StreamingError::Unreachable(error),
                        _ => StreamingError::Network(NetworkError::new(&status)),
                    }),
                }
            },
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<TypeConfig>> {
        use peer::transfer_leader_reply::Refusal;
        let mut client = self.client.clone();
        let call = client.transfer_leader(peer::TransferLeaderRequest {
            from_leader: Some(vote_to_pb(request.from_leader())),
            to: *request.to_node_id(),
            last: request.last_log_id().map(log_id_to_pb),
        });
        let reply = self
            .within(RPCTypes::TransferLeader, option.hard_ttl(), call)
            .await?;
        Ok(match reply.refusal {
            None => Ok(()),
            Some(Refusal::VoteChanged(changed)) => Err(TransferLeaderError::VoteChanged {
                expected: vote_from_pb(changed.expected),
                actual: vote_from_pb(changed.actual),
            }),
            Some(Refusal::NotFlushed(behind)) => Err(TransferLeaderError::LogNotFlushed {
                expected: behind.expected.as_ref().map(log_id_from_pb),
                actual: behind.actual.as_ref().map(log_id_from_pb),
            }),
        })
    }

    fn backoff(&self) -> Option<Backoff> {
        let (first, longest) = BACKOFF;
        let pauses =
            std::iter::successors(Some(first), move |pause| Some((*pause * 2).min(longest)));
        Some(Backoff::new(pauses))
    }
}

fn failed_snapshot(status: &Status) -> RPCError<TypeConfig> {
    let error = rpc_error(status);
    // Of a peer that is away, `reach` tells.
    if !matches!(error, RPCError::Unreachable(_)) {
        tracing::warn!(code = ?status.code(), reason = status.message(), "could not send a snapshot");
    }
    error
}

/// The answers of a peer to a stream of appends.
struct Answers<'s> {
    replies: Session<Leading, BoxStream<'static, peer::AppendRequest>>,
    target: u64,
    vote: Vote,
    acknowledged: Arc<Acknowledged>,
    spare: Arc<Spare>,
    followers: Followers,
    /// Where the connection goes afterwards.
    kept: &'s Mutex<Option<Leading>>,
}

impl Answers<'_> {
    /// The next one, and those after it if there can be any; `None` when the peer ended the stream.
    async fn next(mut self) -> Option<(Rpc<StreamAppendResult<TypeConfig>>, Option<Self>)> {
        let (reply, sent) = match self.replies.next().await {
            Some(Ok(answer)) => answer,
            Some(Err(error)) => {
                return Some((Err(RPCError::Network(NetworkError::new(&error))), None));
            }
            None => {
                *lock(self.kept) = self.replies.into_connection();
                return None;
            }
        };
        let answer = append_result(reply);
        let answer =
            answer.and_then(|result| self.acknowledged.check(self.target, self.vote, result));
        let Ok(Ok(last)) = &answer else {
            // The peer ends the connection of a request that it refuses.
            return Some((answer, None));
        };
        self.spare
            .acknowledge(last.as_ref().map_or(0, |last| last.index));
        let term = self.vote.leader_id().term;
        self.followers.note(self.target, term, sent);
        Some((answer, Some(self)))
    }
}
