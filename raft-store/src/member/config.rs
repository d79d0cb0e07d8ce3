//! What a member is started with.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::history::takeover::Mode;
use super::history::target::SharedTarget;
use super::leadership::placement::Placement;
use crate::consensus::raft::Timings;
use crate::engine::{OpenEngine, RocksConfig, RocksEngine};
use crate::mvcc::check::MAX_TXN_OPS;
use crate::rpc::tls::{ClientFiles, ServerFiles};

/// The configuration of one member. [`Config::new`] gives the defaults.
#[derive(Clone)]
pub struct Config {
    /// The member's name, unique in the cluster.
    pub name: String,
    /// Where everything of this member lies.
    pub data_dir: PathBuf,
    /// `host:port` to listen on for peers.
    pub listen_peer: Vec<String>,
    /// `host:port` to listen on for clients. Empty for an embedded store without a listener.
    pub listen_client: Vec<String>,
    /// `host:port` on loopback to serve health and metrics on in plain text, for probes without a
    /// client certificate.
    pub listen_metrics: Vec<String>,
    /// URLs under which peers reach this member.
    pub advertise_peer: Vec<String>,
    /// URLs under which clients reach this member.
    pub advertise_client: Vec<String>,
    /// How the member comes into being. Ignored once its data directory has an identity.
    pub start: Start,
    /// How often Raft acts.
    pub timings: Timings,
    /// TLS between members; `None` is plain text, for loopback and tests.
    pub peer_tls: Option<PeerTls>,
    /// TLS towards clients; `None` is plain text, for loopback and tests.
    pub client_tls: Option<ServerFiles>,
    /// Memory and disk.
    pub limits: Limits,
    /// Compaction that the store does by itself.
    pub auto_compaction: AutoCompaction,
    /// How often idle watches that asked for it are told of progress.
    pub watch_progress_interval: Duration,
    /// How long watches that require a leader outlive its loss.
    pub watch_leaderless_grace: Duration,
    /// How often members compare their hashes.
    pub hash_check_interval: Duration,
    /// How often the leader records how long leases have left, so that a new leader need not give
    /// every lease its whole time again.
    pub lease_checkpoint_interval: Duration,
    /// The member record; the default keeps none.
    pub record: RecordConfig,
    /// The region, the zone and the witness role.
    pub placement: Placement,
    /// The engine; the default is RocksDB.
    pub engine: Option<OpenEngine>,
    /// Whether the election timeout grows to five round trips to the farthest voter. That of `timings` is then
    /// the minimum.
    pub adaptive_election_timeout: bool,
    /// The bytes per second at which the member sends snapshots, all transfers together. The default is 64 MiB, and
    /// the minimum 1 MiB.
    pub snapshot_rate_limit: Option<u64>,
    /// The regions in which the leader should be, the best first. Without any, the voter nearest to a majority is
    /// preferred.
    pub leader_regions: Vec<String>,
    /// Whether clients need a certificate even while authentication is enabled, like etcd's `client-cert-auth`.
    pub always_require_client_certificate: bool,
    /// Whether a member that stays a learner serves all requests through the leader, so that a demotion is invisible to
    /// its clients. By default it rejects most of them, as in etcd.
    pub serve_as_learner: bool,
    /// Whether the member names its cluster's log of epochs even without a `shared_target`, so that all backups carry that.
    pub names_epoch_log: bool,
    /// The backup target in which the cluster records its epochs.
    pub shared_target: Option<Arc<dyn SharedTarget>>,
    /// Whether this member's site takes over by itself, if `shared_target` grants that. All voters need the same.
    pub takeover: Mode,
    /// The highest format level of a cluster that this member may join, and the error message for a higher one.
    pub join_limit: Option<(u32, String)>,
    /// Binds the tokens of logins to keys outside the store. By default the data of any former member can sign them.
    pub countersigning: Option<Countersigning>,
    /// Planted bugs, for the tests that must catch them.
    #[cfg(feature = "mutants")]
    pub mutants: crate::mutants::Mutants,
}

/// How a member comes into being.
#[derive(Debug, Clone)]
pub enum Start {
    /// A founding member of a new cluster.
    New {
        /// All founding members, this one included: name and peer URLs.
        members: Vec<(String, Vec<String>)>,
        /// Distinguishes clusters with the same members.
        token: String,
    },
    /// Joins a running cluster: asks one of these peer URLs to be added.
    Join {
        /// Peer URLs of members of the cluster.
        peers: Vec<String>,
        /// Whether to stay a learner instead of becoming a voter when caught up.
        learner: bool,
    },
}

