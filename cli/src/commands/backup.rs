//! `trireme backup`: [`save`], [`restore`], [`confirm`], [`archive`], [`undo`], and the commands that inspect a file or print the secret.
//! [`level`] finds the Kubernetes minor of a backup.

mod archive;
mod confirm;
mod input;
mod kept_secret;
pub(crate) mod level;
mod local_copy;
mod object;
pub(crate) mod restore;
pub(crate) mod save;
mod undo;

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use deploy::backup::{FileTag, SealedKeys, Secret};
use raft_store::backup::Progress;
use raft_store::backup::import::EtcdSnapshot;
use raft_store::backup::live::Directories;
use raft_store::backup::saved::{self, Format as FileFormat, Summary};
use raft_store::engine::{EngineError, RocksConfig, RocksEngine};
use raft_store::member::disk::format::MemberFiles;
use seams::Seams;
use serde_json::json;

use self::archive::PlainFile;
use self::input::{NEEDS_SECRET, NOT_AUTHENTICATED};
use self::object::LocalFile;
use crate::base::output::{print_data, say};
use crate::base::this_master::ThisMaster;
use crate::cli::{BackupArguments, BackupCommand, Format};

pub(crate) use restore::explain_revision;

/// Memory of the engine while a state is read or made.
const ENGINE_BYTES: usize = 128 << 20;

/// Writes the data directories of new members.
pub(crate) fn directories(seams: &Seams) -> Directories {
    directories_with(seams, RocksEngine::open)
}

/// Reads the data directories of stopped members, which may be damaged.
pub(crate) fn stopped_directories(seams: &Seams) -> Directories {
    directories_with(seams, RocksEngine::open_without_compactions)
}

fn directories_with(
    seams: &Seams,
    open: fn(&Path, &RocksConfig) -> Result<RocksEngine, EngineError>,
) -> Directories {
    let rocks = RocksConfig {
        memory_bytes: ENGINE_BYTES,
        ..RocksConfig::default()
    };
    Directories {
        seams: seams.clone(),
        open_engine: Arc::new(move |dir| Ok(Arc::new(open(dir, &rocks)?))),
        format: Arc::new(MemberFiles),
    }
}

/// Runs the command.
pub(crate) async fn run(mut arguments: BackupArguments) -> Result<()> {
    let _copy = download_input(&mut arguments.action).await?;
    kept_secret::use_by_default(&mut arguments.action).await;
    let seams = Seams::real();
    match arguments.action {
        BackupCommand::Secret {
            dir,
            rotate: true,
            wait,
        } => super::keys::backups::replace_secret(&dir, wait.timeout.0).await,
        BackupCommand::Secret { dir, .. } => {
            print_data(&Secret::ensure(&ThisMaster::open(&dir)?.dir)?.to_string())
        }
        BackupCommand::Save {
            file,
            dir,
            connection,
            s3,
        } => save::run(&file, dir.as_deref(), &connection, &s3).await,
        BackupCommand::Verify {
            file,
            secret_file,
            s3,
        } => {
            let local = LocalFile::open(&file, &s3).await?;
            verify(&local.path, &file, secret_file.as_deref(), &seams)
        }
        BackupCommand::Status { file, output, s3 } => {
            let local = LocalFile::open(&file, &s3).await?;
            PlainFile::open(&local.path, None)?;
            let summary = saved::verify(&*seams.disk, &local.path, &mut progress())?;
            let keys = SealedKeys::of_file(&local.path)?;
            say(&match output {
                Format::Table => describe(&summary, keys.as_ref()),
                Format::Json => document(&summary, keys.as_ref()).to_string(),
            });
            Ok(())
        }
        BackupCommand::Confirm {
            dir,
            forget_missing,
            yes,
        } => confirm::run(&dir, forget_missing, yes).await,
        BackupCommand::Get(arguments) => undo::get(&arguments).await,
        BackupCommand::Restore(arguments) if arguments.undo.namespace.is_some() => {
            undo::restore(&arguments).await
        }
        BackupCommand::List(arguments) => archive::list(&arguments).await,
        BackupCommand::Restore(arguments) => restore::run(*arguments).await,
        BackupCommand::Import {
            file,
            name,
            data_dir,
            cluster,
        } => {
            let target = restore::target(&name, &data_dir, &cluster)?;
            let mut snapshot = EtcdSnapshot::open(&*seams.disk, &file, &mut progress())?;
            restore::warn(snapshot.report());
            let fingerprint = snapshot.fingerprint();
            restore::member(&mut snapshot, fingerprint, &target, &cluster)
        }
    }
}

