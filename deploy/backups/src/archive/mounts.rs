//! Decides from the mount table whether files in a directory will last. No IO.

use std::path::{Path, PathBuf};

/// Directories that exist only to hold mount points.
const MOUNT_PARENTS: [&str; 2] = ["/mnt", "/media"];
/// Directories that the system empties at a boot or by age.
const TEMPORARY: [&str; 2] = ["/tmp", "/var/tmp"];

/// A line of `/proc/self/mountinfo`.
#[derive(Debug)]
pub(super) struct Mount {
    device: String,
    /// The directory of the file system that is mounted.
    root: PathBuf,
    pub(super) point: PathBuf,
    kind: String,
}

/// The mounts on the way to one directory, outermost first.
pub(super) struct Mounts {
    dir: PathBuf,
    chain: Vec<Mount>,
}

impl Mounts {
    /// `dir` is absolute and has no symbolic links.
    pub(super) fn of(dir: &Path, mountinfo: &str) -> Self {
        let mut chain = Vec::from_iter(mountinfo.lines().filter_map(Mount::parse));
        chain.retain(|mount| dir.starts_with(&mount.point));
        chain.sort_by_key(|mount| mount.point.as_os_str().len());
        let dir = dir.to_path_buf();
        Self { dir, chain }
    }

    /// The mount that holds the directory. Sandboxes bind directories onto themselves; those mounts do not count.
    pub(super) fn holder(&self) -> Option<&Mount> {
        self.chain.iter().reduce(|outer, inner| {
            let below = inner.point.strip_prefix(&outer.point);
            let is_same = inner.device == outer.device
                && below.is_ok_and(|below| outer.root.join(below) == inner.root);
            if is_same { outer } else { inner }
        })
    }

    /// Whether `point` is on the way to the directory and has nothing mounted.
    pub(super) fn lacks(&self, point: &Path) -> bool {
        // The table of a chroot has no entry for its root.
        point.parent().is_some()
            && self.dir.starts_with(point)
            && self.chain.iter().all(|mount| mount.point != point)
    }

    /// Whether the system may clean the directory. It skips the mounts below a temporary directory.
    pub(super) fn is_temporary(&self) -> bool {
        TEMPORARY.map(Path::new).iter().any(|top| {
            self.dir.starts_with(top)
                && self.chain.iter().all(|mount| top.starts_with(&mount.point))
        })
    }

    /// Why files in the directory would vanish.
    pub(super) fn hazard(&self) -> Option<&'static str> {
        let holder = self.holder()?;
        let is_for_mounts = MOUNT_PARENTS
            .iter()
            .any(|parent| self.dir.starts_with(parent));
        if holder.is_private_tmp() {
            Some(
                "is in the service's private temporary directory, which is deleted when the service stops",
            )
        } else if ["tmpfs", "ramfs", "devtmpfs"].contains(&holder.kind.as_str()) {
            Some("is in memory (tmpfs), and is lost at a reboot")
        } else if is_for_mounts && holder.point.parent().is_none() {
            Some("is on the root file system: its disk is not mounted")
        } else {
            None
        }
    }
}

impl Mount {
    fn parse(line: &str) -> Option<Self> {
        let (mount, file_system) = line.split_once(" - ")?;
        let mut fields = mount.split(' ').skip(2);
        Some(Self {
            device: fields.next()?.into(),
            root: unescape(fields.next()?),
            point: unescape(fields.next()?),
            kind: file_system.split(' ').next()?.into(),
        })
    }

    /// systemd's `PrivateTmp` covers a temporary directory with one of its subdirectories.
    pub(super) fn is_private_tmp(&self) -> bool {
        let is_tmp = TEMPORARY.map(Path::new).contains(&&*self.point);
        is_tmp && self.root != self.point && self.root.components().count() > 2
    }
}

/// The mount points of an fstab.
pub(super) fn fstab_points(fstab: &str) -> impl Iterator<Item = PathBuf> {
    let entries = fstab
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    let points = entries.filter_map(|line| line.split_whitespace().nth(1));
    points.map(unescape).filter(|point| point.is_absolute())
}

/// The mount point of a systemd mount unit.
pub(super) fn unit_point(unit: &str) -> Option<PathBuf> {
    let mut settings = unit.lines().filter_map(|line| line.split_once('='));
    settings.find_map(|(key, value)| (key.trim() == "Where").then(|| value.trim().into()))
}

fn unescape(field: &str) -> PathBuf {
    let escapes = [
        ("\\040", " "),
        ("\\011", "\t"),
        ("\\012", "\n"),
        ("\\134", "\\"),
    ];
    let replace = |text: String, (from, to)| text.replace(from, to);
    escapes.into_iter().fold(field.to_string(), replace).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = r"2 1 0:20 / /run rw shared:2 - tmpfs tmpfs rw
1 0 8:1 / / rw shared:1 - ext4 /dev/sda1 rw
3 1 8:1 /var/tmp/systemd-private-1-trireme-server.service-a/tmp /var/tmp rw - ext4 /dev/sda1 rw
4 1 8:1 /mnt/sandbox /mnt/sandbox rw - ext4 /dev/sda1 rw
5 1 0:40 / /mnt/my\040nas rw - nfs4 nas:/backups rw
6 2 8:17 / /run/media/usb rw - ext4 /dev/sdb1 rw";

    #[test]
    fn directories_that_vanish_are_recognized() {
        let hazard = |dir| Mounts::of(Path::new(dir), TABLE).hazard();
        for (dir, why) in [
            ("/var/tmp/a", "private"),
            ("/run/a", "memory"),
            ("/mnt/disk/a", "not mounted"),
            ("/mnt/sandbox", "not mounted"),
        ] {
            assert!(hazard(dir).expect(dir).contains(why), "{dir}");
        }
        for dir in [
            "/var/lib/a",
            "/tmp/a",
            "/mnt/my nas/a",
            "/run/media/usb/a",
            "/running",
        ] {
            assert_eq!(hazard(dir), None, "{dir}");
        }
    }

    #[test]
    fn declared_mount_points_must_be_mounted() {
        let fstab = "#/dev/a /var ext4\n/dev/b none swap\nnas:/ /mnt/my\\040nas nfs\n/dev/c\t/srv/disk/ ext4 nofail";
        let lacks =
            |dir| fstab_points(fstab).any(|point| Mounts::of(Path::new(dir), TABLE).lacks(&point));
        assert!(lacks("/srv/disk/a"));
        assert!(!lacks("/var/a") && !lacks("/mnt/my nas/a") && !lacks("/srv/disk2"));
        assert_eq!(
            unit_point("[Mount]\nWhat=/dev/c\nWhere = /srv\n"),
            Some("/srv".into())
        );
    }
}
