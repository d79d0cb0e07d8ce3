//! One scheduled backup: the upload, the test restore of what the target then returns, and the record.

use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use deploy::backup::{Attach, FileTag, SealedKeys, Secret};
use deploy::files;
use futures::{StreamExt, TryStreamExt};
use jiff::Timestamp;
use raft_store::backup::boundary::MemberInfo;
use raft_store::backup::live::{Directories, LiveSource};
use raft_store::backup::{Auth, BackupError, Header, Lease, Source, export, restore, saved};
use raft_store::member::Member;
use raft_store::mvcc::{Export, Mvcc, MvccConfig};
use raft_store::pb::mvccpb::KeyValue;
use ring::digest;
use seams::{Disk, Open, Tasks, lock};

use super::cipher::{self, Cipher, Opener, Sealer};
use super::clock::date;
use super::context::Context;
use super::space::{self, Usage};
use super::target::PART_BYTES;
use super::timeline::{RECORD_FORMAT, backup_name, record_name};
use super::{ArchiveError, Record, Result, Target, claims, continuity, keys, tag};

const CHUNK_BYTES: usize = 1 << 20;
/// The free space that a write needs beyond the reserve: the parts in flight, or a memtable.
const WRITE_AHEAD_BYTES: u64 = 4 * PART_BYTES as u64;

/// A pinned revision of the store, with the master's keys at that time.
struct Pinned {
    source: LiveSource,
    keys: Option<SealedKeys>,
    time: Timestamp,
    history_hash: Option<u64>,
    content: Content,
}

/// A summary of all keys at one revision.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Content {
    hash: String,
    keys: u64,
    bytes: u64,
    has_plain_secrets: bool,
}

/// Takes a backup. It has a record only if it passed the test restore; otherwise it is deleted.
pub(super) async fn take(context: &Context) -> Result<Record> {
    let (timeline, tasks) = (&context.timeline, &context.tasks);
    let started = Instant::now();
    // The barrier comes second, so the backup includes every revision of the listed segments.
    let tail = continuity::locate(context).await?;
    context.read_barrier().await?;
    let (member, dir) = (context.member.clone(), context.master_dir.clone());
    let (secret, owner) = (context.secret.clone(), tasks.clone());
    let pinning = tasks.blocking(move || pin(&member, dir.as_deref(), &secret, &owner));
    let Pinned {
        source,
        keys,
        time,
        history_hash,
        content,
    } = pinning.await?;
    let revision = source.header().revision;
    // Password hashes can be attacked offline.
    let is_sealed = content.has_plain_secrets || source.auth().is_some();
    let requires_login = source.auth().is_some_and(|auth| auth.is_enabled());
    let file = backup_name(time, revision, is_sealed);
    let sealer = is_sealed.then(|| Sealer::new(&context.cipher));
    context.check_space(content.bytes, Usage::Backup).await?;
    let bytes = upload(context, &file, source, keys, sealer.transpose()?).await?;
    let mut record = Record {
        format: RECORD_FORMAT,
        file,
        timeline: context.name.clone(),
        master: context.member.name().to_string(),
        revision,
        time,
        bytes,
        keys: content.keys,
        content_hash: content.hash.clone(),
        file_hash: String::new(),
        secret_id: context.cipher.secret_id.clone(),
        segment: tail.next,
        clock_millis: Some(lock(&context.clock).millis_at(started)),
        retention: Some(context.policy.retention()),
        requires_login,
        history_hash,
        supersedes: Vec::new(),
        is_authenticated: true,
    };
    if let Err(error) = commit(context, &mut record, content).await {
        // Retention deletes the file if this cannot.
        let _ = timeline.delete_backup(record.file).await;
        return Err(error);
    }
    lock(&context.clock).observe(Some(&record), started, time);
    Ok(record)
}

/// Tests the uploaded file, and completes and writes its record.
async fn commit(context: &Context, record: &mut Record, content: Content) -> Result<()> {
    record.file_hash = hex::encode(test_restore(context, record, content).await?);
    record.supersedes = claims::collect(context).await?;
    let (timeline, name) = (&context.timeline, record_name(&record.file));
    let json = tag::encode(record, &name, &context.secret)?;
    context.check_disk().await?;
    timeline.backups.create(&name, json).await?;
    // If no record could be read, a backup would be due again at once.
    timeline.get_record(&name).await.map(drop)
}

