//! The agent's own part in SELinux. The runtime labels containers and their volumes.
//!
//! Policies know the kubelet's program and not this one, so its new directories would get types that a confined runtime
//! may not use. The types here are in both the reference policy and `container-selinux`.

use std::path::Path;

use rustix::fs::{XattrFlags, setxattr};

/// The users of a directory, besides the agent. New files in it inherit its type.
#[derive(Clone, Copy)]
pub(crate) enum Label {
    /// Every container that mounts it from the host.
    Containers,
    /// The runtime, which may relabel files for a container.
    Runtime,
    /// The runtime and log collectors.
    Logs,
}

pub(crate) fn is_enabled() -> bool {
    Path::new("/sys/fs/selinux/enforce").exists()
}

impl Label {
    /// The host's policy may lack the type, so a failure is only logged. It blocks.
    pub(crate) fn apply(self, directory: &Path) {
        let label = match self {
            Self::Containers => "system_u:object_r:container_file_t:s0",
            Self::Runtime => "system_u:object_r:container_var_lib_t:s0",
            Self::Logs => "system_u:object_r:container_log_t:s0",
        };
        if is_enabled()
            && let Err(error) = setxattr(
                directory,
                "security.selinux",
                label.as_bytes(),
                XattrFlags::empty(),
            )
        {
            tracing::warn!(directory = %directory.display(), label, %error, "cannot set the SELinux label");
        }
    }
}
