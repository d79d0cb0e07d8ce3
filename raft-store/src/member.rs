//! One member of a cluster: disk, consensus and applied state, composed.
//!
//! - [`config`]: what it is started with; [`start`]: opening the directory, listening; `fatal`: why it stops by itself.
//! - `store`: the in-process [`crate::Store`]; `status`: its answer to Status; `peering`: what it asks of the leader.
//! - `access`: handles with a client's permissions; `auth_reset`: after a lost root password; `own_keys`: the keys
//!   that clients cannot break.
//! - [`lessor`]: the leader's clock over leases; `upkeep`: expiry, compaction, garbage, checkpoints, hashes.
//! - By subject: [`membership`], `leadership`, `health`, [`disk`] and [`history`].

mod access;
mod auth_reset;
pub mod config;
pub mod disk;
mod fatal;
mod health;
pub mod history;
mod leadership;
pub mod lessor;
pub mod membership;
mod own_keys;
mod peering;
pub mod start;
pub(crate) mod status;
mod store;
mod upkeep;

#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use futures::future::BoxFuture;
use seams::{Seams, Tasks};
use thiserror::Error;
use tokio::sync::{Mutex, RwLock, Semaphore, watch};

pub use crate::consensus::standing::Standing;
pub use config::{Config, Countersigning};
pub use disk::files::is_store_file;
pub use fatal::FailureKind;
pub(crate) use health::acknowledging::ROLL_CALL_HEADER;
pub use health::majority_clock::ClockStatus;
pub use leadership::placement::{Placement, Topology, TopologyMember};
pub use membership::advice::rejoin_advice;
pub use membership::identity::Identity;
pub use membership::record::recorded_urls;
pub use status::{CLUSTER_VERSION, ETCD_VERSION, STALLED};

use crate::auth::Caller;
use crate::consensus::raft::Consensus;
use crate::engine::EngineError;
use crate::error::{Error, Result};
use crate::metrics::Metrics;
use crate::mvcc::Mvcc;
use crate::pb::etcdserverpb::{AlarmRequest, AlarmResponse, HashKvResponse, ResponseHeader};
use crate::wal::Wal;
use crate::watch::WatchHub;
use lessor::Lessor;

/// Linearizable reads that take longer are counted as slow.
const SLOW_READ: std::time::Duration = std::time::Duration::from_secs(1);

/// A running member. Clones share it.
#[derive(Clone)]
pub struct Member(
    Arc<Inner>,
    /// The client that this handle acts for; see [`access`].
    Option<Arc<Caller>>,
);

struct Inner {
    identity: Identity,
    release: membership::release::State,
    epochs: history::epochs::State,
    target: history::target::State,
    bridge: leadership::bridge::Bridge,
    takeover: history::takeover::State,
    splits: std::sync::Mutex<history::replacement::Splits>,
    config: Config,
    placements: leadership::placement::Placements,
    leader_placement: leadership::leader_placement::LeaderPlacement,
    impairments: health::impairment::Impairments,
    majority_clock: health::majority_clock::MajorityClock,
    seams: Seams,
    tasks: Tasks,
    /// The tasks that serve clients: they end before the others.
    serving: Tasks,
    /// The owner of the log's tasks. Raft needs the log until it has ended itself.
    log_tasks: Tasks,
    consensus: Consensus,
    mvcc: Mvcc,
    wal: Wal,
    /// Bytes of a segment of the log.
    segment_bytes: u64,
    /// Bytes written to the log since the last checkpoint.
    log_bytes: Arc<AtomicU64>,
    /// The index that a checkpoint must reach. Raft ignores a request while it builds one, so requests are repeated.
    checkpoint_wanted: AtomicU64,
    hub: WatchHub,
    lessor: Lessor,
    metrics: Arc<Metrics>,
    /// Set once the cluster knows the peer URLs that this member was started with.
    peer_urls_told: AtomicBool,
    /// One change of the membership at a time.
    membership_gate: Mutex<()>,
    /// Held for writing while the remaining times of leases are recorded, for reading while a
    /// lease is renewed: what is recorded must not be older than a renewal.
    lease_gate: RwLock<()>,
    /// Set once the state covers everything that this member served before it was last stopped.
    recovered: watch::Receiver<bool>,
    leader: watch::Receiver<Option<u64>>,
    /// Set when this member's data was found to differ from the others'.
    quarantined: watch::Sender<bool>,
    damaged_copies: std::sync::Mutex<Vec<String>>,
    damaged_peers: std::sync::Mutex<BTreeSet<u64>>,
    progress: watch::Sender<health::progress::Progress>,
    /// Why the member stopped by itself, where that is known to be more than a passing trouble.
    failure_kind: std::sync::OnceLock<FailureKind>,
    /// Set while the disk is nearly full.
    disk_short: AtomicBool,
    /// Set while clients are rejected because of that.
    paused: AtomicBool,
    headroom: disk::headroom::Headroom,
    /// What bounds the memory that long ranges take together.
    long_ranges: Arc<Semaphore>,
    /// Bounds the threads that short reads block.
    uncached_reads: Arc<Semaphore>,
    peer_addresses: Vec<SocketAddr>,
    client_addresses: std::sync::OnceLock<Vec<SocketAddr>>,
    /// Held for as long as the member lives.
    _lock: Box<dyn Send + Sync>,
}

