//! Members that write all the time and run the real backup service, and the record of what they have held.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use backups::archive::Service;
use bytes::Bytes;
use deploy::config::BackupConfig;
use raft_store::Store;
use raft_store::backup::Source;
use raft_store::member::Member;
use raft_store::member::config::Config;
use raft_store::pb::etcdserverpb::PutRequest;
use raft_store::pb::mvccpb::KeyValue;
use raft_store::release;
use tokio::time::{sleep, timeout};

use super::{Backups, Hosts};
use crate::cluster::spawn;
use crate::invariants::Invariants;
use crate::sites::{BackupTarget, secret};
use crate::situations::Situations;
use crate::system::{Drain, Stage, System};

const WRITE_INTERVAL: Duration = Duration::from_millis(400);
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
const KEYS: u64 = 4;
/// Short enough for retention to delete within a run.
const BACKUP_INTERVAL: Duration = Duration::from_secs(20);
const BACKUP_RETENTION: u32 = 2;
const BACKUP_HISTORY: Duration = Duration::from_secs(40);

/// An acknowledged write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Write {
    pub(super) cluster: u64,
    /// The ID of the member's epoch.
    pub(super) epoch: u64,
    pub(super) revision: i64,
}

pub(super) struct Archiving {
    pub(super) backups: Backups,
    /// The target of each host.
    pub(super) targets: Vec<BackupTarget>,
    /// In the order of their responses.
    pub(super) writes: Rc<RefCell<Vec<Write>>>,
    /// Each revision that a member has applied, with the digest of its keys.
    states: Rc<RefCell<BTreeSet<(i64, u64)>>>,
}

impl Archiving {
    pub(super) fn new(backups: Backups, hosts: usize) -> Self {
        let targets = match backups {
            Backups::Own => (0..hosts).map(|_| BackupTarget::default()).collect(),
            Backups::Shared => vec![BackupTarget::default(); hosts],
        };
        Self {
            backups,
            targets,
            writes: Rc::default(),
            states: Rc::default(),
        }
    }

    /// Whether a member has had exactly these keys at this revision.
    pub(super) fn has_existed(&self, source: &mut dyn Source) -> Result<bool> {
        while source.next_lease()?.is_some() {}
        let keys = std::iter::from_fn(|| source.next_key().transpose());
        let digest = digest(&keys.collect::<Result<Vec<_>, _>>()?);
        Ok(self
            .states
            .borrow()
            .contains(&(source.header().revision, digest)))
    }
}

fn digest(keys: &[KeyValue]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for kv in keys {
        (&kv.key, &kv.value, kv.mod_revision, kv.version).hash(&mut hasher);
    }
    hasher.finish()
}

async fn record_states(member: Member, states: Rc<RefCell<BTreeSet<(i64, u64)>>>) {
    let mvcc = member.mvcc();
    let (mut applied, mut next) = (mvcc.applied_watch(), 1);
    loop {
        for revision in next.max(mvcc.compact_revision())..=mvcc.revision() {
            let mut export = mvcc.export(revision, 1 << 20).expect("it is not compacted");
            let chunks = std::iter::from_fn(|| export.next().expect("a sound database"));
            let keys = Vec::from_iter(chunks.flatten());
            states.borrow_mut().insert((revision, digest(&keys)));
            next = revision + 1;
        }
        if applied.changed().await.is_err() {
            return;
        }
    }
}

async fn keep_writing(member: Member, writes: Rc<RefCell<Vec<Write>>>) {
    let rng = &member.seams().rng;
    loop {
        sleep(rng.jitter(WRITE_INTERVAL)).await;
        let request = PutRequest {
            key: format!("/{}", rng.below(KEYS)).into(),
            value: rng.next_u64().to_string().into(),
            ..PutRequest::default()
        };
        if let Ok(Ok(response)) = timeout(WRITE_TIMEOUT, member.put(request, Bytes::new())).await {
            let epoch = member.epoch();
            writes.borrow_mut().push(Write {
                cluster: epoch.cluster,
                epoch: epoch.id(),
                revision: response.header.unwrap_or_default().revision,
            });
        }
    }
}

#[tonic::async_trait(?Send)]
impl System for Archiving {
    fn configure(&self, config: &mut Config) {
        config.names_epoch_log = true;
    }

    async fn start(&self, host: usize, member: &Member) -> turmoil::Result<Option<Drain>> {
        // A master finds it in the data, also after a restore.
        member.adopt_level(release::NEWEST)?;
        let mut config = BackupConfig::default();
        config.backup_interval.0 = BACKUP_INTERVAL;
        config.backup_retention = BACKUP_RETENTION;
        config.backup_history.0 = BACKUP_HISTORY;
        spawn(record_states(member.clone(), self.states.clone()));
        spawn(keep_writing(member.clone(), self.writes.clone()));
        let target = self.targets[host].target_of(host);
        let service = Service::in_bucket(&config, member, target, secret());
        Ok(Some(Box::pin(service.shutdown())))
    }

    fn phase_timeout(&self) -> Duration {
        Duration::ZERO
    }

    /// The members write by themselves.
    async fn run_clients(&self, _: &Stage) -> Result<()> {
        Ok(())
    }

    /// The runner has checked at each heal.
    fn check(&self, _: &Invariants, _: &Hosts, _: &mut Situations) -> Vec<String> {
        Vec::new()
    }
}
