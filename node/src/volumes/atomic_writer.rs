//! Replaces all files of a projected volume at once, in the layout that reloaders watch for:
//!
//! ```text
//! ..2026_01_02_03_04_05.000000006/key    the files
//! ..data -> ..2026_01_02_03_04_05.000000006
//! key -> ..data/key
//! ```
//!
//! Renaming `..data_tmp` onto `..data` is the commit. Every write also repairs what an interrupted
//! one has left. Containers mount these volumes read-only, so paths in them can be trusted.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::fs::{chown, symlink};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use node_base::files::{self, if_exists};

use super::ownership::FsGroup;
use super::payload::Payload;
use super::{cleanup, handles, walk};

const DATA: &str = "..data";
const NEW_DATA: &str = "..data_tmp";
const DIRECTORY_MODE: u32 = 0o755;

/// Makes the volume hold the payload. Nothing is written if it already does.
pub(super) fn write(
    volume: &Path,
    payload: &Payload<'_>,
    fs_group: Option<u32>,
    now: Timestamp,
) -> io::Result<()> {
    let current = match if_exists(fs::read_link(volume.join(DATA)))? {
        Some(current) if holds(&volume.join(&current), payload)? => current,
        _ => commit(volume, payload, fs_group, now)?,
    };
    let paths = payload.files().keys();
    let visible: BTreeSet<&OsStr> = paths.filter_map(|path| path.iter().next()).collect();
    for name in &visible {
        // A mount point of another volume may have the name already.
        if if_exists(volume.join(name).symlink_metadata())?.is_none() {
            symlink(Path::new(DATA).join(name), volume.join(name))?;
        }
    }
    for entry in fs::read_dir(volume)? {
        let entry = entry?;
        let name = entry.file_name();
        let is_stale = if name.as_encoded_bytes().starts_with(b"..") {
            name != DATA && name != current
        } else {
            entry.file_type()?.is_symlink() && !visible.contains(&*name)
        };
        if is_stale {
            cleanup::remove(&entry.path())?;
        }
    }
    Ok(())
}

/// Whether a directory has exactly the payload's files.
fn holds(directory: &Path, payload: &Payload<'_>) -> io::Result<bool> {
    let Some(root) = if_exists(handles::open(directory))? else {
        return Ok(false);
    };
    if walk::count_files(root)? != payload.files().len() {
        return Ok(false);
    }
    for (path, file) in payload.files() {
        let path = directory.join(path);
        if !path.is_file() || fs::read(path)? != *file.data {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Writes a new directory and points `..data` at it. Returns its name.
fn commit(
    volume: &Path,
    payload: &Payload<'_>,
    fs_group: Option<u32>,
    now: Timestamp,
) -> io::Result<PathBuf> {
    let mut name = now.strftime("..%Y_%m_%d_%H_%M_%S.%9f").to_string();
    while volume.join(&name).try_exists()? {
        name.push('0');
    }
    let (directory, link) = (volume.join(&name), volume.join(NEW_DATA));
    let committed = fill(&directory, payload, fs_group).and_then(|()| {
        if_exists(fs::remove_file(&link))?;
        symlink(&name, &link)?;
        fs::rename(&link, volume.join(DATA))
    });
    if committed.is_err() {
        cleanup::remove(&directory)?;
    }
    committed.map(|()| name.into())
}

fn fill(directory: &Path, payload: &Payload<'_>, fs_group: Option<u32>) -> io::Result<()> {
    files::create_dirs(directory, DIRECTORY_MODE)?;
    for (path, file) in payload.files() {
        let path = directory.join(path);
        files::create_dirs(&seams::disk::parent(&path), DIRECTORY_MODE)?;
        files::write(&path, &file.data, file.mode)?;
        if file.owner.is_some() {
            chown(&path, file.owner, None)?;
        }
    }
    fs_group.map_or(Ok(()), |id| FsGroup::read_only(id).apply(directory))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::tests::{ROOM, mode, names, read};

    fn write_files(volume: &Path, files: &[(&str, &str)]) -> io::Result<PathBuf> {
        let mut payload = Payload::new(0o640, ROOM);
        for (path, data) in files {
            payload.add(path, data.as_bytes(), None, None).unwrap();
        }
        write(volume, &payload, None, Timestamp::UNIX_EPOCH)?;
        fs::read_link(volume.join(DATA))
    }

    #[test]
    fn files_are_swapped_only_when_they_change() {
        let directory = tempfile::tempdir().unwrap();
        let volume = directory.path();
        let files = [("a", "1"), ("d/b", "2"), ("d/c", "3")];
        let first = write_files(volume, &files).unwrap();
        assert_eq!(
            names(volume),
            ["..1970_01_01_00_00_00.000000000", DATA, "a", "d"]
        );
        assert_eq!(
            fs::read_link(volume.join("d")).unwrap(),
            Path::new("..data/d")
        );
        assert_eq!(
            (read(volume.join("d/b")), mode(volume.join("d/b"))),
            ("2".into(), 0o640)
        );
        assert_eq!(write_files(volume, &files).unwrap(), first);

        assert_ne!(write_files(volume, &files[..2]).unwrap(), first);
        assert_eq!(names(volume.join("d")), ["b"]);
        let last = write_files(volume, &[("d", "now a file")]).unwrap();
        assert_eq!(names(volume), [last.to_str().unwrap(), DATA, "d"]);
        assert_eq!(read(volume.join("d")), "now a file");
    }

    #[test]
    fn failed_and_interrupted_writes_leave_nothing_behind() {
        let directory = tempfile::tempdir().unwrap();
        let volume = directory.path();
        write_files(volume, &[("a", "1")]).unwrap();
        let before = names(volume);
        assert!(write_files(volume, &[("a", "2"), ("a/b", "3")]).is_err());
        assert_eq!(
            (names(volume), read(volume.join("a"))),
            (before.clone(), "1".into())
        );

        fs::create_dir(volume.join("..unfinished")).unwrap();
        symlink("..unfinished", volume.join(NEW_DATA)).unwrap();
        fs::remove_file(volume.join("a")).unwrap();
        write_files(volume, &[("a", "1")]).unwrap();
        assert_eq!(names(volume), before);
    }
}
