//! The agent's own part in SELinux. The runtime labels containers and their volumes.

use std::path::Path;

use rustix::fs::{XattrFlags, lsetxattr};

/// Without categories, so that every container may use the file.
const SHARED_LABEL: &[u8] = b"system_u:object_r:container_file_t:s0";

pub(crate) fn is_enabled() -> bool {
    Path::new("/sys/fs/selinux/enforce").exists()
}

/// Lets confined containers use a directory that they mount from the host. The host's policy may lack the type, so a
/// failure is only logged. It blocks.
pub(crate) fn share(directory: &Path) {
    if is_enabled()
        && let Err(error) = lsetxattr(
            directory,
            "security.selinux",
            SHARED_LABEL,
            XattrFlags::empty(),
        )
    {
        tracing::warn!(directory = %directory.display(), %error, "cannot set the SELinux label; unprivileged plugins may not work");
    }
}
