//! A file that takes all free space of a disk, which must be a member's own.

use std::fs::{self, File};
use std::io::{Error, ErrorKind, Result};
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::posix_fallocate;

const BALLAST: &str = "ballast";
const BLOCK_BYTES: i64 = 4096;

/// Allocates all free blocks to a file. Nothing is written, so the disk's image stays sparse.
pub fn fill(disk: &Path) -> Result<()> {
    let file = match File::options()
        .create(true)
        .append(true)
        .open(disk.join(BALLAST))
    {
        Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(()),
        file => file?,
    };
    let mut chunk = BLOCK_BYTES << 18;
    while chunk >= BLOCK_BYTES {
        let length = i64::try_from(file.metadata()?.len()).map_err(Error::other)?;
        match posix_fallocate(&file, length, chunk) {
            Err(Errno::ENOSPC) => chunk /= 2,
            allocated => allocated?,
        }
    }
    Ok(())
}

/// Gives the space back.
pub fn free(disk: &Path) -> Result<()> {
    match fs::remove_file(disk.join(BALLAST)) {
        // It was not full, or a wipe or a power loss has removed the file.
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        removed => removed?,
    }
    // A power loss must not bring it back.
    File::open(disk)?.sync_all()
}
