//! The input of `backup restore` and `backup get`: a backup file, a point in a target, or the data that a restore in place set aside.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use backups::archive::{Point, Position, Request, Target, is_sealed, scratch, unseal};
use deploy::backup::{FileTag, SealedKeys, Secret};
use deploy::master::Shared;
use jiff::Timestamp;
use raft_store::backup::boundary::IDENTITY_FILE;
use raft_store::backup::recover::{self, Stopped};
use raft_store::backup::saved::{self, Format};
use raft_store::backup::{Auth, BackupError, Header, Lease, Source};
use raft_store::pb::mvccpb::KeyValue;
use seams::Seams;
use tempfile::TempDir;

use super::{archive, progress, restore, stopped_directories};
use crate::base::output::{chain, complain, say};
use crate::cli::{RestoreArguments, S3Arguments};

/// The action in the error of [`failed_entry`].
pub(super) const ENTRY_ACTION: &str = "restore";
/// The notice for a backup without a tag.
pub(super) const NOT_AUTHENTICATED: &str = "not authenticated, like those of release 0.3.0 and of etcdctl: whoever could \
    write it may have changed its objects";
/// The notice for a backup whose tag was not verified.
pub(super) const NEEDS_SECRET: &str = "not authenticated without --secret-file";

pub(super) struct Input {
    pub(super) source: Box<dyn Source>,
    /// Identifies the state.
    pub(super) fingerprint: [u8; 32],
    pub(super) keys: Option<SealedKeys>,
    pub(super) origin: Origin,
    pub(super) secret: SecretFile,
    /// Why the backup is not known to be as a master wrote it.
    doubt: Option<String>,
    /// Whether further reads of a target may start from a backup that is not authenticated.
    pub(super) allows_unauthenticated: bool,
    _scratch: Option<TempDir>,
}

pub(super) enum Origin {
    File(PathBuf),
    Target {
        target: Target,
        /// The backup that the replay started from.
        base: String,
        reached: Position,
        /// Whether the keys are the newest in the target.
        has_newest_keys: bool,
    },
    DataDir(PathBuf),
}

/// The flags that select a backup.
#[derive(Clone, Copy)]
pub(super) struct Selection<'a> {
    /// Without it, the target of the master in `dir`.
    pub(super) path: Option<&'a Path>,
    pub(super) at: Option<Point>,
    pub(super) allows_unauthenticated: bool,
    pub(super) dir: &'a Path,
    pub(super) s3: &'a S3Arguments,
}

impl<'a> Selection<'a> {
    pub(super) fn of(arguments: &'a RestoreArguments) -> Self {
        Selection {
            path: arguments.file.as_deref(),
            at: arguments.archive.at,
            allows_unauthenticated: arguments.archive.allow_unauthenticated,
            dir: &arguments.machine.dir,
            s3: &arguments.archive.s3,
        }
    }
}

/// The backup secret. It is read when needed and only once, since it may come from a pipe.
pub(super) struct SecretFile {
    path: Option<PathBuf>,
    pub(super) read: Option<Secret>,
}

impl SecretFile {
    fn new(path: Option<PathBuf>) -> Self {
        SecretFile { path, read: None }
    }

    fn get(&mut self) -> Result<&Secret> {
        let secret = match self.read.take() {
            Some(secret) => secret,
            None => Secret::read(self.path.as_deref().context(
                "the backup is sealed: pass --secret-file with the output of `trireme backup secret`, which is \
                 also in pki/backup.secret of every former master",
            )?)?,
        };
        Ok(self.read.insert(secret))
    }

    /// Fails if a file was changed. Returns why that cannot be known: its data can be read without the secret.
    fn authenticate(&mut self, file: &Path) -> Result<Option<String>> {
        let Some(tag) = FileTag::of_file(file)? else {
            return Ok(Some(NOT_AUTHENTICATED.into()));
        };
        if self.path.is_none() {
            return Ok(Some(NEEDS_SECRET.into()));
        }
        let error = match self.get().map(|secret| tag.verify(secret)) {
            Ok(Ok(())) => return Ok(None),
            Ok(Err(error @ deploy::backup::BackupError::WrongSecret { .. })) => error.into(),
            Ok(Err(error)) => return Err(error.into()),
            Err(error) => error,
        };
        Ok(Some(format!("not authenticated: {}", chain(&error))))
    }
}

