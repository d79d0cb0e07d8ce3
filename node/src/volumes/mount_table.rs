//! The kernel's description of the mount that holds a path.

use std::io;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

/// A line of `mountinfo`: six fixed fields, tags, `-`, the type, the source and the file system's options.
pub(super) struct Mount(String);

impl Mount {
    /// It blocks.
    pub(super) fn of(path: &Path) -> io::Result<Self> {
        let id = statx(CWD, path, AtFlags::STATX_DONT_SYNC, StatxFlags::MNT_ID)?.stx_mnt_id;
        let prefix = format!("{id} ");
        let table = std::fs::read("/proc/thread-self/mountinfo")?;
        let table = String::from_utf8_lossy(&table);
        Ok(Self(
            table
                .lines()
                .find(|line| line.starts_with(&prefix))
                .unwrap_or_default()
                .into(),
        ))
    }

    pub(super) fn is_shared(&self) -> bool {
        let mut tags = self.0.split(' ').skip(6).take_while(|field| *field != "-");
        tags.any(|tag| tag.starts_with("shared:"))
    }

    /// Whether each file has an SELinux label of its own.
    pub(super) fn has_labels(&self) -> bool {
        let options = || self.0.rsplit(' ').take(1).flat_map(|all| all.split(','));
        options().any(|it| it == "seclabel") && !options().any(|it| it.starts_with("context="))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_labelled_file_system_without_a_fixed_context_has_labels() {
        for (options, expected) in [
            ("rw,seclabel", true),
            ("rw", false),
            ("rw,context=\"u:r:t:s0:c1,c2\",seclabel", false),
        ] {
            let mount = Mount(format!(
                "7 1 8:0 / /a,seclabel rw shared:2 - ext4 /dev/sda {options}"
            ));
            assert_eq!(mount.has_labels(), expected, "{options}");
        }
    }
}