/// Why a member did not start. The message says what to do.
#[derive(Debug, Error)]
pub enum StartError {
    /// The configuration cannot work.
    #[error("{0}")]
    Config(String),
    /// A file or directory could not be used.
    #[error("cannot {action} {path}: {source}")]
    Io {
        /// What was tried.
        action: &'static str,
        /// On which path or address.
        path: String,
        /// Why it failed.
        source: io::Error,
    },
    /// The write-ahead log cannot be used.
    #[error(transparent)]
    Wal(#[from] crate::wal::WalError),
    /// The database cannot be used.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A certificate or key cannot be used.
    #[error(transparent)]
    Tls(#[from] crate::rpc::tls::TlsError),
    /// The cluster refused the member or could not be reached.
    #[error("{0}")]
    Cluster(String),
    /// Another process uses the data directory.
    #[error("{0}")]
    InUse(String),
    /// The data directory cannot be used as it is.
    #[error("{0}")]
    Directory(String),
    /// The member was removed from its cluster.
    #[error("{0}")]
    Removed(String),
}

impl StartError {
    pub(crate) fn io(action: &'static str, path: &Path, source: io::Error) -> Self {
        Self::Io {
            action,
            path: path.display().to_string(),
            source,
        }
    }

    /// What kind of trouble it is.
    pub fn kind(&self) -> FailureKind {
        use crate::wal::WalError;
        match self {
            Self::Config(_) | Self::Tls(_) => FailureKind::Settings,
            Self::Io { .. } | Self::Cluster(_) | Self::InUse(_) => FailureKind::Passing,
            Self::Wal(WalError::Corrupt { .. } | WalError::Newer { .. }) => FailureKind::Directory,
            Self::Wal(_) => FailureKind::Passing,
            Self::Directory(_) => FailureKind::Directory,
            Self::Engine(EngineError::BadEntry { .. }) => FailureKind::Directory,
            Self::Engine(_) => FailureKind::Passing,
            Self::Removed(_) => FailureKind::Removed,
        }
    }
}

impl From<Error> for StartError {
    fn from(error: Error) -> Self {
        Self::Cluster(error.to_string())
    }
}

/// Whether a file of a member exists.
pub(crate) fn exists(disk: &dyn seams::Disk, path: &Path) -> Result<bool, StartError> {
    disk.exists(path)
        .map_err(|error| StartError::io("find", path, error))
}

/// One line of a health report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthCheck {
    /// What was checked.
    pub name: &'static str,
    /// Whether it is well.
    pub ok: bool,
    /// Why not.
    pub message: String,
}

impl Member {
    /// This member's ID.
    pub fn id(&self) -> u64 {
        self.0.identity.member_id
    }

    /// The cluster's ID.
    pub fn cluster_id(&self) -> u64 {
        self.0.identity.cluster_id
    }

    /// This member's name.
    pub fn name(&self) -> &str {
        &self.0.config.name
    }

    /// What the member was started with.
    pub fn config(&self) -> &Config {
        &self.0.config
    }

    /// The outside world as the member sees it.
    pub fn seams(&self) -> &Seams {
        &self.0.seams
    }

    /// The owner of the member's tasks.
    pub fn tasks(&self) -> &Tasks {
        &self.0.tasks
    }

    /// The applied state.
    pub fn mvcc(&self) -> &Mvcc {
        &self.0.mvcc
    }