/// Points a command that reads a single S3 object at a local copy, which lasts as long as the result.
async fn download_input(command: &mut BackupCommand) -> Result<Option<LocalFile>> {
    let (file, at, s3) = match command {
        BackupCommand::Restore(restore) => {
            (&mut restore.file, restore.archive.at, &restore.archive.s3)
        }
        BackupCommand::Get(get) => (&mut get.from, get.at, &get.s3),
        _ => return Ok(None),
    };
    let (Some(file), None) = (file, at) else {
        return Ok(None);
    };
    let copy = object::fetch(file, s3).await?;
    Ok(copy.inspect(|copy| file.clone_from(&copy.path)))
}

fn verify(file: &Path, name: &Path, secret_file: Option<&Path>, seams: &Seams) -> Result<()> {
    let plain = PlainFile::open(file, secret_file)?;
    let summary = saved::verify(&*seams.disk, &plain.path, &mut progress())?;
    let keys = SealedKeys::of_file(&plain.path)?;
    let tag = FileTag::of_file(&plain.path)?;
    let finding = match (secret_file, &tag) {
        // Decryption has authenticated a file that is sealed as a whole.
        _ if plain.path != file => "and authenticated".into(),
        (None, None) => format!("but {NOT_AUTHENTICATED}"),
        (None, Some(_)) => format!("but {NEEDS_SECRET}"),
        (Some(path), None) => {
            let keys = keys
                .as_ref()
                .context("the backup holds no keys and is not authenticated")?;
            keys.open(&Secret::read(path)?)?;
            format!("and the secret opens its keys. But it is {NOT_AUTHENTICATED}")
        }
        (Some(path), Some(tag)) => {
            let secret = Secret::read(path)?;
            tag.verify(&secret)?;
            match keys.as_ref().map(|keys| keys.open(&secret)).transpose()? {
                Some(_) => "and authenticated, and the secret opens its keys".into(),
                None => "and authenticated".to_string(),
            }
        }
    };
    let verdict = format!("{} is complete and undamaged, {finding}", name.display());
    say(&format!(
        "{verdict}\n\n{}",
        describe(&summary, keys.as_ref())
    ));
    Ok(())
}

fn describe(summary: &Summary, keys: Option<&SealedKeys>) -> String {
    let keys = match keys {
        Some(keys) => format!(
            "sealed with the secret that has the ID {}",
            keys.secret_id()
        ),
        None => "none".to_string(),
    };
    format!("{summary}\ncredentials    {keys}")
}

fn document(summary: &Summary, keys: Option<&SealedKeys>) -> serde_json::Value {
    let header = &summary.header;
    json!({
        "format": match summary.format {
            FileFormat::Archive(number) => json!(number),
            FileFormat::Etcd(_) => json!("etcd"),
        },
        "clusterID": format!("{:016x}", header.cluster_id),
        "memberID": format!("{:016x}", header.member_id),
        "revision": header.revision,
        "compactRevision": header.compact_revision,
        "term": header.term,
        "index": header.index,
        "takenAtMillis": header.taken_at_ms,
        "storeVersion": header.store_version,
        "keys": summary.keys,
        "leases": summary.leases,
        "bytes": summary.bytes,
        "fileBytes": summary.file_bytes,
        "sha256": hex::encode(summary.hash),
        "secretID": keys.map(SealedKeys::secret_id),
    })
}

/// Shows the progress of a store operation on a terminal.
pub(crate) fn progress() -> impl FnMut(Progress) + Send {
    let line = crate::base::progress::Progress::start("reading");
    move |now: Progress| {
        line.step(now.stage);
        line.bytes(now.bytes, None);
    }
}
