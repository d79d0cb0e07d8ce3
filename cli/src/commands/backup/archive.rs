//! `trireme backup list`, and the part of `trireme backup restore` that reads a backup target.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail};
use backups::archive::{self, Listing, Position, Request, S3Options, Target, scratch};
use deploy::backup::Secret;
use deploy::config::{BackupLocation, S3Access, sibling};
use deploy::master::Shared;
use jiff::SignedDuration;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::local_copy;
use crate::base::output::{complain, say, table};
use crate::base::progress::Progress;
use crate::base::run;
use crate::base::this_master::ThisMaster;
use crate::base::units::size;
use crate::cli::{Format, ListArguments, S3Arguments};

/// A running cluster writes at least every few seconds, so a longer pause means that no timestamps were recorded.
const PAUSE_WARNING: SignedDuration = SignedDuration::from_secs(5);

/// The state at a point of a target, and the directory that it reads from.
pub(super) async fn replay(
    target: &Target,
    request: Request,
    secret: &Secret,
) -> Result<(archive::Replayed, TempDir)> {
    let scratch = scratch()?;
    let progress = Progress::start("reading the backup");
    let report = |segments| {
        progress.step("replaying segments");
        progress.count(segments, None);
    };
    let replayed = archive::replay(target, request, secret, scratch.path(), &report).await?;
    drop(progress);
    for warning in &replayed.warnings {
        complain(&format!("warning: {warning}"));
    }
    let reached = replayed.reached;
    if let Some(next) = replayed.next
        && next.time.duration_since(reached.time) > PAUSE_WARNING
    {
        complain(&format!(
            "warning: the archive has no timestamps between {reached} and {next}. To restore a write in between, \
             pass its revision"
        ));
    }
    Ok((replayed, scratch))
}

/// A backup file, or a temporary decrypted copy of one that is sealed as a whole.
pub(crate) struct PlainFile {
    pub(crate) path: PathBuf,
    _scratch: Option<TempDir>,
}

impl PlainFile {
    pub(crate) fn open(file: &Path, secret_file: Option<&Path>) -> Result<Self> {
        if !archive::is_sealed(file) {
            let path = file.to_path_buf();
            return Ok(Self {
                path,
                _scratch: None,
            });
        }
        let secret_file = secret_file.with_context(|| {
            let file = file.display();
            format!("{file} is encrypted as a whole: `backup verify` and `backup restore` read it with --secret-file")
        })?;
        let scratch = scratch()?;
        let path = scratch.path().join("backup");
        archive::unseal(file, &Secret::read(secret_file)?, &path)?;
        Ok(Self {
            path,
            _scratch: Some(scratch),
        })
    }
}

/// `trireme backup list`.
pub(crate) async fn list(arguments: &ListArguments) -> Result<()> {
    let target = match &arguments.target {
        Some(target) => open(&location(target)?, &arguments.s3, from_environment())?,
        None => own_target(&arguments.dir, &arguments.s3)?,
    };
    // First, since it matters most while the target is unreachable.
    let copy = local_copy::list(arguments, &target).await;
    let own_secret = arguments
        .target
        .is_none()
        .then(|| own_secret(&arguments.dir));
    let listings = archive::list_with(&target, own_secret.flatten().as_ref()).await?;
    match arguments.output {
        Format::Json => {
            let mut all = json!({"clusters": Vec::from_iter(listings.iter().map(document))});
            if let Some(copy) = copy {
                all["localCopy"] = copy;
            }
            say(&all.to_string())
        }
        Format::Table if listings.is_empty() => {
            complain(&format!("there are no backups in {target}"))
        }
        Format::Table => {
            say(&Vec::from_iter(listings.iter().map(describe)).join("\n\n"));
            for problem in listings.iter().flat_map(|listing| &listing.problems) {
                complain(&format!("warning: {problem}"));
            }
        }
    }
    Ok(())
}

pub(super) fn own_target(dir: &Path, s3: &S3Arguments) -> Result<Target> {
    let master = ThisMaster::open(dir).context("no target is given")?;
    let config = &master.config.backup;
    let location = config.location(&master.config.store.data_dir);
    let Some(location) = location.map_err(|why| anyhow!(why))? else {
        bail!("backups are off on this master: its backup-target is none");
    };
    let options = S3Options::of_master(config, master.environment()?);
    open(&location, s3, options)
}

/// The target and the secret of the master in `dir`, if it has both.
pub(super) fn own_archive(dir: &Path, s3: &S3Arguments) -> Option<(Target, Secret)> {
    let secret = own_secret(dir)?;
    Some((own_target(dir, s3).ok()?, secret))
}

