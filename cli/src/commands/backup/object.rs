//! Backup files at `s3://` URLs. Commands work on a temporary local copy.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use backups::archive::{Object, S3Options, scratch};
use tempfile::TempDir;

use super::archive::with_flags;
use crate::base::progress::Progress;
use crate::base::run;
use crate::base::this_master::ThisMaster;
use crate::cli::S3Arguments;

/// The variables that belong to one identity.
const CREDENTIALS: [&str; 3] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
];

/// A file on this machine. A temporary one is deleted on drop.
pub(super) struct LocalFile {
    pub(super) path: PathBuf,
    _scratch: Option<TempDir>,
}

impl LocalFile {
    /// The file itself, or a copy of the object that it names.
    pub(super) async fn open(file: &Path, flags: &S3Arguments) -> Result<Self> {
        let Some(url) = url(file) else {
            return Ok(Self {
                path: file.into(),
                _scratch: None,
            });
        };
        let found = find(url, flags).await?.with_context(|| {
            format!("there is no object {url}; `trireme backup list` shows a target's backups")
        })?;
        download(found).await
    }

    /// A path in a private directory.
    pub(super) fn temporary() -> Result<Self> {
        let scratch = scratch()?;
        Ok(Self {
            path: scratch.path().join("backup"),
            _scratch: Some(scratch),
        })
    }
}

/// The argument as a URL, if it is one.
pub(super) fn url(file: &Path) -> Option<&str> {
    file.to_str().filter(|text| text.contains("://"))
}

/// Downloads the object that `file` names; `None` for a local path or a prefix.
pub(super) async fn fetch(file: &Path, flags: &S3Arguments) -> Result<Option<LocalFile>> {
    let Some(url) = url(file) else {
        return Ok(None);
    };
    // Credentials for a target may not cover the prefix's own key. Other errors recur when it is read as a target.
    match find(url, flags).await {
        Ok(Some(found)) => download(found).await.map(Some),
        Ok(None) | Err(_) => Ok(None),
    }
}

async fn find(url: &str, flags: &S3Arguments) -> Result<Option<(Object, u64)>> {
    // A backup must be readable on a master whose settings are not.
    let master = ThisMaster::find().ok().flatten();
    Ok(Object::find(url, &options(flags, master.as_ref())?).await?)
}

async fn download((object, size): (Object, u64)) -> Result<LocalFile> {
    let _progress = Progress::start("downloading the backup");
    let copy = LocalFile::temporary()?;
    object.download(size, &copy.path).await?;
    Ok(copy)
}

/// The S3 service: by the flags, then the command's variables, then the master's settings.
pub(super) fn options(flags: &S3Arguments, master: Option<&ThisMaster>) -> Result<S3Options> {
    let own = run::environment();
    let is_set = |prefix: &str| own.iter().any(|(name, _)| name.starts_with(prefix));
    let mut options = match master {
        Some(master) => S3Options::of_master(
            &master.config.backup,
            deploy::master::environment(&master.dir)?,
        ),
        None => S3Options::default(),
    };
    let (has_credentials, has_endpoint) = (is_set(CREDENTIALS[0]), is_set("AWS_ENDPOINT"));
    options
        .environment
        .retain(|(name, _)| match name.starts_with("AWS_ENDPOINT") {
            true => !has_endpoint,
            false => !(has_credentials && CREDENTIALS.contains(&name.as_str())),
        });
    options.endpoint.take_if(|_| has_endpoint);
    options.region.take_if(|_| is_set("AWS_REGION"));
    options.access.credentials_file.take_if(|_| has_credentials);
    options.environment.extend(own);
    Ok(with_flags(options, flags))
}
