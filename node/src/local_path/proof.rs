//! The checks before a volume's directory is removed.
//!
//! A request proves nothing, since every account that may patch a Node's status can write one. The PersistentVolume
//! must say that the data is to be deleted, and the kernel that nothing has it mounted.

use std::collections::HashSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use client::View;
use client::local_path::{NODE, PROVISIONED_BY, PROVISIONER};
use k8s_openapi::api::core::v1::PersistentVolume;
use rustix::io::Errno;

/// Why a directory is kept.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error(
        "this node cannot read a PersistentVolume of that name; under kube-apiserver, nodes need a role for that"
    )]
    NoVolume,
    #[error("the PersistentVolume was not provisioned in this directory")]
    Foreign,
    #[error("the PersistentVolume is not released")]
    NotReleased,
    #[error("the PersistentVolume's reclaim policy is not Delete")]
    Retained,
    #[error("the directory has a PersistentVolume")]
    Provisioned,
    #[error("this node sees no PersistentVolume that uses the directory")]
    NotReturned,
    #[error("the directory is still mounted, according to {}", .0.display())]
    Mounted(PathBuf),
}

/// Whether the provisioner created the volume on this node.
pub(super) fn is_on(volume: &PersistentVolume, node: &str) -> bool {
    volume.annotation(PROVISIONED_BY) == Some(PROVISIONER) && volume.annotation(NODE) == Some(node)
}

/// Checks that the volume asks for the removal of a directory on this node.
pub(super) fn check_reclaimable(
    volume: Option<&PersistentVolume>,
    node: &str,
    directory: &Path,
) -> Result<(), Refusal> {
    let volume = volume.ok_or(Refusal::NoVolume)?;
    let spec = volume.spec.as_ref().ok_or(Refusal::Foreign)?;
    let local = spec.local.as_ref().map(|source| &source.path);
    let path = local.or(spec.host_path.as_ref().map(|source| &source.path));
    if !is_on(volume, node) || path.map(Path::new) != Some(directory) {
        return Err(Refusal::Foreign);
    }
    let phase = volume.status.as_ref().and_then(|one| one.phase.as_deref());
    // Users free a volume for a new claim by clearing the UID. The phase follows later.
    let claim_uid = spec.claim_ref.as_ref().and_then(|one| one.uid.as_deref());
    if phase != Some("Released") || claim_uid.is_none_or(str::is_empty) {
        return Err(Refusal::NotReleased);
    }
    match spec.persistent_volume_reclaim_policy.as_deref() {
        Some("Delete") => Ok(()),
        _ => Err(Refusal::Retained),
    }
}

/// Fails if anything has the volume mounted. Blocks.
pub(super) fn check_unmounted(volume: &str) -> io::Result<()> {
    find_mount(volume)?.map_or(Ok(()), |table| {
        Err(io::Error::other(Refusal::Mounted(table)))
    })
}

/// The mount table that has a bind mount of the volume, or of a path in it. All mount namespaces are searched, since
/// a `hostPath` is mounted only in its container. Blocks.
pub(super) fn find_mount(volume: &str) -> io::Result<Option<PathBuf>> {
    let mut processes = vec![PathBuf::from("/proc/thread-self")];
    for entry in fs::read_dir("/proc")? {
        let entry = entry?;
        if entry
            .file_name()
            .as_encoded_bytes()
            .iter()
            .all(u8::is_ascii_digit)
        {
            processes.push(entry.path());
        }
    }
    let has_exited = |error: &io::Error| {
        matches!(
            Errno::from_io_error(error),
            Some(Errno::NOENT | Errno::SRCH | Errno::INVAL)
        )
    };
    let mut searched = HashSet::new();
    for process in processes {
        let namespace = fs::read_link(process.join("ns/mnt")).ok();
        if namespace.as_ref().is_some_and(|one| searched.contains(one)) {
            continue;
        }
        let path = process.join("mountinfo");
        match fs::read(&path) {
            Ok(table) if has_mount(&String::from_utf8_lossy(&table), volume) => {
                return Ok(Some(path));
            }
            Ok(_) => searched.extend(namespace),
            Err(error) if has_exited(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// The fourth field is the source's path within its file system. A volume's name contains a UID, so it identifies
/// the directory wherever that file system is mounted.
fn has_mount(mountinfo: &str, volume: &str) -> bool {
    let mut sources = mountinfo.lines().filter_map(|line| line.split(' ').nth(3));
    sources.any(|source| source.split('/').any(|part| part == volume))
}
