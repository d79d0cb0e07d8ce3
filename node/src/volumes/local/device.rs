//! The file system on the block device of a `local` volume: check, format and mount.
//!
//! Each pod mounts the device itself; the kernel shares the file system between the mounts. A device
//! is formatted only if it is blank. That `blkid` finds nothing is no proof: it says the same of a
//! damaged file system, of a database's raw data and of a device that cannot be read.

use std::fs::{File, TryLockError};
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use node_base::command::Program;
use node_base::files::if_exists;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::mount::MountFlags;
use seams::Tasks;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::Local;
use crate::volumes::mount_command::Mount;
use crate::volumes::state::PodState;
use crate::volumes::{Cause, Volumes};

/// This much at each end of a blank device is zero. LUKS keeps a header as far in as 4 MiB.
const BLANK_BYTES: u64 = 8 << 20;
const CHUNK_BYTES: usize = 64 << 10;
const PROBE_DEADLINE: Duration = Duration::from_secs(60);
/// `mkfs` and `fsck` are slow on large disks, and must not be interrupted lightly.
const WRITE_DEADLINE: Duration = Duration::from_secs(3600);
const LOCK_DEADLINE: Duration = Duration::from_secs(30);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(50);
const BLKID_FOUND_NOTHING: i32 = 2;
const FSCK_LEFT_ERRORS: i32 = 4;

#[derive(Debug, thiserror::Error)]
enum DeviceError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("invalid fsType {0:?}")]
    FsType(String),
    #[error("the device is locked by another process")]
    Locked,
    #[error("the device is blank, and a read-only volume is not formatted")]
    ReadOnly,
    #[error(
        "the device has no known file system and is not blank: repair it, or run mkfs to discard its data"
    )]
    NotBlank,
}

/// A device's state, as probed without an external program.
#[derive(Debug, PartialEq)]
enum Contents {
    /// Mounted, or part of a RAID or a volume group.
    InUse,
    Blank,
    Data,
}

impl Volumes {
    pub(super) async fn mount_device(
        &self,
        state: &PodState,
        local: &Local,
        target: &Path,
        is_read_only: bool,
    ) -> Result<(), Cause> {
        let disk = state.lock_disk().await?;
        let (tasks, volume, target) = (self.ctx.tasks.clone(), local.clone(), target.to_owned());
        let (done, result) = oneshot::channel();
        // A task, because the deletion of the pod must not leave half a file system.
        self.ctx.tasks.spawn("local device", async move {
            let _disk = disk;
            _ = done.send(mount(&tasks, &volume, &target, is_read_only).await);
        });
        let result = result.await.map_err(|_| Cause::Closed)?;
        result.map_err(|error| local.invalid(error))
    }
}

async fn mount(
    tasks: &Tasks,
    local: &Local,
    target: &Path,
    is_read_only: bool,
) -> Result<(), DeviceError> {
    let (fs_type, source) = (&*local.fs_type, &*local.path.to_string_lossy());
    // It becomes part of a program's name.
    if !fs_type.chars().all(|one| one.is_ascii_alphanumeric()) {
        return Err(DeviceError::FsType(fs_type.into()));
    }
    let is_read_only = is_read_only || local.bind_flags().contains(MountFlags::RDONLY);
    let locked = lock(tasks, &local.path).await?;
    let path = local.path.clone();
    match tasks.blocking(move || contents(&path)).await? {
        Contents::InUse => {}
        Contents::Blank if is_read_only => return Err(DeviceError::ReadOnly),
        Contents::Blank => format(source, fs_type, &locked).await?,
        Contents::Data => {
            let found = probe(source).await?.ok_or(DeviceError::NotBlank)?;
            if found == fs_type && !is_read_only {
                repair(source, fs_type, &locked).await?;
            }
        }
    }
    // No `ro` for a read-only claim: it would keep other pods from mounting the device to write.
    let options = &local.options;
    let mount = Mount {
        fs_type,
        source,
        options,
    };
    Ok(mount.at(tasks, target).await?)
}

