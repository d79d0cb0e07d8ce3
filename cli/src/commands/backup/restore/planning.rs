//! Passes a backup through the [`Planner`], and adds the record of the restore.

use std::ops::DerefMut;
use std::path::Path;
use std::sync::{Arc, Mutex};

use anyhow::{Result, ensure};
use backups::rewind::{Change, Kind, Planner};
use client::local_path::{RETENTION_MAP, RETENTION_NAMESPACE};
use machines::fencing::record as fencing;
use raft_store::backup::recover::{Standing, Stopped};
use raft_store::backup::{Auth, BackupError, Header, Lease, Source};
use raft_store::pb::mvccpb::KeyValue;
use seams::lock;
use services::restore::Record;

use super::observation::Observation;
use super::values::Values;
use crate::commands::backup::input::{failed_entry, map_entry, new_entry};

/// The plan of one restore. Clones share it.
#[derive(Clone)]
pub(crate) struct Planning {
    planner: Arc<Mutex<Planner>>,
    values: Arc<Values>,
    /// The peer URLs of the members that must follow.
    pub(super) missing_members: Vec<String>,
    /// Set if no object is held. It takes the source's own record, whose holds stay in force.
    inherited: Option<Arc<Mutex<Record>>>,
}

impl Planning {
    /// For a cluster of which nothing but the backup is known. `encryption` is the configuration of its values.
    pub(crate) fn unobserved(encryption: Option<&[u8]>) -> Result<Self> {
        Ok(Self::new(
            Values::or_unreadable(encryption)?,
            Observation::default(),
        ))
    }

    /// For a recovery in place, which changes no object and needs no confirmation.
    pub(crate) fn without_holds(missing_members: Vec<String>) -> Result<Self> {
        let record = Record {
            is_confirmed: true,
            ..Record::default()
        };
        Ok(Self {
            missing_members,
            inherited: Some(Arc::new(Mutex::new(record))),
            ..Self::unobserved(None)?
        })
    }

    pub(super) fn new(values: Arc<Values>, observed: Observation) -> Self {
        Self {
            planner: Arc::new(Mutex::new(Planner::new(observed.present))),
            values,
            missing_members: observed.missing_members,
            inherited: None,
        }
    }

    /// The state to restore in place of `source`.
    pub(crate) fn apply<S: DerefMut<Target: Source> + Send>(&self, source: S) -> Planned<S> {
        Planned {
            source,
            planning: self.clone(),
            has_record: false,
            deferred: None,
        }
    }

    /// The plan, once the source was read.
    pub(crate) fn describe(&self) -> String {
        lock(&self.planner).describe()
    }

    /// Fails if the restore would repeat work that was done after the plan.
    pub(super) fn check_current(&self, later: &Observation) -> Result<()> {
        let planner = lock(&self.planner);
        let jobs = Vec::from_iter(
            later
                .present
                .iter()
                .flat_map(|later| planner.outdated_jobs(later)),
        );
        ensure!(
            jobs.is_empty(),
            "these Jobs have gone on since the plan, and would repeat that work: {}. Nothing was changed: run the command again with --yes",
            jobs.join(", ")
        );
        Ok(())
    }

    fn convert(&self, entry: KeyValue) -> Result<Option<KeyValue>> {
        if entry.key == Record::KEY {
            // Without it, `confirm` warns of these objects as of any other.
            let earlier = Record::decode(&entry).unwrap_or_default();
            match &self.inherited {
                Some(record) => *lock(record) = earlier,
                None => lock(&self.planner).inherit(earlier.revived),
            }
            return Ok(None);
        }
        if is_stale_order(&entry.key) {
            return Ok(None);
        }
        let key = String::from_utf8_lossy(&entry.key);
        let Some((kind, _)) =
            Kind::of(&key).filter(|(kind, _)| self.inherited.is_none() && !kind.is_credential())
        else {
            return Ok(Some(entry));
        };
        let object = self.values.object(kind, &entry);
        let change = lock(&self.planner).visit(&key, object.as_ref());
        Ok(match change {
            Change::None => Some(entry),
            Change::Omit => None,
            Change::Edit(object) => Some(self.values.replace(entry, kind.encode(&object)?)?),
        })
    }