    /// The watch side.
    pub fn watch_hub(&self) -> &WatchHub {
        &self.0.hub
    }

    /// The metrics.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.0.metrics
    }

    /// The consensus part.
    pub(crate) fn consensus(&self) -> &Consensus {
        &self.0.consensus
    }

    /// Where the member listens for peers.
    pub fn peer_addresses(&self) -> &[SocketAddr] {
        &self.0.peer_addresses
    }

    /// Where the member listens for clients.
    pub fn client_addresses(&self) -> &[SocketAddr] {
        self.0.client_addresses.get().map_or(&[], Vec::as_slice)
    }

    /// The leader, as far as this member knows; none while it is cut off from the majority, or commits nothing.
    pub fn leader(&self) -> Option<u64> {
        *self.0.leader.borrow()
    }

    /// The leader, followed.
    pub fn leader_watch(&self) -> watch::Receiver<Option<u64>> {
        self.0.leader.clone()
    }

    /// Whether this member believes itself to be the leader.
    pub fn is_leader(&self) -> bool {
        self.leader() == Some(self.id())
    }

    /// Whether this member has no vote.
    pub fn is_learner(&self) -> bool {
        self.consensus().is_learner()
    }

    /// The measured round-trip time to the farthest peer; zero before the first measurement.
    pub fn round_trip(&self) -> std::time::Duration {
        self.consensus().peers.round_trips.longest()
    }

    /// The election timeout in effect; see [`Config::adaptive_election_timeout`].
    pub fn election_timeout(&self) -> std::time::Duration {
        self.consensus().election_timeout()
    }

    /// The current term.
    pub fn term(&self) -> u64 {
        self.consensus().term()
    }

    /// What consensus says of itself, all of one instant.
    pub fn standing(&self) -> Standing {
        self.consensus().standing()
    }

    /// The index up to which the log is known to be committed.
    pub fn committed_index(&self) -> u64 {
        let committed = self.standing().committed;
        committed.map_or(0, |id| id.index)
    }

    /// The index up to which the log is applied.
    pub fn applied_index(&self) -> u64 {
        self.0.mvcc.applied().map_or(0, |at| at.index)
    }

    /// The index of the oldest entry that the log still holds; the next index when it is empty.
    pub fn log_start(&self) -> u64 {
        let first = self.0.wal.first_index();
        first.unwrap_or_else(|| self.0.wal.last().map_or(0, |last| last.index + 1))
    }