fn pin(
    member: &Member,
    master_dir: Option<&Path>,
    secret: &Secret,
    tasks: &Tasks,
) -> Result<Pinned> {
    const ACTION: &str = "read the store";
    let before = master_dir.map(|dir| keys::read(dir, secret)).transpose()?;
    let source = LiveSource::open(member.mvcc(), member.backup_header())
        .map_err(ArchiveError::failed(ACTION))?;
    let time = date(member);
    let export = member.mvcc().export(source.header().revision, CHUNK_BYTES);
    let export = export.map_err(ArchiveError::failed(ACTION))?;
    if before != master_dir.map(|dir| keys::read(dir, secret)).transpose()? {
        return Err(ArchiveError::Failed {
            action: "take a backup",
            reason: "the keys are being changed".into(),
        });
    }
    Ok(Pinned {
        source,
        keys: before.map(|keys| keys::seal(&keys, secret)).transpose()?,
        time,
        history_hash: export.hash,
        content: summarize(export, tasks)?,
    })
}

pub(super) fn summarize(mut export: Export, tasks: &Tasks) -> Result<Content> {
    let mut hash = digest::Context::new(&digest::SHA256);
    let (mut keys, mut bytes, mut has_plain_secrets) = (0, 0, false);
    while let Some(chunk) = export
        .next()
        .map_err(ArchiveError::failed("hash the keys"))?
    {
        check_running(tasks)?;
        for kv in chunk {
            let lengths = [kv.key.len() as i64, kv.value.len() as i64];
            let numbers = [kv.create_revision, kv.mod_revision, kv.version, kv.lease];
            for number in lengths.into_iter().chain(numbers) {
                hash.update(&number.to_le_bytes());
            }
            hash.update(&kv.key);
            hash.update(&kv.value);
            keys += 1;
            bytes += (kv.key.len() + kv.value.len()) as u64;
            has_plain_secrets |= is_plain_secret(&kv);
        }
    }
    Ok(Content {
        hash: hex::encode(hash.finish()),
        keys,
        bytes,
        has_plain_secrets,
    })
}

/// Whether this is a Secret that is not encrypted at rest.
fn is_plain_secret(kv: &KeyValue) -> bool {
    const RESOURCE: &[u8] = b"/secrets/";
    let is_secret = kv.key.windows(RESOURCE.len()).any(|part| part == RESOURCE);
    is_secret && !kv.value.starts_with(b"k8s:enc:")
}

fn check_running(tasks: &Tasks) -> Result<()> {
    match tasks.is_cancelled() {
        true => Err(ArchiveError::Failed {
            action: "finish the backup",
            reason: "the master is shutting down".into(),
        }),
        false => Ok(()),
    }
}

/// Turns the pieces of a snapshot into the pieces of the stored file.
struct Encoder<'a> {
    attach: Attach,
    keys: Option<SealedKeys>,
    secret: &'a Secret,
    sealer: Option<Sealer>,
}

impl Encoder<'_> {
    fn push(&mut self, piece: &[u8]) -> Result<Vec<u8>> {
        let piece = self.attach.push(piece);
        match &mut self.sealer {
            Some(sealer) => sealer.push(&piece),
            None => Ok(piece),
        }
    }

    fn finish(self) -> Result<Vec<u8>> {
        let end = self.attach.finish(self.keys.as_ref(), self.secret);
        let end = end.map_err(ArchiveError::failed("complete the backup file"))?;
        match self.sealer {
            Some(mut sealer) => Ok([sealer.push(&end)?, sealer.finish()?].concat()),
            None => Ok(end),
        }
    }
}