impl Input {
    /// The input of a whole restore. It prints the point that it read from a target, and whether the backup is not authenticated.
    pub(super) async fn open(
        arguments: &RestoreArguments,
        secret_file: Option<PathBuf>,
    ) -> Result<Input> {
        let selection = Selection::of(arguments);
        if let Some(dir) = selection.path
            && arguments.in_place
            && dir.join(IDENTITY_FILE).exists()
        {
            ensure!(
                selection.at.is_none(),
                "{} is a data directory, and --at needs a backup target",
                dir.display()
            );
            return Input::of_data_dir(dir, secret_file);
        }
        let input = Input::select(selection, secret_file).await?;
        if let Origin::Target { base, reached, .. } = &input.origin {
            say(&format!("read {reached} from {base} and the archive"));
        }
        if let Some(doubt) = &input.doubt {
            say(&format!("The backup is {doubt}."));
        }
        Ok(input)
    }

    /// A file, or a point in a target. Nothing is written to stdout.
    pub(super) async fn read(
        selection: Selection<'_>,
        secret_file: Option<PathBuf>,
    ) -> Result<Input> {
        let input = Input::select(selection, secret_file).await?;
        if let Some(doubt) = &input.doubt {
            complain(&format!("warning: the backup is {doubt}"));
        }
        Ok(input)
    }

    async fn select(selection: Selection<'_>, secret_file: Option<PathBuf>) -> Result<Input> {
        let Selection {
            path,
            at,
            allows_unauthenticated,
            dir,
            s3,
        } = selection;
        let secret = SecretFile::new(secret_file);
        let target = match path {
            None => archive::own_target(dir, s3)?,
            Some(file) if at.is_some() && file.is_file() => bail!(
                "{} is not a backup target and holds one point in time: remove --at, or pass a directory or \
                 s3://BUCKET/PREFIX",
                file.display()
            ),
            Some(path)
                if at.is_some() || path.is_dir() || path.to_string_lossy().contains("://") =>
            {
                archive::open(&archive::location(path)?, s3, archive::from_environment())?
            }
            Some(file) => return Input::of_file(file, secret, allows_unauthenticated),
        };
        let point = at.unwrap_or(Point::Latest);
        Input::of_target(
            target,
            Request {
                point,
                allows_unauthenticated,
            },
            secret,
        )
        .await
    }

    /// The keys and settings, if the backup has any.
    pub(super) fn open_keys(&mut self) -> Result<Option<Shared>> {
        match &self.keys {
            Some(keys) => Ok(Some(keys.open(self.secret.get()?)?)),
            None => Ok(None),
        }
    }

    async fn of_target(target: Target, request: Request, mut secret: SecretFile) -> Result<Input> {
        let (replayed, scratch) = archive::replay(&target, request, secret.get()?).await?;
        Ok(Input {
            source: replayed.source,
            fingerprint: replayed.fingerprint,
            keys: replayed.keys,
            origin: Origin::Target {
                target,
                base: replayed.backup,
                reached: replayed.reached,
                has_newest_keys: replayed.has_newest_keys,
            },
            doubt: (!replayed.is_authenticated).then(|| NOT_AUTHENTICATED.into()),
            allows_unauthenticated: request.allows_unauthenticated,
            secret,
            _scratch: Some(scratch),
        })
    }

    fn of_file(file: &Path, mut secret: SecretFile, allows_unauthenticated: bool) -> Result<Input> {
        let scratch = is_sealed(file).then(scratch).transpose()?;
        let mut plain = file.to_path_buf();
        if let Some(scratch) = &scratch {
            plain = scratch.path().join("backup");
            unseal(file, secret.get()?, &plain)?;
        }
        let (summary, source) = saved::open(&seams::RealDisk, &plain, &mut progress())?;
        if let Format::Etcd(report) = &summary.format {
            restore::warn(report);
        }
        // Decryption has authenticated a file that is sealed as a whole.
        let doubt = if scratch.is_some() {
            None
        } else {
            secret.authenticate(file)?
        };
        Ok(Input {
            source,
            fingerprint: summary.hash,
            keys: SealedKeys::of_file(&plain)?,
            origin: Origin::File(file.into()),
            doubt,
            allows_unauthenticated,
            secret,
            _scratch: scratch,
        })
    }

