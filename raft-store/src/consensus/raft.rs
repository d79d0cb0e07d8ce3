//! The handle to Raft that the member uses.
//!
//! Whatever needs the leader is sent there from here, whichever member it was asked of:
//! proposals travel in batches and are never sent twice once they may have arrived; read
//! barriers share one round of heartbeats.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardReason, ForwardToLeader};
use openraft::impls::ProgressResponder;
use openraft::{Config as RaftConfig, Raft, RaftMetrics, SnapshotPolicy};
use seams::Tasks;
use spans::Span;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::election::contact::Contact;
use super::election::election_timeout::ElectionTimeout;
use super::election::followers::Followers;
use super::election::pace;
use super::election::tie_break::TieBreak;
use super::replication::awaited::Awaited;
use super::replication::network::Network;
use super::replication::{forward, read_index};
use super::storage::log_store::{APPEND_ENTRIES_MAX, LogStore, VoteSync};
use super::storage::state_machine::StateMachine;
use super::transport::calls::Calls;
use super::transport::connections::Connections;
use super::transport::peers::{Client, Peers};
use super::types::{Command, LogId, TypeConfig};
use super::{changes, runtime};
use crate::duties::{self, CONSENSUS};
use crate::error::{Error, Result};
use crate::metrics::Metrics as Figures;
use crate::mvcc::{Mvcc, Outcome};

/// How often Raft acts, chosen for one data centre.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timings {
    /// How often the leader tells its followers that it is alive.
    pub heartbeat: Duration,
    /// The length of an election round, and the deadline of a leadership transfer.
    pub election_min: Duration,
    /// The leader's lease: for how long it may be silent before others stand for election. It should be the
    /// same on all members.
    pub election_max: Duration,
    /// A request that did not finish by then is given up; the outcome of a write is unknown.
    pub request_timeout: Duration,
}

impl Default for Timings {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(50),
            election_min: Duration::from_millis(150),
            election_max: Duration::from_millis(300),
            request_timeout: Duration::from_secs(7),
        }
    }
}

/// First pause before a request without a leader is tried again.
const RETRY: Duration = Duration::from_millis(5);
const RETRY_MAX: Duration = Duration::from_millis(50);

/// No more is proposed to a leader on whose disk so much waits to be written. Followers alone can commit:
/// what waits for a disk that hangs would fill the memory.
const UNWRITTEN_MAX: usize = 256 << 20;

pub(super) type Handle = Raft<TypeConfig, StateMachine>;
pub(super) type Metrics = RaftMetrics<TypeConfig>;

/// The consensus part of a member.
#[derive(Clone)]
pub struct Consensus {
    pub(super) raft: Handle,
    pub(super) changes: watch::Receiver<()>,
    pub(crate) id: u64,
    pub(crate) mvcc: Mvcc,
    pub(crate) state_machine: StateMachine,
    pub(super) log: LogStore,
    pub(crate) peers: Peers,
    pub(crate) timings: Timings,
    pub(crate) election_timeout: ElectionTimeout,
    /// The place of this member among the candidates; see `pace`.
    pub(super) precedence: Arc<Mutex<pace::Precedence>>,
    proposals: mpsc::Sender<forward::Proposal>,
    barriers: mpsc::Sender<oneshot::Sender<Result<u64>>>,
    /// What clients of followers wait for, while this member leads.
    pub(crate) awaited: Awaited,
    pub(super) followers: Followers,
    quarantined: watch::Receiver<bool>,
    pub(crate) contact: Contact,
    #[cfg(feature = "mutants")]
    pub(crate) mutants: crate::mutants::Mutants,
    pub(crate) connections: Connections,
    pub(super) calls: Calls,
    pub(super) tie_break: TieBreak,
    /// Set while this member takes no part in Raft; see `control`.
    pub(super) paused: Arc<AtomicBool>,
    /// Set on a witness, which campaigns after the others; see `pace`.
    pub(super) witness: Arc<AtomicBool>,
    /// Set on an impaired member, which campaigns last; see `pace`.
    pub(super) impaired: Arc<AtomicBool>,
    /// Set while this leader takes no proposals; see `resignation`.
    pub(super) resigning: Arc<AtomicBool>,
    /// Set once both sites are known to have taken over; see `history`.
    pub(crate) split: Arc<AtomicBool>,
    /// The latest term whose leader will not answer its calls; see `failover`.
    pub(super) abandoned_term: watch::Sender<u64>,
    /// Cancelled just before Raft is shut down; see `control`.
    pub(super) stopping: CancellationToken,
    /// The tasks of openraft.
    pub(super) spawned: TaskTracker,
    /// Set once a peer has sent a Raft message for this member's ID before it was admitted.
    pub(crate) addressed: Arc<AtomicBool>,
}