async fn upload(
    context: &Context,
    name: &str,
    source: LiveSource,
    keys: Option<SealedKeys>,
    sealer: Option<Sealer>,
) -> Result<u64> {
    let (timeline, tasks) = (&context.timeline, &context.tasks);
    let encoder = Encoder {
        attach: Attach::new(),
        keys,
        secret: &context.secret,
        sealer,
    };
    let pieces = export::stream(source, tasks.clone()).boxed();
    let start = Some((pieces, encoder));
    let chunks = futures::stream::try_unfold(start, |state| async move {
        let Some((mut pieces, mut encoder)) = state else {
            return Ok(None);
        };
        context.check_member()?;
        context
            .check_space(WRITE_AHEAD_BYTES, Usage::Backup)
            .await?;
        let piece = pieces.try_next().await;
        Ok(Some(
            match piece.map_err(ArchiveError::failed("read the store"))? {
                Some(piece) => (encoder.push(&piece)?, Some((pieces, encoder))),
                None => (encoder.finish()?, None),
            },
        ))
    });
    timeline.backups.upload(name, chunks.boxed()).await
}

/// Downloads a backup to `path`, and decrypts it if it is sealed as a whole.
pub(super) async fn download(
    folder: &Target,
    record: &Record,
    cipher: &Cipher,
    disk: &dyn Disk,
    path: &Path,
) -> Result<()> {
    let cipher = record.file.ends_with(".sealed").then_some(cipher);
    let mut opener = cipher.map(|cipher| Opener::new(cipher, folder.path(&record.file)));
    let file = disk
        .open(path, Open::REPLACE)
        .map_err(ArchiveError::io("create", path))?;
    let mut written = 0;
    for start in (0..record.bytes).step_by(PART_BYTES) {
        let end = record.bytes.min(start + PART_BYTES as u64);
        let mut part = folder.get_range(&record.file, start..end).await?;
        if let Some(opener) = &mut opener {
            part = opener.push(&part)?.into();
        }
        file.write_all_at(&part, written)
            .map_err(ArchiveError::io("write", path))?;
        written += part.len() as u64;
    }
    opener.map_or(Ok(()), Opener::finish)
}

/// Whether a file is a scheduled backup that is encrypted as a whole.
pub fn is_sealed(path: &Path) -> bool {
    sealed_head(path, cipher::MAGIC.len()).is_some()
}

/// The ID of the secret of such a file; `None` for any other, and for an unreadable one.
pub fn sealed_with(path: &Path) -> Option<String> {
    let head = sealed_head(path, cipher::ID.end)?;
    Some(String::from_utf8_lossy(&head[cipher::ID]).into_owned())
}

fn sealed_head(path: &Path, length: usize) -> Option<Vec<u8>> {
    let mut head = vec![0; length];
    File::open(path).ok()?.read_exact(&mut head).ok()?;
    head.starts_with(cipher::MAGIC).then_some(head)
}

/// Decrypts such a file to an ordinary backup file.
///
/// # Errors
/// If the secret is wrong, the file is damaged, or the copy cannot be written.
pub fn unseal(sealed: &Path, secret: &Secret, plain: &Path) -> Result<()> {
    let cipher = Cipher::new(secret);
    let mut opener = Opener::new(&cipher, sealed.display().to_string());
    let mut input = File::open(sealed).map_err(ArchiveError::io("open", sealed))?;
    let mut output = File::create(plain).map_err(ArchiveError::io("create", plain))?;
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let length = input
            .read(&mut buffer)
            .map_err(ArchiveError::io("read", sealed))?;
        if length == 0 {
            return opener.finish();
        }
        let written = output.write_all(&opener.push(&buffer[..length])?);
        written.map_err(ArchiveError::io("write", plain))?;
    }
}

/// The directory of a test restore; it is removed on drop.
struct Scratch {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // The next test restore removes what is left.
        let _ = self.disk.remove_dir_all(&self.dir);
    }
}

