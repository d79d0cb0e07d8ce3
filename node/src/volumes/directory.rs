//! The directory of an emptyDir or a projected volume: on disk, tmpfs or hugetlbfs.

use std::ffi::CString;
use std::io;
use std::path::Path;

use node_base::files::{self, POD_DIR_MODE};
use rustix::mount::{FsOpenFlags, MountFlags, fsconfig_set_flag, fsopen, mount};

use super::handles;
use super::ownership::FsGroup;
use super::plan::Medium;
use crate::selinux::Label;

/// Any user of any container may write.
const MODE: u32 = 0o777;

/// Creates the directory. One that exists keeps its contents, and on disk also its mode.
pub(super) fn create(path: &Path, medium: Medium, fs_group: Option<u32>) -> io::Result<()> {
    let own = |path| fs_group.map_or(Ok(()), |id| FsGroup::read_write(id).apply_to_root(path));
    match medium {
        Medium::Disk if path.try_exists()? => Ok(()),
        Medium::Disk => {
            // The directory gets its name only when it is complete. No volume name has a dot.
            let unfinished = path.with_extension("new");
            files::create_dirs(&unfinished, POD_DIR_MODE)?;
            files::set_mode(&unfinished, MODE)?;
            own(&unfinished)?;
            std::fs::rename(&unfinished, path)
        }
        _ if handles::is_mount_point(path)? => own(path),
        Medium::Memory { size: 0 } => mount_tmpfs(path, "mode=1777").and_then(|()| own(path)),
        Medium::Memory { size } => {
            mount_tmpfs(path, &format!("mode=1777,size={size}"))?;
            own(path)
        }
        Medium::HugePages { page_size } => {
            let options = format!("mode={MODE:o},pagesize={page_size}");
            mount_new(path, "hugetlbfs", &options)?;
            own(path)
        }
    }
}

/// Mounts a tmpfs that is never swapped out, where the kernel offers that (Linux 6.4).
pub(super) fn mount_tmpfs(path: &Path, options: &str) -> io::Result<()> {
    match mount_new(path, "tmpfs", &format!("{options},noswap")) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            mount_new(path, "tmpfs", options)
        }
        result => result,
    }
}

/// Whether the kernel can keep a tmpfs out of swap.
pub(crate) fn has_noswap() -> bool {
    fsopen("tmpfs", FsOpenFlags::FSOPEN_CLOEXEC)
        .and_then(|context| fsconfig_set_flag(context, "noswap"))
        .is_ok()
}

fn mount_new(path: &Path, file_system: &str, options: &str) -> io::Result<()> {
    files::create_dirs(path, POD_DIR_MODE)?;
    let data = CString::new(options)?;
    let mounted = mount(file_system, path, file_system, MountFlags::empty(), &*data);
    mounted.map_err(|error| {
        let message = format!("mount {file_system} at {}: {error}", path.display());
        io::Error::new(error.kind(), message)
    })?;
    Label::Runtime.apply(path);
    Ok(())
}