    fn record(&self, revision: i64) -> Result<KeyValue> {
        let mut record = match &self.inherited {
            Some(record) => lock(record).clone(),
            None => {
                let planner = lock(&self.planner);
                Record {
                    revision,
                    revived: planner.revived(),
                    awaited_nodes: planner.awaited_nodes(),
                    ..Record::default()
                }
            }
        };
        record
            .missing_members
            .extend_from_slice(&self.missing_members);
        record.missing_members.sort();
        record.missing_members.dedup();
        Ok(new_entry(Record::KEY.into(), record.encode()?, revision))
    }

    fn added(&self, end: &[u8], revision: i64) -> Result<Option<KeyValue>> {
        let added = lock(&self.planner).next_added(end);
        let entry = |(kind, key, object): (Kind, String, _)| {
            self.values
                .encrypt(new_entry(key, kind.encode(&object)?, revision))
        };
        added.map(entry).transpose()
    }
}

/// The ConfigMaps that must not be rewound. Open fences are orders to power machines off; the taints of fenced nodes need
/// no record. An earlier, shorter retention would erase kept volumes before the leader publishes its own.
fn is_stale_order(key: &[u8]) -> bool {
    let maps = [
        (fencing::NAMESPACE, fencing::NAME),
        (RETENTION_NAMESPACE, RETENTION_MAP),
    ];
    maps.into_iter().any(|(namespace, name)| {
        let path = ["", "registry", "configmaps", namespace, name];
        key.split(|byte| *byte == b'/').eq(path.map(str::as_bytes))
    })
}

/// See [`Planning::apply`].
pub(crate) struct Planned<S> {
    source: S,
    planning: Planning,
    has_record: bool,
    /// What the source returned when it was an added entry's turn.
    deferred: Option<Option<KeyValue>>,
}

impl<S: DerefMut<Target: Source>> Planned<S> {
    /// The next entry that the plan adds before a key.
    fn added_before(&mut self, end: &[u8]) -> Result<Option<KeyValue>> {
        let revision = self.source.header().revision;
        let added = self.planning.added(end, revision)?;
        if added.is_some() || self.has_record || end <= Record::KEY.as_bytes() {
            return Ok(added);
        }
        self.has_record = true;
        self.planning.record(revision).map(Some)
    }
}

impl<S: DerefMut<Target: Source> + Send> Source for Planned<S> {
    fn header(&self) -> Header {
        self.source.header()
    }

    fn auth(&self) -> Option<Auth> {
        self.source.auth()
    }

    fn next_lease(&mut self) -> Result<Option<Lease>, BackupError> {
        self.source.next_lease()
    }

    fn next_key(&mut self) -> Result<Option<KeyValue>, BackupError> {
        loop {
            let next = self
                .deferred
                .take()
                .map_or_else(|| self.source.next_key(), Ok)?;
            // The added keys are UTF-8, which never has this byte.
            let end = next.as_ref().map_or(&[u8::MAX][..], |entry| &entry.key);
            if let Some(added) = self
                .added_before(end)
                .map_err(|error| failed_entry(end, &error))?
            {
                self.deferred = Some(next);
                return Ok(Some(added));
            }
            let Some(entry) = next else {
                return Ok(None);
            };
            if let Some(entry) = map_entry(entry, |entry| self.planning.convert(entry))? {
                return Ok(Some(entry));
            }
        }
    }
}

/// Stopped members whose state passes through a plan, if there is one.
pub(crate) struct PlannedMembers<'a>(pub(crate) &'a dyn Stopped, pub(crate) Option<Planning>);

impl Stopped for PlannedMembers<'_> {
    fn inspect(&self, dir: &Path) -> Result<Standing, BackupError> {
        self.0.inspect(dir)
    }

    fn replay(
        &self,
        dir: &Path,
        scratch: &Path,
        header: Header,
        before: Option<u64>,
    ) -> Result<Box<dyn Source>, BackupError> {
        let source = self.0.replay(dir, scratch, header, before)?;
        Ok(match &self.1 {
            Some(planning) => Box::new(planning.apply(source)),
            None => source,
        })
    }
}
