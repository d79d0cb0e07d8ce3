//! The served minor, which follows the cluster's format level.

use api::minor::Minor;
use raft_store::pb::mvccpb::KeyValue;
use raft_store::release;

use super::Cache;

/// The minor that the level's key selects.
#[derive(Debug, Clone, Copy)]
pub struct ServedMinor {
    /// The minor.
    pub minor: Minor,
    level: u32,
    /// The key's revision; 0 if it does not exist.
    pub revision: u64,
}

impl ServedMinor {
    pub(super) const WITHOUT_KEY: Self = Self {
        minor: Minor::OLDEST,
        level: release::OLDEST,
        revision: 0,
    };
}

impl Cache {
    /// The minor that is served now.
    pub fn served(&self) -> ServedMinor {
        let mut served = *self.served.borrow();
        if seams::Mutant::ServesNewMinorEarly.is_planted() {
            served.minor = Minor::NEWEST;
        }
        served
    }

    /// Whether the cluster is new or finalized, so that the defaults which confine tenants apply.
    pub fn confines_tenants(&self) -> bool {
        self.served().level >= release::CONFINED
    }

    /// Waits until the level selects another minor than `known`.
    pub async fn minor_changed(&self, known: Minor) {
        let mut changes = self.served.subscribe();
        while self.served().minor == known && changes.changed().await.is_ok() {}
    }

    pub(super) fn observe_level(&self, pair: Option<&KeyValue>) {
        let served = pair.map_or(ServedMinor::WITHOUT_KEY, |pair| {
            let level = release::parse_level(&pair.value).unwrap_or_else(|error| {
                tracing::error!(%error, "keeping the served Kubernetes version");
                self.served().level
            });
            ServedMinor {
                minor: Minor::of_level(level),
                level,
                revision: pair.mod_revision.unsigned_abs(),
            }
        });
        self.served.send_replace(served);
    }
}
