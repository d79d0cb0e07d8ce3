//! Passes the backup of a whole store through [`Access`], which keeps revoked access revoked.

use std::sync::{Arc, Mutex};

use anyhow::{Result, ensure};
use backups::access::{Access, Later};
use backups::archive::Target;
use backups::rewind::{Change, Kind};
use deploy::backup::Secret;
use raft_store::backup::Source;
use raft_store::pb::mvccpb::KeyValue;
use seams::{Seams, lock};

use super::values::Values;
use crate::base::output::{complain, say};
use crate::cli::RestoreArguments;
use crate::commands::backup::input::{Input, Mapped};

/// Members that are restored one by one must get the same bytes, but the archive may grow between their restores.
const NOT_REPEATABLE: &str = "it was revoked or changed later, which only the restore of a single member can take \
    into account: leave out --initial-cluster, and add the other members afterwards";

/// The credentials of one restore.
pub(super) struct Revocations {
    access: Mutex<Access>,
    values: Arc<Values>,
    /// Other members are restored by other runs.
    pub(super) has_peers: bool,
}

impl Revocations {
    /// `later` has the state that the restore replaces, if that was read. The `archive` adds to it.
    pub(super) async fn new(
        arguments: &RestoreArguments,
        backup: &Input,
        mut later: Later,
        archive: Option<(Target, Secret)>,
        values: Arc<Values>,
    ) -> Self {
        if let Some(archive) = archive {
            let after = backup.source.header().revision;
            let decode = async |key: &str, entry: &KeyValue| values.object(Kind::of(key)?.0, entry);
            if let Err(error) = later.read_archive(&archive, after, |_| true, decode).await {
                complain(&format!(
                    "warning: cannot search the archive for revocations: {error:#}"
                ));
            }
        }
        let mut salt = [0; 16];
        Seams::real().rng.fill(&mut salt);
        Self {
            access: Mutex::new(Access::new(later, arguments.regrant, salt)),
            values,
            has_peers: false,
        }
    }

    /// The source without what was revoked.
    pub(super) fn apply<'a>(&'a self, source: &'a mut dyn Source) -> Result<impl Source + 'a> {
        let users = lock(&self.access).users(source.auth());
        ensure!(
            !self.has_peers || users == source.auth(),
            "cannot restore a store user: {NOT_REPEATABLE}"
        );
        Ok(Mapped::new(source, move |entry| self.convert(entry)).with_auth(users))
    }

    /// Prints the plan, once the source was read.
    pub(super) fn report(&self) {
        if let Some(plan) = lock(&self.access).describe() {
            say(&plan);
        }
    }

    /// Fails if the restore would undo a revocation that was made after the plan.
    pub(super) fn check_current(&self, newer: &Later) -> Result<()> {
        let access = lock(&self.access);
        let changed = access.outdated(newer);
        ensure!(
            changed.is_empty(),
            "these credentials have changed since the plan: {}. Nothing was changed: run the command again",
            changed.join(", ").escape_debug()
        );
        Ok(())
    }

    fn convert(&self, entry: KeyValue) -> Result<Option<KeyValue>> {
        let converted = self.without_revoked(entry.clone())?;
        ensure!(
            !self.has_peers || converted.as_ref() == Some(&entry),
            "{NOT_REPEATABLE}"
        );
        Ok(converted)
    }

    fn without_revoked(&self, mut entry: KeyValue) -> Result<Option<KeyValue>> {
        let (key, created) = (entry.key.clone(), entry.create_revision);
        let key = String::from_utf8_lossy(&key);
        let mut access = lock(&self.access);
        if let Some((kind, _)) = Kind::of(&key).filter(|(kind, _)| kind.affects_access()) {
            match access.visit(&key, created, self.values.object(kind, &entry).as_ref()) {
                Change::None => {}
                Change::Omit => return Ok(None),
                Change::Edit(object) => {
                    entry = self.values.replace(entry, kind.encode(&object)?)?
                }
            }
        }
        let plain = self.values.decrypt(&entry).ok();
        let plain = plain.filter(|_| key.starts_with(apiserver_storage::keys::ROOT));
        match plain.and_then(|plain| access.relink(&plain.value, created)) {
            Some(relinked) => self.values.replace(entry, relinked.into_bytes()).map(Some),
            None => Ok(Some(entry)),
        }
    }
}