fn own_secret(dir: &Path) -> Option<Secret> {
    let configured = ThisMaster::open(dir).ok()?.config.backup.backup_secret_file;
    Secret::read(&configured.unwrap_or_else(|| Secret::path(dir))).ok()
}

/// The directory that the backup's cluster archived to, if it is on this machine. The default one survives a reset.
pub(super) fn former_target(shared: &Shared, data_dir: &Path) -> Option<Target> {
    let setting = shared.settings.get("backup-target").and_then(Value::as_str);
    let dir = setting.map_or_else(|| sibling(data_dir, "-backups"), PathBuf::from);
    let location = BackupLocation::Directory(dir.canonicalize().ok()?);
    Target::open(&location, &S3Options::default()).ok()
}

pub(super) fn location(target: &Path) -> Result<BackupLocation> {
    let text = target.to_string_lossy();
    if text.contains("://") {
        return text.parse().map_err(|why: String| anyhow!(why));
    }
    let dir = target
        .canonicalize()
        .with_context(|| format!("cannot open {text}"))?;
    match dir.is_dir() {
        true => Ok(BackupLocation::Directory(dir)),
        false => bail!("{text} is not a backup target: pass a directory or s3://BUCKET/PREFIX"),
    }
}

/// The S3 service of the command's variables or, if they name no identity or endpoint, of this machine's master.
pub(super) fn from_environment() -> S3Options {
    let environment = run::environment();
    let is_set = |prefix: &str| environment.iter().any(|(name, _)| name.starts_with(prefix));
    // A target must be readable on a master whose settings are not.
    if !is_set("AWS_ACCESS_KEY_ID")
        && !is_set("AWS_ENDPOINT")
        && let Ok(Some(master)) = ThisMaster::find()
        && let Ok(variables) = deploy::master::environment(&master.dir)
    {
        return S3Options::of_master(&master.config.backup, [variables, environment].concat());
    }
    S3Options {
        environment,
        ..S3Options::default()
    }
}

pub(super) fn open(
    location: &BackupLocation,
    flags: &S3Arguments,
    defaults: S3Options,
) -> Result<Target> {
    Ok(Target::open(location, &with_flags(defaults, flags))?)
}

/// The options of a command: its flags come first, and it waits for the end of an outage.
pub(super) fn with_flags(defaults: S3Options, flags: &S3Arguments) -> S3Options {
    let (flags, access) = (flags.clone(), defaults.access);
    S3Options {
        endpoint: flags.s3_endpoint.or(defaults.endpoint),
        region: flags.s3_region.or(defaults.region),
        access: S3Access {
            credentials_file: flags.s3_credentials_file.or(access.credentials_file),
            ca_file: flags.s3_ca_file.or(access.ca_file),
            proxy: flags.s3_proxy.or(access.proxy),
        },
        on_wait: Some(complain),
        ..defaults
    }
}

pub(super) fn describe(listing: &Listing) -> String {
    let rows = listing.backups.iter().map(|record| {
        vec![
            format!("{:.0}", record.time),
            record.revision.to_string(),
            record.keys.to_string(),
            size(record.bytes as i64),
            record.master.escape_debug().to_string(),
            format!("backups/{}", record.file),
            if record.is_authenticated {
                ""
            } else {
                "not authenticated"
            }
            .into(),
        ]
    });
    let head = [
        "TAKEN", "REVISION", "KEYS", "SIZE", "MASTER", "FILE", "NOTE",
    ];
    let mut lines = vec![
        listing.location.clone(),
        table(&head, &Vec::from_iter(rows)),
    ];
    for window in &listing.windows {
        lines.push(format!("any point from {} to {}", window.from, window.to));
    }
    if listing.is_latest {
        lines.push("the latest point is in this folder".into());
    }
    lines.join("\n")
}

pub(super) fn document(listing: &Listing) -> Value {
    let position = |at: Position| json!({"revision": at.revision, "time": at.time.to_string()});
    let windows = listing.windows.iter();
    let windows = windows.map(|one| json!({"from": position(one.from), "to": position(one.to)}));
    let backups = listing.backups.iter().map(|record| {
        let mut entry = json!(record);
        entry["authenticated"] = record.is_authenticated.into();
        entry
    });
    json!({
        "location": listing.location,
        "latest": listing.is_latest,
        "backups": Vec::from_iter(backups),
        "windows": Vec::from_iter(windows),
        "problems": listing.problems,
    })
}
