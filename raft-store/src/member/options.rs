//! Optional settings of a member's start.

use std::path::PathBuf;
use std::sync::Arc;

use super::config::{Config, RecordConfig};
use super::placement::Placement;
use crate::engine::{OpenEngine, RocksConfig, RocksEngine};

/// Settings beyond [`Config`]. Fields may be added: start from the default and assign those that you need.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Options {
    /// The member record; the default keeps none.
    pub record: RecordConfig,
    /// The region, the zone and the witness role.
    pub placement: Placement,
    /// The engine; the default is RocksDB.
    pub engine: Option<OpenEngine>,
    /// Whether the election timeout grows to five round trips to the farthest voter. That of `Config::timings` is then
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
    /// What allows this member's site to take over by itself. All members need the same.
    pub takeover_authority: Option<super::takeover::Authority>,
    /// The highest format level of a cluster that this member may join, and the error message for a higher one.
    pub join_limit: Option<(u32, String)>,
    /// Binds the tokens of logins to keys outside the store. By default the data of any former member can sign them.
    pub countersigning: Option<Countersigning>,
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

impl Options {
    pub(super) fn open_engine(&self, config: &Config) -> OpenEngine {
        self.engine.clone().unwrap_or_else(|| {
            let rocks = RocksConfig {
                memory_bytes: config.limits.engine_bytes,
                ..RocksConfig::default()
            };
            Arc::new(move |dir| Ok(Arc::new(RocksEngine::open(dir, &rocks)?)))
        })
    }
}
