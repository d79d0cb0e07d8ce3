//! The global kernel settings and the process limits that the kubelet sets at its start.

use std::path::Path;

use rustix::process::{Resource, getrlimit, setrlimit};

use crate::resources::kernel_files::{read, write};

/// Pods may fork large processes, the OOM killer spares the machine, a broken kernel reboots, and each container gets a keyring.
const FLAGS: [(&str, &str); 6] = [
    ("vm/overcommit_memory", "1"),
    ("vm/panic_on_oom", "0"),
    ("kernel/panic", "10"),
    ("kernel/panic_on_oops", "1"),
    ("kernel/keys/root_maxkeys", "1000000"),
    ("kernel/keys/root_maxbytes", "25000000"),
];
const OOM_SCORE: &str = "-999";
const OPEN_FILES: u64 = 1_000_000;

/// Kernel settings that differ from the kubelet's, under `protect-kernel-defaults`.
#[derive(Debug, thiserror::Error)]
#[error("{}; set each with sysctl, or unset protect-kernel-defaults", .0.join("; "))]
pub struct KernelFlagError(Vec<String>);

/// The name, the wanted value and the actual value of each flag that differs.
fn differences(procfs: &Path) -> impl Iterator<Item = (&'static str, &'static str, String)> {
    FLAGS.into_iter().filter_map(|(name, wanted)| {
        let found = read(procfs.join("sys").join(name)).unwrap_or_else(|error| error.to_string());
        (found.trim() != wanted).then(|| (name, wanted, found.trim().into()))
    })
}

pub(super) fn verify(procfs: &Path) -> Result<(), KernelFlagError> {
    let lines = Vec::from_iter(differences(procfs).map(|(name, wanted, found)| {
        format!("invalid kernel flag: {name}, expected value: {wanted}, actual value: {found}")
    }));
    if lines.is_empty() {
        Ok(())
    } else {
        Err(KernelFlagError(lines))
    }
}

/// Pods run without these settings too, so a failure is only logged.
pub(super) fn apply(procfs: &Path) {
    for (name, wanted, found) in differences(procfs) {
        match write(procfs.join("sys").join(name), wanted) {
            Ok(()) => tracing::info!(name, from = found, to = wanted, "changed a kernel setting"),
            Err(error) => tracing::warn!(%error, "cannot change a kernel setting"),
        }
    }
    if let Err(error) = write(procfs.join("self/oom_score_adj"), OOM_SCORE) {
        tracing::warn!(%error, "cannot protect the agent from the OOM killer");
    }
}

/// The hard limit stays the operator's.
pub(super) fn raise_file_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.unwrap_or(u64::MAX).min(OPEN_FILES);
    limit.current = limit.current.map(|current| current.max(wanted));
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_verified_or_written() {
        let procfs = tempfile::tempdir().unwrap();
        for directory in ["sys/vm", "sys/kernel/keys", "self"] {
            std::fs::create_dir_all(procfs.path().join(directory)).unwrap();
        }
        assert_eq!(verify(procfs.path()).unwrap_err().0.len(), FLAGS.len());
        apply(procfs.path());
        verify(procfs.path()).unwrap();
        write(procfs.path().join("sys/kernel/panic"), "-1\n").unwrap();
        let error = verify(procfs.path()).unwrap_err().to_string();
        assert_eq!(
            error,
            "invalid kernel flag: kernel/panic, expected value: 10, actual value: -1; set each with sysctl, or unset protect-kernel-defaults"
        );
    }
}
