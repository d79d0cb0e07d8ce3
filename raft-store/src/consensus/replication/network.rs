//! What a member sends to its peers on behalf of Raft.

mod locate;

use std::cmp::Reverse;
use std::io;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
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
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use seams::{Tasks, lock};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::acknowledged::Acknowledged;
use super::awaited::Awaited;
use super::heartbeats::{self, Heartbeats};
use super::outgoing::{self, Spare};
use super::probing::Hints;
use crate::consensus::election::contact::Contact;
use crate::consensus::election::election_timeout::{ElectionTimeout, VOTE_TIMEOUT};
use crate::consensus::election::followers::Followers;
use crate::consensus::election::tie_break::TieBreak;
use crate::consensus::history::History;
use crate::consensus::raft::Parts;
use crate::consensus::storage::log_store::LogStore;
use crate::consensus::storage::snapshot::SnapshotDir;
use crate::consensus::storage::snapshot::donors::Transfer;
use crate::consensus::storage::snapshot::pulling::probe;
use crate::consensus::storage::state_machine::Snapshot;
use crate::consensus::trace::Replication;
use crate::consensus::transport::appends::{Leading, Session};
use crate::consensus::transport::connections::{Connections, SETUP_TIMEOUT};
use crate::consensus::transport::peers::{Client, PING_TIMEOUT, Peers};
use crate::consensus::transport::reach::{self, Reach};
use crate::consensus::types::{
    Node, TypeConfig, Vote, conflict, entry_to_pb, log_id_from_pb, log_id_to_pb, position,
    vote_from_pb, vote_to_pb,
};
use crate::error::Error;
use crate::metrics::{Histogram, Metrics, To};
use crate::mvcc::Mvcc;
use crate::pb::peer;
use crate::rpc::status::status;
use locate::Search;

/// First and longest pause before an unreachable peer is tried again. One that has restarted serves nothing before.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(100));

type Rpc<T> = Result<T, RPCError<TypeConfig>>;

/// Makes network clients for openraft.
#[derive(Clone)]
pub struct Network {
    peers: Peers,
    connections: Connections,
    tie_break: TieBreak,
    election_timeout: ElectionTimeout,
    #[cfg(feature = "mutants")]
    mutants: crate::mutants::Mutants,
    hints: Arc<Hints>,
    from: u64,
    metrics: Arc<Metrics>,
    log: LogStore,
    mvcc: Mvcc,
    reach: Arc<Reach>,
    acknowledged: Arc<Acknowledged>,
    awaited: Awaited,
    followers: Followers,
    contact: Contact,
    tasks: Tasks,
    /// Whether this member's data is known to be wrong.
    quarantined: watch::Receiver<bool>,
    /// Cancelled just before Raft is shut down.
    pub(in crate::consensus) stopping: CancellationToken,
}

impl Network {
    /// The network as the member made of these parts sees it.
    pub(in crate::consensus) fn new(
        parts: &Parts,
        awaited: Awaited,
        followers: Followers,
        contact: Contact,
        connections: Connections,
        tie_break: TieBreak,
        election_timeout: ElectionTimeout,
    ) -> Self {
        Self {
            peers: parts.peers.clone(),
            connections,
            tie_break,
            election_timeout,
            #[cfg(feature = "mutants")]
            mutants: parts.mutants,
            hints: Arc::default(),
            from: parts.id,
            metrics: parts.metrics.clone(),
            log: parts.log.clone(),
            mvcc: parts.mvcc.clone(),
            reach: Arc::default(),
            acknowledged: Arc::default(),
            awaited,
            followers,
            contact,
            tasks: parts.tasks.clone(),
            quarantined: parts.quarantined.clone(),
            stopping: CancellationToken::new(),
        }
    }

