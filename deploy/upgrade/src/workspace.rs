//! The files of one rollout on a machine: the package, its contents, and a copy of the previous program.

use std::io::SeekFrom;
use std::path::{Path, PathBuf};

use deploy::files::gone;
use tokio::fs::{self, DirBuilder, File, OpenOptions};
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

use crate::error::failed;
use crate::host::{self, OWN_PROGRAM};
use crate::package::require_checksum;
use crate::{Error, Result};

/// Holds the workspaces and the journal. Like the executable, it belongs to the machine and not to one role.
pub(crate) const ROOT: &str = "/var/lib/trireme-upgrade";
/// A master holds this much in memory for each download.
const CHUNK_BYTES: u64 = 1 << 20;
/// The two unpacked programs, the previous one, and those that the installation writes beside the running one.
const PROGRAM_COPIES: u64 = 6;

/// The directory of one rollout.
#[derive(Debug, Clone)]
pub struct Workspace(PathBuf);

impl Workspace {
    /// That of a rollout on this machine. It may not exist.
    pub fn of(rollout: u64) -> Workspace {
        Workspace::below(Path::new(ROOT), rollout)
    }

    pub(crate) fn below(root: &Path, rollout: u64) -> Workspace {
        Workspace(root.join(format!("rollout-{rollout:016x}")))
    }

    /// A part of the package.
    pub async fn chunk(&self, offset: u64) -> std::io::Result<Vec<u8>> {
        let (mut file, mut chunk) = (
            File::open(self.package()).await?,
            Vec::with_capacity(CHUNK_BYTES as usize),
        );
        file.seek(SeekFrom::Start(offset)).await?;
        file.take(CHUNK_BYTES).read_to_end(&mut chunk).await?;
        Ok(chunk)
    }

    /// Deletes it.
    pub async fn remove(&self) -> Result<()> {
        gone(fs::remove_dir_all(&self.0).await).map_err(failed("remove", &self.0))
    }

    /// Creates it with an empty download, unless the upgrade would fill the disk, which may hold the store.
    pub(crate) async fn create(&self, package_bytes: u64) -> Result<()> {
        let measure = async {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&self.0)
                .await?;
            File::create(self.download()).await?;
            let needed = package_bytes
                .saturating_add(PROGRAM_COPIES * fs::metadata(OWN_PROGRAM).await?.len());
            let space = rustix::fs::statvfs(&self.0)?;
            std::io::Result::Ok((needed, space.f_bavail.saturating_mul(space.f_frsize)))
        };
        let (needed, free) = measure.await.map_err(failed("create", &self.0))?;
        if free < needed {
            return Err(Error::Space {
                path: self.root().into(),
                needed_mib: needed >> 20,
            });
        }
        Ok(())
    }

    /// Deletes the workspaces that interrupted commands and missed rollouts have left.
    pub(crate) async fn remove_others(&self) -> Result<()> {
        let remove = async {
            let mut entries = fs::read_dir(self.root()).await?;
            while let Some(entry) = entries.next_entry().await? {
                if entry.path() != self.0
                    && entry.file_name().to_string_lossy().starts_with("rollout-")
                {
                    fs::remove_dir_all(entry.path()).await?;
                }
            }
            Ok(())
        };
        gone(remove.await).map_err(failed("clean", self.root()))
    }

    pub(crate) async fn append(&self, chunk: &[u8]) -> Result<()> {
        let path = self.download();
        let append = async {
            let mut file = OpenOptions::new().append(true).open(&path).await?;
            file.write_all(chunk).await?;
            file.flush().await
        };
        append.await.map_err(failed("write", &path))
    }

    /// Makes the download the package, which masters serve, if it has this checksum.
    pub(crate) async fn finish_download(&self, sha256: &str) -> Result<()> {
        require_checksum(&self.download(), sha256).await?;
        let package = self.package();
        host::rename(&self.download(), &package)
            .await
            .map_err(failed("write", &package))
    }

    pub(crate) fn download(&self) -> PathBuf {
        self.0.join("download")
    }

    pub(crate) fn package(&self) -> PathBuf {
        self.0.join("package")
    }

    pub(crate) fn tree(&self) -> PathBuf {
        self.0.join("tree")
    }

    pub(crate) fn previous(&self) -> PathBuf {
        self.0.join("previous")
    }

    fn root(&self) -> &Path {
        self.0.parent().unwrap_or(&self.0)
    }
}