/// What a proposal came to: the index of its entry and the state machine's answer.
#[derive(Debug)]
pub struct Applied {
    /// The index of the log entry.
    pub index: u64,
    /// The answer.
    pub outcome: Outcome,
}

/// Everything that a [`Consensus`] is made of.
pub struct Parts {
    /// This member's ID.
    pub id: u64,
    /// The cluster's ID, as the name of its Raft group.
    pub cluster_id: u64,
    /// The log.
    pub log: LogStore,
    /// The applied state, as Raft applies to it.
    pub state_machine: StateMachine,
    /// The applied state, as readers see it.
    pub mvcc: Mvcc,
    /// The other members.
    pub peers: Peers,
    /// How often Raft acts.
    pub timings: Timings,
    /// What is counted.
    pub metrics: Arc<Figures>,
    /// Entries kept in the log behind a snapshot.
    pub log_entries_kept: u64,
    /// The owner of all tasks.
    pub tasks: Tasks,
    /// Whether this member's data is known to be wrong.
    pub quarantined: watch::Receiver<bool>,
    /// Bugs to run with.
    #[cfg(feature = "mutants")]
    pub mutants: crate::mutants::Mutants,
}

impl Consensus {
    /// Starts Raft.
    pub async fn start(parts: Parts) -> Result<Self> {
        let config = raft_config(&parts)?;
        let (log, state_machine) = (parts.log.clone(), parts.state_machine.clone());
        let (awaited, followers) = (Awaited::default(), Followers::default());
        let contact = Contact::new();
        let connections = Connections::new(parts.peers.clone());
        let round_trips = parts.peers.round_trips.clone();
        let election_timeout = ElectionTimeout::new(parts.timings.clone(), round_trips);
        let tie_break = TieBreak::new(election_timeout.clone());
        let network = Network::new(
            &parts,
            awaited.clone(),
            followers.clone(),
            contact.clone(),
            connections.clone(),
            tie_break.clone(),
            election_timeout.clone(),
        );
        let stopping = network.stopping.clone();
        let raft = Raft::new(
            parts.id,
            Arc::new(config),
            network,
            parts.log,
            parts.state_machine,
        );
        let spawned = TaskTracker::new();
        let owner = runtime::Owner {
            spawned: spawned.clone(),
            tasks: parts.tasks.clone(),
            election_timeout: election_timeout.clone(),
        };
        let raft = runtime::owned_by(owner, raft)
            .await
            .map_err(|error| Error::Internal(error.to_string()))?;
        parts.peers.history.follow(&raft);
        let (proposals, queue) = mpsc::channel(forward::QUEUE_MAX);
        let (barriers, waiting) = mpsc::channel(read_index::QUEUE_MAX);
        let this = Self {
            changes: changes::relay(&raft, &parts.tasks),
            raft,
            id: parts.id,
            mvcc: parts.mvcc,
            state_machine,
            log,
            peers: parts.peers,
            timings: parts.timings,
            election_timeout,
            precedence: Arc::default(),
            proposals,
            barriers,
            awaited,
            followers,
            quarantined: parts.quarantined,
            contact,
            #[cfg(feature = "mutants")]
            mutants: parts.mutants,
            connections,
            calls: Calls::new(parts.tasks.clone()),
            tie_break,
            paused: Arc::default(),
            witness: Arc::default(),
            impaired: Arc::default(),
            resigning: Arc::default(),
            split: Arc::default(),
            abandoned_term: watch::Sender::default(),
            stopping,
            spawned,
            addressed: Arc::default(),
        };
        let tasks = &parts.tasks;
        let forwarding = forward::run(this.clone(), queue, tasks.clone());
        duties::run(tasks, CONSENSUS.of("proposals"), forwarding);
        let pacing = pace::run(this.clone(), tasks.clone());
        duties::run(tasks, CONSENSUS.of("pace"), pacing);
        let reading = read_index::run(this.clone(), waiting, tasks.clone());
        duties::run(tasks, CONSENSUS.of("read index"), reading);
        Ok(this)
    }

    /// Looks at Raft's state as it is now.
    pub(super) fn view<T>(&self, look: impl FnOnce(&Metrics) -> T) -> T {
        look(&self.raft.metrics().borrow_watched())
    }