    fn link(&self, target: u64, node: &Node, heartbeat: bool) -> Link {
        Link {
            network: self.clone(),
            target,
            name: reach::name_of(target, node),
            heartbeat,
            heartbeats: tokio::sync::Mutex::default(),
            search: Search::Pending,
            appends: Mutex::default(),
            timeouts: AtomicU32::new(0),
            client: self.connections.client(target, node),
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
    heartbeats: tokio::sync::Mutex<Option<Heartbeats>>,
    search: Search,
    /// The connection for appends, between two streams: a new leader looks for the last entry that a peer shares
    /// with it by one stream after the other, and commits nothing before it is found.
    appends: Mutex<Option<Leading>>,
    /// Consecutive streams of appends, or transfers of a snapshot, that ran out of time.
    timeouts: AtomicU32,
    client: Client,
    node: Node,
    figures: Figures,
}

/// What is counted about one link.
struct Figures {
    failures: Counter,
    /// On the link for heartbeats.
    heartbeat_failures: Option<Counter>,
    snapshots: [Gauge; 2],
    snapshot_time: Histogram,
}

impl Figures {
    fn new(metrics: &Metrics, target: u64, heartbeat: bool) -> Figures {
        let to = label(target);
        Figures {
            failures: metrics.peer_send_failures.get_or_create(&to).clone(),
            heartbeat_failures: heartbeat.then(|| metrics.heartbeat_send_failures.clone()),
            snapshots: [
                metrics.snapshot_send_failures.get_or_create(&to).clone(),
                metrics.snapshots_sent.get_or_create(&to).clone(),
            ],
            snapshot_time: metrics.backend_snapshot.clone(),
        }
    }

    fn failed(&self) {
        self.failures.inc();
        if let Some(failures) = &self.heartbeat_failures {
            failures.inc();
        }
    }
}

fn label(target: u64) -> To {
    To {
        To: format!("{target:x}"),
    }
}

impl Link {
    fn heartbeat_target(&self) -> heartbeats::Target {
        let (network, to) = (&self.network, label(self.target));
        heartbeats::Target {
            id: self.target,
            client: self.client.clone(),
            followers: network.followers.clone(),
            round_trips: network.peers.round_trips.clone(),
            histogram: network.metrics.peer_round_trip.get_or_create(&to).clone(),
            tasks: network.tasks.clone(),
        }
    }

    /// Sends appends, and returns the stream of their answers.
    async fn append(
        &self,
        vote: Vote,
        requests: BoxStream<'static, peer::AppendRequest>,
        spare: Arc<Spare>,
        replication: Replication,
    ) -> Rpc<Answers<'_>> {
        let mut replies = Session::new(self.connect().await?, requests);
        replies.back_off(self.timeouts.load(Ordering::Relaxed));
        #[cfg(feature = "mutants")]
        if self.network.mutants.fixed_append_deadline {
            replies.plant_fixed_deadline();
        }
        Ok(Answers {
            replies,
            timeouts: &self.timeouts,
            target: self.target,
            vote,
            acknowledged: self.network.acknowledged.clone(),
            spare,
            replication,
            followers: self.network.followers.clone(),
            kept: &self.appends,
        })
    }

    /// A connection for appends: that of the last stream, the spare one, or a new one.
    async fn connect(&self) -> Rpc<Leading> {
        let connections = &self.network.connections;
        let kept = lock(&self.appends).take();
        if let Some(open) = kept.or_else(|| connections.take_spare(self.target, &self.node)) {
            return Ok(open);
        }
        let limit = self.network.peers.round_trips.deadline(SETUP_TIMEOUT);
        let connecting = self.network.peers.appends(self.target, &self.node);
        let connecting = async { connecting.await.map(tonic::Response::new) };
        self.within(RPCTypes::AppendEntries, limit, connecting)
            .await
    }

    /// The channel for a vote, a pre-vote or a leadership transfer, and the length of an election round.
    fn for_election(&self, option: &RPCOption) -> (Client, Duration) {
        let limit = self.network.election_timeout.deadline(option.hard_ttl());
        #[cfg(feature = "mutants")]
        if self.network.mutants.dial_per_vote {
            return (self.network.peers.client(self.target, &self.node), limit);
        }
        (self.client.clone(), limit)
    }

    fn vote_deadline(&self, round: Duration) -> Duration {
        #[cfg(feature = "mutants")]
        if self.network.mutants.elections_ignore_syncs {
            return round;
        }
        round.max(VOTE_TIMEOUT)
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
        if !matches!(answer, Ok(Ok(_))) {
            self.figures.failed();
        }
        match answer {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(rpc_error(&status)),
            Err(_) => Err(self.timed_out(action, limit)),
        }
    }
}

fn unreachable(why: &str) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(why))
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

pub(in crate::consensus) fn append_to_pb(
    history: &History,
    request: AppendEntriesRequest<TypeConfig>,
) -> peer::AppendRequest {
    peer::AppendRequest {
        vote: Some(vote_to_pb(&request.vote)),
        prev: request.prev_log_id.as_ref().map(log_id_to_pb),
        entries: request.entries.into_iter().map(entry_to_pb).collect(),
        committed: request.leader_commit.as_ref().map(log_id_to_pb),
        alone: false,
        silent: Vec::new(),
        stall_millis: 0,
        takeovers: history.get(),
    }
}

