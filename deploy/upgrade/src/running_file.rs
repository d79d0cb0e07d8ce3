//! Keeps the file that the services run from while dpkg or rpm installs an equal one.
//!
//! Linux names a replaced executable `PATH (deleted)`, and `perf` then finds no symbols. That name follows a rename, but
//! not a hard link, so the file moves aside and back. The path has the same program at every moment.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{CWD, RenameFlags, getxattr, listxattr, renameat_with, statvfs};
use seams::error_chain;

use crate::error::failed;
use crate::{Result, host};

/// The kernel's limit for the list of a file's extended attributes, and for each value.
const XATTR_BYTES_MAX: usize = 1 << 16;
/// The copy must leave room for the package's files.
const COPIES_OF_ROOM: u64 = 4;

/// Runs `install`, which replaces `program`. After any failure, the package's file stays.
pub(crate) async fn keep<T>(program: &Path, install: impl Future<Output = T>) -> T {
    let aside = program.with_added_extension("running");
    let moved = move_aside(program, &aside).await;
    let installed = install.await;
    let kept = match moved {
        Ok(()) => move_back(program, &aside).await,
        Err(error) => Err(error),
    };
    if let Err(error) = kept {
        tracing::warn!(
            error = error_chain(&error),
            "cannot keep the running executable"
        );
    }
    // It is absent if it moved back.
    _ = tokio::fs::remove_file(&aside).await;
    installed
}

async fn move_aside(program: &Path, aside: &Path) -> Result<()> {
    let has_room = || {
        let disk = statvfs(program)?;
        let needed = program.metadata()?.len().saturating_mul(COPIES_OF_ROOM);
        match disk.f_bavail.saturating_mul(disk.f_frsize) >= needed {
            true => Ok(()),
            false => Err(io::Error::from(io::ErrorKind::StorageFull)),
        }
    };
    has_room().map_err(failed("copy", program))?;
    host::copy_program(program, aside).await?;
    renameat_with(CWD, program, CWD, aside, RenameFlags::EXCHANGE)
        .map_err(|error| failed("rename", program)(error.into()))
}

/// Does nothing unless the files are equal: the package manager may have set an owner or an SELinux label.
async fn move_back(program: &Path, aside: &Path) -> Result<()> {
    let has_same_contents = host::sha256(program).await? == host::sha256(aside).await?;
    let replace = async {
        if !has_same_contents || attributes(program)? != attributes(aside)? {
            return Ok(());
        }
        // `rpm --verify` compares this time.
        std::fs::File::open(aside)?.set_modified(program.metadata()?.modified()?)?;
        host::rename(aside, program).await
    };
    replace.await.map_err(failed("replace", program))
}

#[derive(PartialEq)]
struct Attributes {
    mode: u32,
    owner: (u32, u32),
    extended: BTreeMap<Vec<u8>, Vec<u8>>,
}

fn attributes(path: &Path) -> io::Result<Attributes> {
    let (mut names, mut value) = (vec![0; XATTR_BYTES_MAX], vec![0; XATTR_BYTES_MAX]);
    let length = listxattr(path, &mut names[..])?;
    let mut extended = BTreeMap::new();
    for name in names[..length]
        .split(|byte| *byte == 0)
        .filter(|name| !name.is_empty())
    {
        let length = getxattr(path, name, &mut value[..])?;
        extended.insert(name.to_vec(), value[..length].to_vec());
    }
    let metadata = path.metadata()?;
    Ok(Attributes {
        mode: metadata.mode(),
        owner: (metadata.uid(), metadata.gid()),
        extended,
    })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::fd::AsRawFd;

    use tokio::process::Command;

    use super::*;

    #[tokio::test]
    async fn an_open_file_keeps_its_name_unless_the_installed_one_differs() {
        for (change, is_kept) in [
            ("true", true),
            ("chmod 750 new", false),
            ("echo >>new", false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let program = dir.path().canonicalize().unwrap().join("trireme");
            host::copy_program(Path::new("/bin/sh"), &program)
                .await
                .unwrap();
            let running = fs::File::open(&program).unwrap();

            let script = format!("cp -p trireme new; {change}; touch -d @7 new; mv new trireme");
            let mut install = Command::new("sh");
            install.args(["-ec", &script]).current_dir(&dir);
            keep(&program, host::run(&mut install)).await.unwrap();

            let name = fs::read_link(format!("/proc/self/fd/{}", running.as_raw_fd())).unwrap();
            assert_eq!(name == program, is_kept, "{change}: {name:?}");
            assert_eq!(program.metadata().unwrap().mtime(), 7);
            assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
        }
    }
}