    /// The leader, as far as this member knows.
    pub fn leader(&self) -> Option<u64> {
        self.view(|metrics| metrics.current_leader)
    }

    /// Whether this member believes itself to be the leader.
    pub fn is_leader(&self) -> bool {
        self.leader() == Some(self.id)
    }

    /// Waits until somebody leads who does not lead now.
    async fn led_by_another(&self) {
        let mut change = self.next_change();
        let metrics = self.raft.server_metrics();
        let before = metrics.borrow_watched().current_leader;
        loop {
            change.await;
            change = self.next_change();
            let leader = metrics.borrow_watched().current_leader;
            if leader.is_some() && leader != before {
                return;
            }
        }
    }

    /// The current term.
    pub fn term(&self) -> u64 {
        self.view(|metrics| metrics.current_term)
    }

    /// The election timeout in effect.
    pub(crate) fn election_timeout(&self) -> Duration {
        self.election_timeout.get()
    }

    /// The deadline of a request that begins now.
    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.timings.request_timeout
    }

    /// The leader's ID and a client of it, when that is another member.
    pub(crate) fn leader_client(&self) -> Option<(u64, Client)> {
        let (leader, node) = self.view(|metrics| {
            let leader = metrics.current_leader.filter(|leader| *leader != self.id)?;
            let node = metrics.membership_config.membership().get_node(&leader)?;
            Some((leader, node.clone()))
        })?;
        Some((leader, self.connections.client(leader, &node)))
    }

    /// Proposes an encoded command, wherever the leader is, and waits until it is applied.
    ///
    /// After one of the `Timeout…` errors the command may or may not have been applied.
    pub async fn propose(&self, command: Bytes) -> Result<Applied> {
        let deadline = self.deadline();
        let mut pause = Pause::new(self);
        loop {
            let attempt = if self.is_leader() {
                self.propose_here(command.clone(), deadline).await
            } else if self.leader().is_some() && !self.suspects_leader() {
                let span = Span::client("raft forward");
                span.end(self.propose_there(command.clone(), deadline).await)
            } else {
                Err(Attempt::Retry(Error::NoLeader))
            };
            match attempt {
                Ok(applied) => return Ok(applied),
                Err(Attempt::Final(error)) => return Err(error),
                Err(Attempt::Retry(error)) => pause.or_give_up(deadline, error).await?,
            }
        }
    }

    /// Proposes to this member's own Raft.
    pub(crate) async fn propose_here(
        &self,
        command: Bytes,
        deadline: Instant,
    ) -> Result<Applied, Attempt> {
        self.may_propose()?;
        #[cfg(feature = "mutants")]
        if self.mutants.ack_before_quorum {
            return self.propose_unsafely(command, deadline).await;
        }
        let (responder, answer) = ProgressResponder::complete_only();
        // On the heap until it is sent: thousands may wait for their answers, and hold only that.
        let write = Box::pin(self.raft.client_write_ff(Command(command), Some(responder)));
        let written = timeout_at(deadline, async {
            write.await.map_err(|_| Attempt::Final(Error::Stopped))?;
            answer.await.map_err(|_| Attempt::Final(Error::Stopped))
        });
        match written.await {
            Ok(written) => outcome(written?.map(|written| (written.log_id, written.data))),
            Err(_) => Err(Attempt::Final(Error::Timeout)),
        }
    }

    /// As `propose_here` for commands that came together; yields what each came to, in their order.
    pub(crate) async fn propose_all_here(
        &self,
        commands: Vec<Bytes>,
        deadline: Instant,
    ) -> Vec<Result<Applied, Attempt>> {
        #[cfg(feature = "mutants")]
        if self.mutants.ack_before_quorum {
            let writes = commands.into_iter();
            let writes = writes.map(|command| self.propose_here(command, deadline));
            return futures::future::join_all(writes).await;
        }
        let count = commands.len();
        let proposed = async {
            self.may_propose()?;
            let write = self
                .raft
                .client_write_many(commands.into_iter().map(Command), Default::default());
            match timeout_at(deadline, write).await {
                Ok(answers) => answers.map_err(|_| Attempt::Final(Error::Stopped)),
                Err(_) => Err(Attempt::Final(Error::Timeout)),
            }
        };
        let mut answers = match proposed.await {
            // The stream ends early if Raft stops.
            Ok(answers) => answers.fuse(),
            Err(why) => return (0..count).map(|_| Err(why.clone())).collect(),
        };
        let mut outcomes = Vec::with_capacity(count);
        for _ in 0..count {
            outcomes.push(match timeout_at(deadline, answers.next()).await {
                Ok(Some(Ok(written))) => {
                    outcome(written.map(|written| (written.log_id, written.response)))
                }
                Ok(_) => Err(Attempt::Final(Error::Stopped)),
                Err(_) => Err(Attempt::Final(Error::Timeout)),
            });
        }
        outcomes
    }

    /// Whether a command may go to this member's own Raft now.
    fn may_propose(&self) -> Result<(), Attempt> {
        if self.stopping.is_cancelled() {
            return Err(Attempt::Final(Error::Stopped));
        }
        if self.split.load(Ordering::Acquire) {
            return Err(Attempt::Final(Error::Split));
        }
        // The answer would come from wrong data. Somebody else is to lead.
        if *self.quarantined.borrow() {
            return Err(Attempt::Retry(Error::Quarantined));
        }
        // A leader that saves a vote was deposed, which its metrics do not show yet.
        if self.resigning.load(Ordering::Acquire) || self.log.vote_sync() == VoteSync::Pending {
            return Err(Attempt::Retry(Error::LeaderChanged));
        }
        // More entries would only wait too, and a takeover needs a log that stands still.
        if self.is_stalled() {
            return Err(Attempt::Retry(Error::NoLeader));
        }
        if self.log.unwritten_bytes() > UNWRITTEN_MAX {
            return Err(Attempt::Final(Error::TooManyRequests));
        }
        Ok(())
    }

    /// The bug: a put is answered before anybody but this member holds it.
    #[cfg(feature = "mutants")]
    async fn propose_unsafely(
        &self,
        command: Bytes,
        deadline: Instant,
    ) -> Result<Applied, Attempt> {
        use crate::mvcc::Response;
        use crate::pb::etcdserverpb::{PutResponse, ResponseHeader};
        use openraft::errors::RaftError;
        use prost::Message;
        let is_put = crate::pb::log::Command::decode(command.clone())
            .is_ok_and(|command| matches!(command.op, Some(crate::pb::log::command::Op::Put(_))));
        let raft = self.raft.clone();
        let mut write = Box::pin(async move { raft.client_write(Command(command)).await });
        // Until the entry is in the log here.
        let patience = if is_put {
            Instant::now() + self.timings.heartbeat * 2
        } else {
            deadline
        };
        match timeout_at(patience, &mut write).await {
            Ok(Ok(response)) => Ok(Applied {
                index: response.log_id.index,
                outcome: response.data,
            }),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                Err(Attempt::Retry(not_leader(&forward)))
            }
            Err(_) if is_put => Ok(Applied {
                index: 0,
                outcome: Ok(Response::Put(PutResponse {
                    header: Some(ResponseHeader {
                        revision: self.mvcc.revision() + 1,
                        ..Default::default()
                    }),
                    prev_kv: None,
                })),
            }),
            _ => Err(Attempt::Final(Error::Timeout)),
        }
    }

    /// Sends a command to the leader with others that are under way.
    async fn propose_there(&self, command: Bytes, deadline: Instant) -> Result<Applied, Attempt> {
        let (reply, answer) = oneshot::channel();
        let proposal = forward::Proposal {
            command,
            deadline,
            reply,
        };
        self.proposals
            .try_send(proposal)
            .map_err(|_| Attempt::Final(Error::TooManyRequests))?;
        let applied = timeout_at(deadline, answer)
            .await
            .map_err(|_| Attempt::Final(Error::Timeout))?
            .map_err(|_| Attempt::Final(Error::Stopped))??;
        // A client reads its own writes here, even serializably.
        self.wait_applied(applied.index, deadline)
            .await
            .map_err(Attempt::Final)?;
        Ok(applied)
    }

    /// Waits until this member's state covers every write that was acknowledged anywhere before
    /// the call.
    pub async fn read_barrier(&self) -> Result<()> {
        #[cfg(feature = "mutants")]
        if self.mutants.local_follower_reads && !self.is_leader() {
            return Ok(());
        }
        let _span = Span::child("raft read index");
        let deadline = self.deadline();
        let (reply, answer) = oneshot::channel();
        self.barriers
            .try_send(reply)
            .map_err(|_| Error::TooManyRequests)?;
        let index = timeout_at(deadline, answer)
            .await
            .map_err(|_| Error::Timeout)?
            .map_err(|_| Error::Stopped)??;
        self.wait_applied(index, deadline).await
    }

    /// Waits until the entry at `index` is applied here.
    pub(crate) async fn wait_applied(&self, index: u64, deadline: Instant) -> Result<()> {
        let mut applied = self.mvcc.applied_watch();
        let reached = timeout_at(deadline, applied.wait_for(|applied| *applied >= index)).await;
        match reached {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Error::Stopped),
            Err(_) => Err(Error::TimeoutWaitAppliedIndex),
        }
    }
}

