//! Webhooks and policies from the files in a plugin's `staticManifestsDir`: reading and reloading.
//!
//! `decode` turns the files into valid objects.

mod decode;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use apiserver_storage::Object;
use seams::{Disk, Evidence, Open};

use super::Admission;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// For the files of one directory, which every poll reads.
const BYTES_MAX: u64 = 16 << 20;

/// Paths and contents, in order of name.
type Files = Vec<(PathBuf, Vec<u8>)>;

/// A plugin's `staticManifestsDir`, with its last valid contents.
#[derive(Debug, Clone)]
pub struct ManifestDirectory {
    plugin: String,
    path: PathBuf,
    files: Files,
    /// In order of name. Their revision is 0.
    pub(super) objects: Vec<Arc<Object>>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ManifestError {
    #[error("staticManifestsDir must be an absolute file path, not {0:?}")]
    Relative(PathBuf),
    #[error("cannot read {0:?}: {1}")]
    Read(PathBuf, io::Error),
    #[error("the manifests in {0:?} exceed {max} MiB", max = BYTES_MAX >> 20)]
    TooLarge(PathBuf),
    #[error("invalid manifest {0:?}: {1}")]
    Invalid(PathBuf, String),
}

impl ManifestDirectory {
    pub(super) fn load(plugin: &str, path: &Path, disk: &dyn Disk) -> Result<Self, ManifestError> {
        if !path.is_absolute() {
            return Err(ManifestError::Relative(path.into()));
        }
        let files = read(path, disk)?;
        Ok(Self {
            plugin: plugin.to_string(),
            path: path.into(),
            objects: decode::objects(plugin, &files)?,
            files,
        })
    }
}

impl Admission {
    /// Reloads one of the [`Selection::manifests`](super::Selection::manifests) whenever it changes. Never returns.
    pub async fn watch_manifests(&self, position: usize, evidence: &Evidence) {
        let server = &self.server;
        let mut directory = self.configurations.directory(position);
        let mut handled = Ok(directory.files.clone());
        let mut pending = None;
        let mut outcome: Result<(), String> = Ok(());
        loop {
            evidence.record(&outcome);
            tokio::time::sleep(POLL_INTERVAL).await;
            evidence.begin();
            let path = directory.path.clone();
            let disk = server.seams.disk.clone();
            let found = server.tasks.blocking(move || read(&path, &*disk)).await;
            let found = found.map_err(|error| error.to_string());
            let previous = pending.take();
            if found == handled {
                continue;
            }
            // A half-written file may be valid, so two polls must agree.
            if previous.as_ref() != Some(&found) {
                pending = Some(found);
                continue;
            }
            handled = found.clone();
            let plugin = directory.plugin.clone();
            let decoded = server.tasks.blocking(move || {
                let files = found?;
                let objects = decode::objects(&plugin, &files).map_err(|error| error.to_string());
                objects.map(|objects| (files, objects))
            });
            let status = match decoded.await {
                Ok(contents) => {
                    (directory.files, directory.objects) = contents;
                    self.configurations
                        .set_directory(position, directory.clone());
                    tracing::info!(path = ?directory.path, "reloaded the admission manifests");
                    outcome = Ok(());
                    "success"
                }
                Err(error) => {
                    outcome = Err(format!("{}: {error}", directory.path.display()));
                    "failure"
                }
            };
            let reloads = &server.metrics.manifest_reloads;
            reloads.of(&[status, &directory.plugin]).inc();
        }
    }
}

fn read(directory: &Path, disk: &dyn Disk) -> Result<Files, ManifestError> {
    let names = disk.read_dir(directory);
    let names = names.map_err(|error| ManifestError::Read(directory.into(), error))?;
    let mut files = Files::new();
    let mut bytes = 0;
    for path in names.iter().map(|name| directory.join(name)) {
        if !api::codec::is_manifest(&path) || disk.read_dir(&path).is_ok() {
            continue;
        }
        let unreadable = |error| ManifestError::Read(path.clone(), error);
        let length = disk.open(&path, Open::READ).and_then(|file| file.len());
        bytes += length.map_err(unreadable)?;
        if bytes > BYTES_MAX {
            return Err(ManifestError::TooLarge(directory.into()));
        }
        let contents = disk.read(&path).map_err(unreadable)?;
        files.push((path, contents));
    }
    Ok(files)
}
