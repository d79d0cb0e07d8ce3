//! The usage of writable layers. The runtime measures them only periodically, so those that are mounted as overlays
//! are measured here.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::disk::Walker;
use super::readable;
use super::storage::{Coverage, Usage};

/// The runtime's measurement of one layer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Report {
    pub(super) usage: Usage,
    /// By the runtime's wall clock; it only tells measurements apart.
    pub(super) timestamp: i64,
}

/// By container ID.
pub(super) type Reports = BTreeMap<String, Report>;
/// The upper directories of overlays by container ID.
pub(super) type Directories = BTreeMap<String, PathBuf>;

pub(super) struct Layers<'a> {
    pub(super) reports: Option<&'a Reports>,
    pub(super) directories: Directories,
}

impl Layers<'_> {
    /// Blocks.
    pub(super) fn usage(&self, id: &str, walker: &Walker) -> Option<Usage> {
        let reported = self
            .reports
            .and_then(|all| all.get(id))
            .map(|one| one.usage);
        match self
            .directories
            .get(id)
            .and_then(|dir| readable(walker.usage(dir)))
        {
            Some(usage) if usage.coverage == Coverage::Complete => Some(usage),
            Some(part) => {
                let reported = reported.unwrap_or_default();
                Some(Usage {
                    bytes: part.bytes.max(reported.bytes),
                    inodes: part.inodes.max(reported.inodes),
                    coverage: part.coverage,
                })
            }
            None => reported,
        }
    }
}

/// The mounted layers below the runtime's directory `root`. Blocks.
pub(super) fn directories(root: &Path) -> Directories {
    let table = readable(std::fs::read("/proc/thread-self/mounts")).unwrap_or_default();
    parse(&String::from_utf8_lossy(&table), root)
}

/// containerd mounts a container's root at `ID/rootfs`. A path with escapes is left to the runtime.
fn parse(mounts: &str, root: &Path) -> Directories {
    let layer = |line: &str| {
        let [_, target, "overlay", options, ..] = line.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let (_, id) = target.strip_suffix("/rootfs")?.rsplit_once('/')?;
        let upper = options
            .split(',')
            .find_map(|one| one.strip_prefix("upperdir="))?;
        Path::new(upper)
            .starts_with(root)
            .then(|| (id.to_string(), PathBuf::from(upper)))
    };
    mounts.lines().filter_map(layer).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_container_roots_in_the_runtimes_directory_are_layers() {
        let mounts = "overlay / overlay rw,lowerdir=/l,upperdir=/lib/0/fs 0 0\n\
            overlay /run/k8s.io/0a/rootfs overlay rw,lowerdir=/lib/1/fs,upperdir=/lib/2/fs,workdir=/w 0 0\n\
            overlay /run/k8s.io/0b/rootfs overlay rw,lowerdir=/l,upperdir=/home 0 0\n\
            /dev/sda /run/k8s.io/0c/rootfs ext4 rw 0 0";
        let expected = Directories::from([("0a".into(), "/lib/2/fs".into())]);
        assert_eq!(parse(mounts, Path::new("/lib")), expected);
    }
}