fn append_result(reply: peer::AppendReply) -> Rpc<AppendResult<TypeConfig>> {
    use peer::append_reply::Result as Reply;
    match reply.result {
        Some(Reply::Matching(matching)) => Ok(Ok(matching.last.as_ref().map(log_id_from_pb))),
        Some(Reply::Conflict(id)) => Ok(Err(conflict(log_id_from_pb(&id)))),
        Some(Reply::HigherVote(vote)) => Ok(Err(AppendError::HigherVote(vote_from_pb(Some(vote))))),
        None => Err(RPCError::Network(NetworkError::from_string(
            "an append was answered with nothing",
        ))),
    }
}

pub(in crate::consensus) fn vote_request(
    peers: &Peers,
    target: u64,
    request: &VoteRequest<TypeConfig>,
) -> peer::VoteRequest {
    peer::VoteRequest {
        vote: Some(vote_to_pb(&request.vote)),
        last: request.last_log_id.as_ref().map(log_id_to_pb),
        leadership_transfer: request.leadership_transfer_from.is_some(),
        reported_index: peers.reported.by(target),
        sender: None,
    }
}

pub(in crate::consensus) fn vote_response(reply: peer::VoteReply) -> VoteResponse<TypeConfig> {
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
    ) -> Rpc<AppendResult<TypeConfig>> {
        if self.network.contact.is_muted() {
            return Err(unreachable("heartbeats are suspended without a quorum"));
        }

        let (vote, limit) = (request.vote, option.hard_ttl());
        let prev = request.prev_log_id;
        let message = peer::AppendRequest {
            alone: self.network.contact.is_alone(),
            silent: self.network.contact.silent(),
            stall_millis: crate::consensus::types::millis(self.network.contact.stall()),
            ..append_to_pb(&self.network.peers.history, request)
        };
        let mut heartbeats = self.heartbeats.lock().await;
        let heartbeats = heartbeats.get_or_insert_with(|| Heartbeats::new(self.heartbeat_target()));
        let call = async {
            heartbeats
                .call(message, limit)
                .await
                .map(tonic::Response::new)
        };
        let reply = self.within(RPCTypes::AppendEntries, limit, call).await?;
        if self.network.stopping.is_cancelled() {
            return Err(unreachable("this member is stopping"));
        }
        if reply.calls_stalled {
            self.network.contact.note_stalled_call();
        }
        let result = append_result(reply)?;
        let acknowledged = &self.network.acknowledged;
        // The reply may be that to an earlier heartbeat, so its position is not passed on.
        match acknowledged.check(self.target, vote, result)? {
            Ok(_) => Ok(Ok(prev)),
            Err(higher @ AppendError::HigherVote(_)) => Ok(Err(higher)),
            Err(AppendError::Conflict { .. }) => Err(unreachable("it denies a heartbeat's entry")),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, Rpc<AppendResult<TypeConfig>>>>>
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

            if let Some(answer) = self.answer_probe(&first).await? {
                return Ok(Box::pin(stream::iter([Ok(answer)])) as BoxStream<'s, _>);
            }
            let vote = first.vote;
            let log = self.network.log.clone();
            // Before openraft ends the stream of a leader that was deposed, it looks for entries after the
            // last one sent, in a log that may have lost them to the next leader.
            let input = stream::poll_fn(move |context| match log.is_outvoted(&vote) {
                true => Poll::Ready(None),
                false => input.poll_next_unpin(context),
            });
            let input = stream::iter([first]).chain(input);
            let (target, known) = (self.target, self.network.acknowledged.clone());
            let is_known = move |request: &AppendEntriesRequest<TypeConfig>| {
                known.has(target, request.vote, request.prev_log_id.as_ref())
            };
            let spare = Arc::<Spare>::default();
            let demand = self.network.awaited.subscribe(target);
            let input = outgoing::paced(input, demand, spare.clone(), is_known);
            let acknowledged = self.network.acknowledged.clone();
            let trim =
                move |request: AppendEntriesRequest<TypeConfig>| acknowledged.trim(target, request);
            let history = self.network.peers.history.clone();
            let replication = Replication::default();
            let sent = replication.clone();
            let requests = input
                .map(trim)
                .inspect(move |request| sent.send(target, &request.entries))
                .map(move |request| append_to_pb(&history, request))
                .boxed();
            let answers = self.append(vote, requests, spare, replication).await?;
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
        let (mut client, limit) = self.for_election(&option);
        let call = client.vote(vote_request(&self.network.peers, self.target, &request));
        let deadline = self.vote_deadline(limit);
        let reply = self.within(RPCTypes::Vote, deadline, call).await?;
        let (response, term) = (vote_response(reply), request.vote.leader_id().term);
        self.network
            .hints
            .note(self.target, term, response.last_log_id);
        Ok(response)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        let tie_break = &self.network.tie_break;
        let deferred = || unreachable("this member defers to another candidate");
        if tie_break.defers() {
            return Err(deferred());
        }
        let last = request.last_log_id.as_ref().map(position);
        let (mut client, limit) = self.for_election(&option);
        tie_break.begin((last, Reverse(self.network.from)), limit);
        let call = client.pre_vote(vote_request(&self.network.peers, self.target, &request));
        let deadline = self.network.peers.round_trips.deadline(limit);
        let reply = self.within(RPCTypes::Vote, deadline, call).await?;
        if reply.granted && tie_break.defers() {
            return Err(deferred());
        }
        Ok(vote_response(reply))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let network = &self.network;
        let interruptions = self.timeouts.load(Ordering::Relaxed);
        // Longer timeouts are for slow links. Spent on a silent peer, they would delay its return by minutes.
        if interruptions > 0
            && let Err(status) = probe(&network.peers, self.client.clone()).await
        {
            self.figures.snapshots[usize::from(false)].inc();
            return Err(failed_snapshot(&status));
        }
        let transfer = Transfer {
            target: self.target,
            // On a connection of its own: it must not delay heartbeats.
            receiver: network
                .peers
                .snapshot_client(self.target, &self.node, interruptions),
            vote,
            peers: &network.peers,
            connections: &network.connections,
            log: &network.log,
            mvcc: &network.mvcc,
            tasks: &network.tasks,
        };
        let sending = Box::pin(transfer.run(snapshot));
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
                if sent.is_err() && begun.elapsed() >= PING_TIMEOUT {
                    self.timeouts.fetch_add(1, Ordering::Relaxed);
                }
                match sent {
                    Ok((reply, last)) => {
                        let granted = vote_from_pb(reply.vote);
                        if granted == vote {
                            let acknowledged = &self.network.acknowledged;
                            acknowledged.note(self.target, vote, last.as_ref());
                        }
                        Ok(SnapshotResponse::new(granted))
                    }
                    Err(status) => Err(failed_snapshot(&status)),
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
        let (mut client, limit) = self.for_election(&option);
        let call = client.transfer_leader(peer::TransferLeaderRequest {
            from_leader: Some(vote_to_pb(request.from_leader())),
            to: *request.to_node_id(),
            last: request.last_log_id().map(log_id_to_pb),
            abandon_calls: false,
        });
        let reply = self.within(RPCTypes::TransferLeader, limit, call).await?;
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

fn failed_snapshot(status: &Status) -> StreamingError<TypeConfig> {
    // Of a peer that is away, `reach` tells.
    if let RPCError::Unreachable(error) = rpc_error(status) {
        return StreamingError::Unreachable(error);
    }
    tracing::warn!(code = ?status.code(), reason = status.message(), "could not send a snapshot");
    StreamingError::Network(NetworkError::new(status))
}

/// The answers of a peer to a stream of appends.
struct Answers<'s> {
    replies: Session<Leading, BoxStream<'static, peer::AppendRequest>>,
    target: u64,
    vote: Vote,
    acknowledged: Arc<Acknowledged>,
    spare: Arc<Spare>,
    replication: Replication,
    followers: Followers,
    timeouts: &'s AtomicU32,
    /// Where the connection goes afterwards.
    kept: &'s Mutex<Option<Leading>>,
}

impl Answers<'_> {
    /// The next one, and those after it if there can be any; `None` when the peer ended the stream.
    async fn next(mut self) -> Option<(Rpc<AppendResult<TypeConfig>>, Option<Self>)> {
        let (reply, sent) = loop {
            match self.replies.next().await {
                Some(Ok((reply, _))) if reply.receiving => self.followers.hear(self.target),
                Some(Ok(answer)) => break answer,
                Some(Err(error)) => {
                    if error.kind() == io::ErrorKind::TimedOut {
                        self.timeouts.fetch_add(1, Ordering::Relaxed);
                    }
                    return Some((Err(RPCError::Network(NetworkError::new(&error))), None));
                }
                None => {
                    *lock(self.kept) = self.replies.into_connection();
                    return None;
                }
            }
        };
        self.timeouts.store(0, Ordering::Relaxed);
        let answer = append_result(reply);
        let answer =
            answer.and_then(|result| self.acknowledged.check(self.target, self.vote, result));
        let Ok(Ok(last)) = &answer else {
            // The peer ends the connection of a request that it refuses.
            return Some((answer, None));
        };
        let index = last.as_ref().map_or(0, |last| last.index);
        self.spare.acknowledge(index);
        self.replication.acknowledge(index);
        let term = self.vote.leader_id().term;
        self.followers.note(self.target, term, sent);
        Some((answer, Some(self)))
    }
}