    /// The header of an answer given now.
    pub fn header(&self) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.cluster_id(),
            member_id: self.id(),
            revision: self.0.mvcc.revision(),
            raft_term: self.term(),
        }
    }

    /// The origin of a backup that begins now.
    pub fn backup_header(&self) -> crate::backup::Header {
        crate::backup::Header {
            cluster_id: self.cluster_id(),
            member_id: self.id(),
            taken_at_ms: self.wall_millis(),
            store_version: env!("CARGO_PKG_VERSION").to_owned(),
            peer_urls: self.known_peer_urls(),
            ..Default::default()
        }
    }

    /// Completes the header of an answer that knows its revision.
    pub fn fill(&self, header: &mut Option<ResponseHeader>) {
        let revision = header.as_ref().map_or(0, |header| header.revision);
        *header = Some(ResponseHeader {
            revision: if revision == 0 {
                self.0.mvcc.revision()
            } else {
                revision
            },
            ..self.header()
        });
    }

    /// Waits until the state covers every write acknowledged anywhere before the call.
    pub async fn read_barrier(&self) -> Result<()> {
        self.check_replicating()?;
        let metrics = &self.0.metrics;
        let begun = self.0.seams.clock.now();
        let read = self.consensus().read_barrier().await;
        if read.is_err() {
            metrics.read_indexes_failed.inc();
        }
        if self.0.seams.clock.now() - begun > SLOW_READ {
            metrics.slow_read_indexes.inc();
        }
        read
    }

    /// Waits until the state covers what this member served before it was last stopped.
    pub async fn recovered(&self) -> Result<()> {
        self.check_serving()?;
        let mut recovered = self.0.recovered.clone();
        if *recovered.borrow() {
            return Ok(());
        }
        let deadline = self.consensus().deadline();
        match tokio::time::timeout_at(deadline, recovered.wait_for(|done| *done)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Error::Stopped),
            Err(_) => Err(Error::NoLeader),
        }
    }

    /// Waits, for as long as it takes, until the member serves what it had: its state covers
    /// everything that it served before it was last stopped. Yields whether that came to be.
    pub async fn wait_recovered(&self) -> bool {
        let mut recovered = self.0.recovered.clone();
        recovered.wait_for(|done| *done).await.is_ok()
    }

    /// Why the member stopped by itself, with what to do about it. It has ended its tasks then:
    /// whoever runs it waits for their end and exits.
    pub fn failure(&self) -> Option<&str> {
        self.0.tasks.failure()
    }

    /// Whether this member's data is damaged, or differs from the others': it serves nothing until
    /// it has theirs.
    pub fn is_quarantined(&self) -> bool {
        *self.0.quarantined.borrow()
    }

    /// [`is_quarantined`](Self::is_quarantined), followed.
    pub fn quarantine_watch(&self) -> watch::Receiver<bool> {
        self.0.quarantined.subscribe()
    }

    /// A quarantined member serves nothing: its data is wrong.
    fn check_serving(&self) -> Result<()> {
        if self.is_quarantined() {
            return Err(Error::Quarantined);
        }
        Ok(())
    }

    /// A paused member serves only what needs no new entries: serializable reads.
    fn check_replicating(&self) -> Result<()> {
        self.check_serving()?;
        if self.is_paused() {
            // Not `NoLeader`, which callers retry at the same member.
            return Err(Error::Stopped);
        }
        Ok(())
    }

    /// For an answer in many pieces: fails from the moment on at which the member's data is found
    /// wrong, and stays so.
    pub(crate) fn still_sound(&self) -> impl Fn() -> Result<()> + Send + use<> {
        let hub = self.0.hub.clone();
        let began = hub.cuts();
        move || match hub.is_cut(began) {
            true => Err(hub.cut_reason()),
            false => Ok(()),
        }
    }

    /// Raises, clears or lists alarms.
    pub async fn alarm(&self, request: AlarmRequest) -> Result<AlarmResponse> {
        let mut response = self.propose_alarm(request).await?;
        self.fill(&mut response.header);
        Ok(response)
    }

    /// The hash of the state at a revision, 0 for the current one.
    pub fn hash_kv(&self, revision: i64) -> Result<HashKvResponse> {
        let at = crate::blocking::in_place(|| self.0.mvcc.hash(revision))?;
        Ok(HashKvResponse {
            header: Some(self.header()),
            // The low half: the message has 32 bits.
            hash: (at.hash & u64::from(u32::MAX)) as u32,
            compact_revision: at.compact_revision,
            hash_revision: at.revision,
        })
    }

    /// What is well and what is not, from this member's own view.
    pub fn health(&self) -> Vec<HealthCheck> {
        let check = |name, ok: bool, message: &str| HealthCheck {
            name,
            ok,
            message: if ok {
                String::new()
            } else {
                message.to_owned()
            },
        };
        let alarms = self.0.mvcc.alarms();
        let quarantined = self.check_serving().is_err();
        vec![
            check(
                "data_corruption",
                !quarantined && !alarms.iter().any(|alarm| alarm.alarm == 2),
                "alarm activated: CORRUPT",
            ),
            check(
                "space",
                !alarms.iter().any(|alarm| alarm.alarm == 1),
                "alarm activated: NOSPACE",
            ),
            check(
                "serializable_read",
                *self.0.recovered.borrow(),
                "the member is still catching up after its start",
            ),
            check("disk", !self.is_paused(), "the disk is full"),
            check("leader", self.leader().is_some(), "etcdserver: no leader"),
        ]
    }

    /// Hands leadership over, answers what is under way, and stops. Nothing is lost without it.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.hand_over().await;
            // Clients first, while what they wait for can still be finished; the log last.
            self.0.serving.shutdown().await;
            if self.is_quarantined() {
                // Raft may be waiting for the repair.
                self.0.tasks.cancel();
            }
            self.consensus().shutdown().await;
            self.0.tasks.shutdown().await;
            self.0.log_tasks.shutdown().await;
            let mvcc = self.0.mvcc.clone();
            // What is flushed need not be replayed at the next start.
            if let Err(error) = self.0.tasks.blocking(move || mvcc.flush()).await {
                tracing::warn!(%error, "could not flush the database");
            }
            tracing::info!(name = self.name(), "member stopped");
        })
    }
}
