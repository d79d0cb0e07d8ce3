//! Reads objects from a backup's [`Input`], with this master's secret and encryption keys as defaults.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use apiserver_storage::encryption::Encryption;
use backups::archive::scratch;
use backups::undo::{Backup, Keys, Snapshot};
use deploy::backup::Secret;
use deploy::master::Shared;
use seams::{Seams, Tasks};

use crate::base::output::{chain, complain};
use crate::base::this_master::ThisMaster;
use crate::commands::backup::archive::own_archive;
use crate::commands::backup::input::{Input, Selection};
use crate::commands::backup::level::Leveled;

/// A backup and the means to decrypt it, as the flags say.
pub(super) struct Reader<'a> {
    pub(super) selection: Selection<'a>,
    pub(super) secret_file: Option<&'a Path>,
    pub(super) encryption_file: Option<&'a Path>,
}

impl Reader<'_> {
    /// Reads the objects whose keys are wanted.
    pub(super) async fn read(&self, is_wanted: impl Fn(&str) -> bool) -> Result<Backup> {
        let secret_file = self
            .secret_file
            .map(PathBuf::from)
            .or_else(|| self.own_secret_file());
        let mut input = Input::read(self.selection, secret_file).await?;
        let seams = Seams::real();
        let tasks = seams.tasks();
        let plugins = tasks.token().drop_guard();
        let keys = self.keys(&mut input, &seams, &tasks)?;
        let values =
            tempfile::tempfile_in(scratch()?.path()).context("cannot create a temporary file")?;
        let mut source = Leveled::new(&mut *input.source);
        let snapshot = Snapshot::read(&mut source, is_wanted, keys, values).await?;
        for why in &snapshot.unreadable_definitions {
            complain(&format!("warning: {why}"));
        }
        Ok(Backup {
            snapshot,
            minor: source.minor(),
            revision: input.source.header().revision,
            time: input.time(),
            point: input.point(),
            archive: input.archive(),
            own_archive: own_archive(self.selection.dir, self.selection.s3),
            plugins,
        })
    }

    /// A backup must be readable on a master whose settings are not.
    fn own_secret_file(&self) -> Option<PathBuf> {
        let dir = self.selection.dir;
        let master = ThisMaster::find_in(dir).transpose()?.ok();
        let configured = master.and_then(|master| master.config.backup.backup_secret_file);
        Some(configured.unwrap_or_else(|| Secret::path(dir)))
    }

    /// Without the secret, the objects of a file that are not encrypted stay readable.
    fn keys(&self, input: &mut Input, seams: &Seams, tasks: &Tasks) -> Result<Keys> {
        let (mut keys, mut texts) = (Keys::default(), Vec::new());
        if let Some(path) = self.encryption_file {
            texts.push(fs::read(path).with_context(|| format!("cannot read {}", path.display()))?);
        }
        match input.open_keys() {
            Ok(Some(shared)) => texts.extend(shared.encryption().map(Vec::from)),
            Ok(None) => {}
            Err(error) if self.secret_file.is_some() => return Err(error),
            Err(error) => keys.missing = Some(chain(&error)),
        }
        if texts.is_empty() {
            match self.own_encryption() {
                Ok(text) => texts.extend(text),
                Err(error) => keys.missing = keys.missing.or(Some(chain(&error))),
            }
        }
        for text in texts {
            let built = Encryption::from_text(&text, seams, tasks);
            keys.configurations
                .push(built.map_err(|why| anyhow!("invalid encryption configuration: {why}"))?);
        }
        Ok(keys)
    }

    fn own_encryption(&self) -> Result<Option<Vec<u8>>> {
        let dir = self.selection.dir;
        if ThisMaster::find_in(dir)?.is_none() {
            return Ok(None);
        }
        Ok(Shared::read(dir)?.encryption().map(Vec::from))
    }
}