/// Where and how the member record is kept: a file outside the data directory that keeps a member whose disk was
/// lost from founding a cluster. The default keeps none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecordConfig {
    /// Its possible paths. All are read; the first writable one is written.
    pub files: Vec<PathBuf>,
    /// Whether the cluster is disposable: it is founded again once all its members have lost their data.
    pub is_trial: bool,
    /// Whether a release that kept no record may have run with this configuration. The only initial member then
    /// listens for former peers during three election timeouts before it founds a cluster.
    pub may_be_missing: bool,
}

/// The keys that countersign the tokens of logins.
#[derive(Debug, Clone)]
pub struct Countersigning {
    /// Private keys as PEM, the same on all members: the first signs, and all verify. It is reloaded. When a key leaves
    /// it, its tokens become invalid, and connections without a certificate are closed.
    pub key_file: PathBuf,
    /// Whether a token needs a countersignature from the start, and not only once a key has left the file. It needs
    /// none while a peer responds that does not countersign.
    pub is_required: bool,
}

/// The certificates for traffic between members.
#[derive(Debug, Clone)]
pub struct PeerTls {
    /// Shown to peers that connect.
    pub server: ServerFiles,
    /// Shown to peers that this member connects to.
    pub client: ClientFiles,
}

/// Memory and disk that the member may use.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Live bytes above which writes are refused with NOSPACE.
    pub quota_bytes: u64,
    /// Recent events kept in memory for watches.
    pub ring_bytes: usize,
    /// Recent log entries kept in memory.
    pub log_cache_bytes: usize,
    /// The size of one file of the log; less where that is more than 1/16 of the free disk.
    pub log_segment_bytes: u64,
    /// The engine's block cache and memtables.
    pub engine_bytes: usize,
    /// Log written since the last checkpoint after which the next one is made; the log is at most
    /// about twice as long.
    pub checkpoint_log_bytes: u64,
    /// Entries kept in the log behind a checkpoint, so that a follower that was away for a moment
    /// catches up from the log; fewer where they are more than `checkpoint_log_bytes`.
    pub log_entries_kept: u64,
    /// The size of one request.
    pub request_bytes: usize,
    /// Operations of one transaction.
    pub txn_ops: usize,
    /// Disk kept in reserve, to be given up when the rest is used; at most 1/16 of what is free,
    /// 0 for none.
    pub reserve_bytes: u64,
}

/// Compaction that the store does by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum AutoCompaction {
    /// Clients compact.
    #[default]
    Off,
    /// Keeps the history of this span of time.
    Periodic(Duration),
    /// Keeps this many revisions.
    Revisions(i64),
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            quota_bytes: 16 << 30,
            ring_bytes: 32 << 20,
            log_cache_bytes: 16 << 20,
            log_segment_bytes: 64 << 20,
            engine_bytes: 64 << 20,
            checkpoint_log_bytes: 128 << 20,
            log_entries_kept: 50_000,
            request_bytes: 1536 << 10,
            txn_ops: MAX_TXN_OPS,
            reserve_bytes: 256 << 20,
        }
    }
}

impl Config {
    /// The defaults for a member with this name, directory and way to start.
    pub fn new(name: impl Into<String>, data_dir: impl Into<PathBuf>, start: Start) -> Self {
        Self {
            name: name.into(),
            data_dir: data_dir.into(),
            listen_peer: Vec::new(),
            listen_client: Vec::new(),
            listen_metrics: Vec::new(),
            advertise_peer: Vec::new(),
            advertise_client: Vec::new(),
            start,
            timings: Timings::default(),
            peer_tls: None,
            client_tls: None,
            limits: Limits::default(),
            auto_compaction: AutoCompaction::Off,
            watch_progress_interval: Duration::from_secs(5),
            watch_leaderless_grace: Duration::from_secs(10),
            hash_check_interval: Duration::from_secs(60),
            lease_checkpoint_interval: Duration::from_secs(300),
            record: RecordConfig::default(),
            placement: Placement::default(),
            engine: None,
            adaptive_election_timeout: false,
            snapshot_rate_limit: None,
            leader_regions: Vec::new(),
            always_require_client_certificate: false,
            serve_as_learner: false,
            names_epoch_log: false,
            shared_target: None,
            takeover: Mode::Manual,
            join_limit: None,
            countersigning: None,
            #[cfg(feature = "mutants")]
            mutants: Default::default(),
        }
    }

    pub(super) fn open_engine(&self) -> OpenEngine {
        self.engine.clone().unwrap_or_else(|| {
            let rocks = RocksConfig {
                memory_bytes: self.limits.engine_bytes,
                ..RocksConfig::default()
            };
            Arc::new(move |dir| Ok(Arc::new(RocksEngine::open(dir, &rocks)?)))
        })
    }
}