/// Why one attempt failed.
#[derive(Debug, Clone)]
pub(crate) enum Attempt {
    /// The request had no effect and may be tried again.
    Retry(Error),
    /// The request is over; a write may have happened.
    Final(Error),
}

impl From<Attempt> for Error {
    fn from(attempt: Attempt) -> Error {
        let (Attempt::Retry(error) | Attempt::Final(error)) = attempt;
        error
    }
}

/// Growing pauses between attempts. One ends as soon as somebody else leads.
pub(crate) struct Pause<'a> {
    consensus: &'a Consensus,
    last: Option<Duration>,
}

impl<'a> Pause<'a> {
    pub(crate) fn new(consensus: &'a Consensus) -> Self {
        let last = None;
        Self { consensus, last }
    }

    /// Sleeps, or fails with `error` when the deadline would pass.
    pub(crate) async fn or_give_up(&mut self, deadline: Instant, error: Error) -> Result<()> {
        let pause = self.last.map_or(RETRY, |last| (last * 2).min(RETRY_MAX));
        if Instant::now() + pause >= deadline {
            return Err(error);
        }
        // On the heap: attempts seldom fail, and thousands are under way.
        let led = Box::pin(timeout(pause, self.consensus.led_by_another())).await;
        self.last = led.is_err().then_some(pause);
        Ok(())
    }
}

