//! Two sites, and the backup target that both can reach.

use std::sync::{Arc, Mutex};

use backups::archive::{EpochLogs, Target};
use deploy::backup::Secret;
use futures::TryStreamExt;
use object_store::memory::InMemory;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, ObjectStoreExt};
use raft_store::member::Config;
use raft_store::member::history::takeover::Mode;
use seams::{SeededRng, lock};

pub use crate::bucket::AuthorityFault;
use crate::bucket::{Bucket, has_takeover};
use crate::world::block_on;

const BUCKET: &str = "backups";

/// Even hosts are in site 0, odd ones in site 1.
pub fn site_of(host: usize) -> usize {
    host % 2
}

/// The backup secret of all hosts.
pub fn secret() -> Secret {
    Secret::parse(&[b'1'; 64]).expect("64 digits")
}

/// A backup target, and its fault for each site. Clones share it.
#[derive(Clone, Default)]
pub struct BackupTarget {
    objects: Arc<InMemory>,
    faults: [Arc<Mutex<Option<AuthorityFault>>>; 2],
}

impl BackupTarget {
    /// In the manual mode a host has no shared target, as by default.
    pub fn configure(&self, host: usize, mode: Mode, config: &mut Config) {
        config.takeover = mode;
        if mode == Mode::Arbiter {
            self.record_epochs(host, config);
        }
    }

    pub fn record_epochs(&self, host: usize, config: &mut Config) {
        let started = turmoil::sim_elapsed().unwrap_or_default().as_micros() as u64;
        let rng = Arc::new(SeededRng::new(started + host as u64));
        let logs = EpochLogs::in_bucket(self.target_of(host), secret(), rng);
        config.shared_target = Some(Arc::new(logs));
    }

    /// The target as a host reaches it.
    pub fn target_of(&self, host: usize) -> Target {
        let bucket = Bucket {
            objects: self.objects.clone(),
            fault: self.faults[site_of(host)].clone(),
        };
        Target::of_store(Arc::new(bucket), BUCKET)
    }

    /// The target without faults and delays, and then each of its folders.
    pub fn sources(&self) -> Vec<Target> {
        let listed = block_on(self.objects.list_with_delimiter(None)).expect("a store in memory");
        let folders = listed.common_prefixes.into_iter().map(|folder| {
            let store = PrefixStore::new(self.objects.clone(), folder.clone());
            Target::of_store(Arc::new(store), folder.as_ref())
        });
        let whole = Target::of_store(self.objects.clone(), BUCKET);
        [whole].into_iter().chain(folders).collect()
    }

    pub fn set_fault(&self, site: usize, fault: AuthorityFault) {
        *lock(&self.faults[site]) = Some(fault);
    }

    pub fn repair(&self) {
        self.faults.iter().for_each(|fault| *lock(fault) = None);
    }

    /// Whether a takeover was granted or recorded.
    pub fn has_grant(&self) -> bool {
        let objects = self
            .objects
            .list(None)
            .and_then(async |object| self.objects.get(&object.location).await?.bytes().await);
        let found = block_on(objects.try_any(async |bytes| has_takeover(&bytes)));
        found.expect("a store in memory")
    }
}