/// Takes the lock that udev and partitioning tools use. `mkfs` and `fsck` inherit it, in case they
/// outlive a killed agent. Under systemd they do not.
async fn lock(tasks: &Tasks, path: &Path) -> Result<File, DeviceError> {
    let (path, started) = (path.to_owned(), Instant::now());
    let device = tasks.blocking(move || File::open(path)).await?;
    while started.elapsed() < LOCK_DEADLINE {
        match device.try_lock() {
            Ok(()) => return Ok(device),
            Err(TryLockError::Error(error)) => return Err(error.into()),
            Err(TryLockError::WouldBlock) => {}
        }
        sleep(LOCK_POLL_INTERVAL).await;
    }
    Err(DeviceError::Locked)
}

/// Blocks.
fn contents(path: &Path) -> io::Result<Contents> {
    let mut device = match rustix::fs::open(path, OFlags::EXCL | OFlags::CLOEXEC, Mode::empty()) {
        Err(Errno::BUSY) => return Ok(Contents::InUse),
        opened => File::from(opened?),
    };
    let size = device.seek(SeekFrom::End(0))?;
    if size == 0 {
        return Err(io::Error::other("the device has a size of 0"));
    }
    let mut buffer = vec![0; CHUNK_BYTES];
    let ends = [
        0..size.min(BLANK_BYTES),
        size.saturating_sub(BLANK_BYTES)..size,
    ];
    for offset in ends.into_iter().flat_map(|end| end.step_by(CHUNK_BYTES)) {
        let left = usize::try_from(size - offset).unwrap_or(usize::MAX);
        let chunk = &mut buffer[..left.min(CHUNK_BYTES)];
        device.read_exact_at(chunk, offset)?;
        if chunk.iter().any(|byte| *byte != 0) {
            return Ok(Contents::Data);
        }
    }
    Ok(Contents::Blank)
}

/// The type of the device's file system. A partition table has none.
async fn probe(device: &str) -> io::Result<Option<String>> {
    let blkid = Program::new("blkid", &["-p", "-s", "TYPE", "-o", "value", device]);
    let exit = blkid.run(PROBE_DEADLINE).await?;
    if exit.code() == Some(BLKID_FOUND_NOTHING) {
        return Ok(None);
    }
    Ok(exit.success()?.split_whitespace().next().map(String::from))
}

async fn format(device: &str, fs_type: &str, lock: &File) -> io::Result<()> {
    tracing::info!(
        device,
        fs_type,
        "formatting the blank device of a local volume"
    );
    let mut arguments = vec![device];
    if fs_type.starts_with("ext") {
        // No blocks are reserved for root.
        arguments.insert(0, "-m0");
    }
    let mkfs = Program::new(&format!("mkfs.{fs_type}"), &arguments);
    let exit = mkfs.stdin(lock.try_clone()?).run(WRITE_DEADLINE).await?;
    exit.success().map(drop)
}

/// Makes the repairs that are safe without an operator. Not every file system has a checker.
async fn repair(device: &str, fs_type: &str, lock: &File) -> io::Result<()> {
    let fsck = Program::new(&format!("fsck.{fs_type}"), &["-a", device]);
    match if_exists(fsck.stdin(lock.try_clone()?).run(WRITE_DEADLINE).await)? {
        Some(exit) if exit.code().is_none_or(|code| code & FSCK_LEFT_ERRORS != 0) => {
            exit.success().map(drop)
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_byte_at_either_end_is_data() {
        let size = 3 * BLANK_BYTES + 512;
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(contents(file.path()).is_err());
        file.as_file().set_len(size).unwrap();
        for offset in [0, BLANK_BYTES - 1, size - BLANK_BYTES, size - 1] {
            file.as_file().write_all_at(&[1], offset).unwrap();
            assert_eq!(contents(file.path()).unwrap(), Contents::Data, "{offset}");
            file.as_file().write_all_at(&[0], offset).unwrap();
        }
        assert_eq!(contents(file.path()).unwrap(), Contents::Blank);
    }
}
