//! Opens a backup file, or a target at a point, with this master's target, secret and keys as defaults.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use apiserver::encryption::Encryption;
use deploy::backup::{SealedKeys, Secret};
use deploy::master::Shared;
use jiff::Timestamp;
use raft_store::backup::{Source, saved};
use seams::{Seams, Tasks};
use services::archive::{self, Point, Target};

use super::snapshot::{Keys, Snapshot};
use crate::base::output::{chain, complain};
use crate::base::this_master::ThisMaster;
use crate::cli::S3Arguments;
use crate::commands::backup::archive::{
    from_environment, location, open, own_target, replay, scratch,
};
use crate::commands::backup::progress;

/// Where a backup is, as the flags say.
pub(super) struct Origin<'a> {
    pub(super) path: Option<&'a Path>,
    pub(super) at: Option<Point>,
    pub(super) secret_file: Option<&'a Path>,
    pub(super) encryption_file: Option<&'a Path>,
    pub(super) dir: &'a Path,
    pub(super) s3: &'a S3Arguments,
}

pub(super) struct Backup {
    pub(super) snapshot: Snapshot,
    pub(super) revision: i64,
    /// A file does not always record it.
    pub(super) time: Option<Timestamp>,
    /// Absent for a file.
    pub(super) archive: Option<(Target, Secret)>,
    /// Owns the connections to KMS plugins.
    _tasks: Tasks,
}

impl Backup {
    /// The point that was read, for messages.
    pub(super) fn point(&self) -> String {
        match self.time {
            Some(time) => format!("revision {} ({time:.3})", self.revision),
            None => format!("revision {}", self.revision),
        }
    }
}

impl Origin<'_> {
    /// Reads the objects whose keys are wanted.
    pub(super) async fn read(&self, is_wanted: impl Fn(&str) -> bool) -> Result<Backup> {
        let seams = Seams::real();
        // Read once, since it may be a pipe.
        let given = self.secret_file.map(Secret::read).transpose()?;
        let secret = || given.clone().map_or_else(|| self.own_secret(), Ok);
        let (mut source, sealed, archive, scratch) = match self.path {
            Some(file) if file.is_file() => {
                ensure!(
                    self.at.is_none(),
                    "{} holds one point in time: remove --at, or pass a backup target",
                    file.display()
                );
                let scratch = scratch()?;
                let (source, sealed) = open_file(file, secret, scratch.path(), &seams)?;
                (source, sealed, None, scratch)
            }
            path => {
                let target = match path {
                    Some(path) => open(&location(path)?, self.s3, from_environment())?,
                    None => own_target(self.dir, self.s3)?,
                };
                let (secret, point) = (secret()?, self.at.unwrap_or(Point::Latest));
                let (replayed, scratch) = replay(&target, point, &secret).await?;
                (
                    replayed.source,
                    replayed.keys,
                    Some((target, secret)),
                    scratch,
                )
            }
        };
        let (tasks, header) = (seams.tasks(), source.header());
        let shared = sealed.map(|sealed| anyhow::Ok(sealed.open(&secret()?)?));
        let keys = self.keys(shared, &seams, &tasks)?;
        let values =
            tempfile::tempfile_in(scratch.path()).context("cannot create a temporary file")?;
        let snapshot = Snapshot::read(&mut *source, is_wanted, keys, values).await?;
        for why in &snapshot.unreadable_definitions {
            complain(&format!("warning: {why}"));
        }
        let time = Timestamp::from_millisecond(header.taken_at_ms).ok();
        Ok(Backup {
            snapshot,
            revision: header.revision,
            time: time.filter(|_| header.taken_at_ms > 0),
            archive,
            _tasks: tasks,
        })
    }

    fn own_secret(&self) -> Result<Secret> {
        let master = ThisMaster::find_in(self.dir)?;
        let master =
            master.context("pass --secret-file with the output of `trireme backup secret`")?;
        let file = master.config.backup.backup_secret_file;
        Ok(Secret::read(
            &file.unwrap_or_else(|| Secret::path(self.dir)),
        )?)
    }

    /// Without the secret, the objects of a file that are not encrypted stay readable.
    fn keys(&self, shared: Option<Result<Shared>>, seams: &Seams, tasks: &Tasks) -> Result<Keys> {
        let (mut keys, mut texts) = (Keys::default(), Vec::new());
        texts.extend(self.encryption_file.map(read).transpose()?);
        match shared {
            Some(Ok(shared)) => texts.extend(shared.encryption().map(Vec::from)),
            Some(Err(error)) if self.secret_file.is_some() => return Err(error),
            Some(Err(error)) => keys.missing = Some(chain(&error)),
            None => {}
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
        if ThisMaster::find_in(self.dir)?.is_none() {
            return Ok(None);
        }
        Ok(Shared::read(self.dir)?.encryption().map(Vec::from))
    }
}

fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("cannot read {}", path.display()))
}

fn open_file(
    file: &Path,
    secret: impl Fn() -> Result<Secret>,
    scratch: &Path,
    seams: &Seams,
) -> Result<(Box<dyn Source>, Option<SealedKeys>)> {
    let mut plain = file.to_path_buf();
    if archive::is_sealed(file) {
        plain = scratch.join("backup");
        archive::unseal(file, &secret()?, &plain)?;
    }
    let (_, source) = saved::open(&*seams.disk, &plain, &mut progress())?;
    Ok((source, SealedKeys::of_file(&plain)?))
}