/// What Raft's answer to a write means.
fn outcome(
    written: Result<(LogId, Outcome), ClientWriteError<TypeConfig>>,
) -> Result<Applied, Attempt> {
    match written {
        Ok((at, outcome)) => Ok(Applied {
            index: at.index,
            outcome,
        }),
        Err(ClientWriteError::ForwardToLeader(forward)) => {
            Err(Attempt::Retry(not_leader(&forward)))
        }
        Err(ClientWriteError::LogEntryDiscarded(_)) => {
            Err(Attempt::Final(Error::TimeoutLeaderFail))
        }
        Err(error) => Err(Attempt::Final(Error::Internal(error.to_string()))),
    }
}

fn not_leader(forward: &ForwardToLeader<TypeConfig>) -> Error {
    match forward.reason {
        // The lease ran out under a slow quorum, or leadership is moving: hold on.
        ForwardReason::LeaseExpired | ForwardReason::LeadershipTransfer => Error::LeaderChanged,
        ForwardReason::NotLeader if forward.leader_id.is_none() => Error::NoLeader,
        ForwardReason::NotLeader => Error::LeaderChanged,
    }
}

fn raft_config(parts: &Parts) -> Result<RaftConfig> {
    let timings = &parts.timings;
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let config = RaftConfig {
        cluster_name: format!("{:016x}", parts.cluster_id),
        heartbeat_interval: millis(timings.heartbeat),
        election_timeout_min: millis(timings.election_min),
        election_timeout_max: millis(timings.election_max),
        // `pace` starts all heartbeats and campaigns.
        enable_tick: false,
        enable_elect: false,
        enable_pre_vote: Some(true),
        // Followers are sent entries while the leader's own disk is still writing them.
        broadcast_submitted_on_append: Some(true),
        // Snapshots follow the size of the log, not the number of entries.
        snapshot_policy: SnapshotPolicy::Never,
        // The member purges, by the size of the log as well. If openraft did so too, it would at times
        // want to purge less than it was asked for already, which it takes for a bug.
        max_in_snapshot_log_to_keep: u64::MAX,
        // Ours is a whole transfer with its own deadlines.
        install_snapshot_timeout: millis(Duration::from_secs(600)),
        max_payload_entries: APPEND_ENTRIES_MAX,
        replication_lag_threshold: parts.log_entries_kept.max(1),
        // `pace` suspends the heartbeats of a leader without a quorum, by the election timeout in effect.
        quorum_loss_probe_interval: None,
        backoff: Some("50ms".to_owned()),
        // A leader that comes back in its old term would take the term's first entry for proof
        // that it knows every commit: after all members were killed it served stale reads.
        enable_leader_restore: Some(false),
        ..Default::default()
    };
    config
        .validate()
        .map_err(|error| Error::InvalidArgument(error.to_string()))
}
