//! Checks the disk of a directory target before it is used. All calls block.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use deploy::config::sibling;
use deploy::files::{self, resolve};
use serde::{Deserialize, Serialize};

use super::mounts::{Mounts, fstab_points, unit_point};
use super::{ArchiveError, Result};

/// The mount point that a master's target was last seen on. It is stored beside the data directory.
#[derive(PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct LastMount {
    target: PathBuf,
    mount_point: PathBuf,
}

/// Returns a warning if files at this path would vanish.
///
/// # Errors
/// If the machine declares a disk for the path, and that is not mounted.
pub fn check_durable(path: &Path) -> Result<Option<String>> {
    Ok(warning(path, &declared_mounts(path)?))
}

/// The same for a new `backup-target`, which should not be in a temporary directory either.
///
/// # Errors
/// As [`check_durable`].
pub fn check_new_target(target: &Path) -> Result<Option<String>> {
    let mounts = declared_mounts(target)?;
    let temporary = mounts.is_temporary().then(|| temporary_warning(target));
    Ok(temporary.or_else(|| warning(target, &mounts)))
}

/// The same for a master's target, whose disk must also be mounted if it ever was.
pub(super) fn check_target(target: &Path, data_dir: &Path) -> Result<Option<String>> {
    let (mounts, file) = (declared_mounts(target)?, sibling(data_dir, ".backup-mount"));
    let last = read(&file)?.map(|text| serde_json::from_str::<LastMount>(&text));
    let last = last.transpose().map_err(ArchiveError::io("parse", &file))?;
    let last = last.filter(|last| last.target == target);
    if let Some(last) = last.as_ref().filter(|last| mounts.lacks(&last.mount_point)) {
        return Err(ArchiveError::NotMounted {
            point: last.mount_point.clone(),
            otherwise: format!("delete {}", file.display()),
        });
    }
    let holder = mounts
        .holder()
        .filter(|mount| !mount.is_private_tmp() && !file.starts_with(&mount.point));
    let current = holder.map(|mount| LastMount {
        target: target.into(),
        mount_point: mount.point.clone(),
    });
    if current.is_some() && current != last {
        let json = serde_json::to_vec(&current).map_err(ArchiveError::io("encode", &file))?;
        files::replace(&file, &json, files::PUBLIC).map_err(ArchiveError::io("write", &file))?;
    }
    // A cluster whose own data is temporary is not meant to last.
    let is_temporary = mounts.is_temporary() && !mounts_of(data_dir)?.is_temporary();
    Ok(warning(target, &mounts).or_else(|| is_temporary.then(|| temporary_warning(target))))
}

/// The warning for a target in `/tmp` or `/var/tmp`.
fn temporary_warning(target: &Path) -> String {
    format!(
        "{} is in a temporary directory, whose files the system may delete",
        target.display()
    )
}

fn warning(path: &Path, mounts: &Mounts) -> Option<String> {
    Some(format!("{} {}", path.display(), mounts.hazard()?))
}

fn mounts_of(path: &Path) -> Result<Mounts> {
    let resolved = resolve(path).map_err(ArchiveError::io("resolve", path))?;
    let table = Path::new("/proc/thread-self/mountinfo");
    let table = fs::read(table).map_err(ArchiveError::io("read", table))?;
    Ok(Mounts::of(&resolved, &String::from_utf8_lossy(&table)))
}

/// The mounts of a path, if they include all that fstab and systemd's units declare.
fn declared_mounts(path: &Path) -> Result<Mounts> {
    let mounts = mounts_of(path)?;
    for (point, source) in declared_points()? {
        // Others are not resolved, since an unrelated file system may hang.
        let point = match path.starts_with(&point) {
            true => resolve(&point).map_err(ArchiveError::io("resolve", &point))?,
            false => point,
        };
        if mounts.lacks(&point) {
            let otherwise = format!("remove it from {}", source.display());
            return Err(ArchiveError::NotMounted { point, otherwise });
        }
    }
    Ok(mounts)
}

/// Mount points, each with the file that declares it.
fn declared_points() -> Result<Vec<(PathBuf, PathBuf)>> {
    let (fstab, units) = (Path::new("/etc/fstab"), Path::new("/etc/systemd/system"));
    let text = read(fstab)?.unwrap_or_default();
    let mut points = Vec::from_iter(fstab_points(&text).map(|point| (point, fstab.into())));
    let entries = if_present(fs::read_dir(units)).map_err(ArchiveError::io("list", units))?;
    for entry in entries.into_iter().flatten() {
        let unit = entry.map_err(ArchiveError::io("list", units))?.path();
        if unit.extension().is_some_and(|kind| kind == "mount") {
            let point = read(&unit)?.as_deref().and_then(unit_point);
            points.extend(point.map(|point| (point, unit)));
        }
    }
    Ok(points)
}

fn read(path: &Path) -> Result<Option<String>> {
    let bytes = if_present(fs::read(path)).map_err(ArchiveError::io("read", path))?;
    Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