    pub(super) fn of_data_dir(dir: &Path, secret_file: Option<PathBuf>) -> Result<Input> {
        let (seams, scratch) = (Seams::real(), scratch()?);
        let files = stopped_directories(&seams);
        let plan = recover::plan(&[dir.into()], &seams, &*files.format, &files)?;
        let header = Header {
            cluster_id: plan.candidates[plan.chosen].identity.cluster_id,
            ..Header::default()
        };
        // It only feeds the new cluster's ID, which no other member has to derive.
        let mut fingerprint = [0; 32];
        seams.rng.fill(&mut fingerprint);
        Ok(Input {
            source: files.replay(dir, &scratch.path().join("state"), header, None)?,
            fingerprint,
            keys: None,
            origin: Origin::DataDir(dir.canonicalize()?),
            secret: SecretFile::new(secret_file),
            doubt: None,
            allows_unauthenticated: false,
            _scratch: Some(scratch),
        })
    }

    /// The target that it was read from, with its secret.
    pub(super) fn archive(&self) -> Option<(Target, Secret)> {
        match &self.origin {
            Origin::Target { target, .. } => Some((target.clone(), self.secret.read.clone()?)),
            _ => None,
        }
    }

    /// Whether it is the last state of its target, when it was read `at` this point.
    pub(super) fn is_end_of_archive(&self, at: Option<Point>) -> bool {
        matches!(self.origin, Origin::Target { .. }) && matches!(at, None | Some(Point::Latest))
    }

    /// The time of the state, which a file does not always record.
    pub(super) fn time(&self) -> Option<Timestamp> {
        let millis = self.source.header().taken_at_ms;
        Timestamp::from_millisecond(millis)
            .ok()
            .filter(|_| millis > 0)
    }

    /// The revision and, if it is known, the time of the state.
    pub(super) fn point(&self) -> String {
        let revision = self.source.header().revision;
        match self.time() {
            Some(time) => Position { revision, time }.to_string(),
            None => format!("revision {revision}"),
        }
    }
}

/// A source whose entries pass through a function, which may drop them.
pub(super) struct Mapped<'a, F> {
    source: &'a mut dyn Source,
    map: F,
    auth: Option<Auth>,
}

impl<'a, F: FnMut(KeyValue) -> Result<Option<KeyValue>>> Mapped<'a, F> {
    pub(super) fn new(source: &'a mut dyn Source, map: F) -> Self {
        let auth = source.auth();
        Mapped { source, map, auth }
    }

    /// Replaces the users and roles.
    pub(super) fn with_auth(self, auth: Option<Auth>) -> Self {
        Mapped { auth, ..self }
    }
}

impl<F: FnMut(KeyValue) -> Result<Option<KeyValue>> + Send> Source for Mapped<'_, F> {
    fn header(&self) -> Header {
        self.source.header()
    }

    fn auth(&self) -> Option<Auth> {
        self.auth.clone()
    }

    fn next_lease(&mut self) -> Result<Option<Lease>, BackupError> {
        self.source.next_lease()
    }

    fn next_key(&mut self) -> Result<Option<KeyValue>, BackupError> {
        while let Some(entry) = self.source.next_key()? {
            let mapped = map_entry(entry, &mut self.map)?;
            if mapped.is_some() {
                return Ok(mapped);
            }
        }
        Ok(None)
    }
}

/// An entry that a restore adds.
pub(super) fn new_entry(key: String, value: Vec<u8>, revision: i64) -> KeyValue {
    KeyValue {
        key: key.into(),
        value: value.into(),
        create_revision: revision,
        mod_revision: revision,
        version: 1,
        lease: 0,
    }
}

/// Converts or drops an entry. The error names its key.
pub(super) fn map_entry(
    entry: KeyValue,
    map: impl FnOnce(KeyValue) -> Result<Option<KeyValue>>,
) -> Result<Option<KeyValue>, BackupError> {
    let key = entry.key.clone();
    map(entry).map_err(|error| failed_entry(&key, &error))
}

/// The error of a source that cannot convert the entry at a key.
pub(super) fn failed_entry(key: &[u8], error: &anyhow::Error) -> BackupError {
    BackupError::Io {
        action: ENTRY_ACTION,
        path: key.escape_ascii().to_string().into(),
        source: std::io::Error::other(format!("{error:#}")),
    }
}