/// Restores the uploaded backup into a scratch directory, compares the result with the store's content, and
/// returns the file's hash.
pub(super) async fn test_restore(
    context: &Context,
    record: &Record,
    wanted: Content,
) -> Result<[u8; 32]> {
    let (disk, dir) = (&context.member.seams().disk, &context.scratch_dir);
    files::gone(disk.remove_dir_all(dir)).map_err(ArchiveError::io("remove", dir))?;
    let scratch = Scratch {
        disk: disk.clone(),
        dir: dir.clone(),
    };
    disk.create_dir_all(dir)
        .map_err(ArchiveError::io("create", dir))?;
    space::check(
        &**disk,
        dir,
        record.bytes + wanted.bytes,
        Usage::TestRestore,
        None,
    )?;
    let (folder, file) = (&context.timeline.backups, dir.join("backup"));
    download(folder, record, &context.cipher, &**disk, &file).await?;
    let (directories, tasks) = (context.directories.clone(), context.tasks.clone());
    let (secret, has_keys) = (context.secret.clone(), context.master_dir.is_some());
    let restoring = context.tasks.blocking(move || {
        let tag = check_tag(&*scratch.disk, &file, &secret)?;
        if has_keys {
            check_keys(tag.keys(), &secret)?;
        }
        restore_into(&scratch.dir, &file, &directories, &tasks)
    });
    let (hash, restored) = restoring.await?;
    context.check_member()?;
    if restored != wanted {
        let reason = format!(
            "its test restore has {} keys with hash {}, and the store {} keys with hash {}",
            restored.keys, restored.hash, wanted.keys, wanted.hash
        );
        return Err(folder.damaged(&record.file, reason));
    }
    Ok(hash)
}

fn check_tag(disk: &dyn Disk, file: &Path, secret: &Secret) -> Result<FileTag> {
    const ACTION: &str = "authenticate the uploaded backup";
    let tag = FileTag::read(disk, file).map_err(ArchiveError::failed(ACTION))?;
    let tag = tag.ok_or_else(|| ArchiveError::Failed {
        action: ACTION,
        reason: "it has no tag".into(),
    })?;
    tag.verify(secret).map_err(ArchiveError::failed(ACTION))?;
    Ok(tag)
}

fn check_keys(keys: Option<&SealedKeys>, secret: &Secret) -> Result<()> {
    const ACTION: &str = "open the keys of the uploaded backup";
    let keys = keys.ok_or_else(|| ArchiveError::Failed {
        action: ACTION,
        reason: "it has none".into(),
    })?;
    let opened = keys.open(secret).map_err(ArchiveError::failed(ACTION));
    opened.map(drop)
}

fn restore_into(
    scratch: &Path,
    file: &Path,
    directories: &Directories,
    tasks: &Tasks,
) -> Result<([u8; 32], Content)> {
    const ACTION: &str = "test-restore the uploaded backup";
    let (seams, format) = (&directories.seams, &*directories.format);
    let opened = saved::open(&*seams.disk, file, &mut |_| {});
    let (summary, source) = opened.map_err(ArchiveError::failed(ACTION))?;
    let target = restore::Target {
        name: "test".into(),
        cluster: vec![MemberInfo {
            id: 0,
            name: "test".into(),
            peer_urls: vec!["https://127.0.0.1:2380".into()],
        }],
        token: String::new(),
        data_dir: scratch.join("store"),
        revision_bump: 1,
    };
    let mut source = Interruptible { source, tasks };
    let (hash, report) = (summary.hash, &mut |_| {});
    restore::restore(
        &mut source,
        hash,
        &target,
        seams,
        format,
        directories,
        report,
    )
    .map_err(ArchiveError::failed(ACTION))?;
    drop(source);
    let database = format.live_database(&*seams.disk, &target.data_dir);
    let database = database.map_err(ArchiveError::failed(ACTION))?;
    let engine = (directories.open_engine)(&database).map_err(ArchiveError::failed(ACTION))?;
    let mvcc = Mvcc::open(engine, MvccConfig::default()).map_err(ArchiveError::failed(ACTION))?;
    let export = mvcc.export(0, CHUNK_BYTES);
    let content = summarize(export.map_err(ArchiveError::failed(ACTION))?, tasks)?;
    Ok((hash, content))
}

/// A source that fails at shutdown, so that a test restore does not delay it.
struct Interruptible<'a> {
    source: Box<dyn Source>,
    tasks: &'a Tasks,
}

impl Source for Interruptible<'_> {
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
        check_running(self.tasks).map_err(|error| BackupError::BadSource(error.to_string()))?;
        self.source.next_key()
    }
}
