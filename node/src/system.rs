//! The kubelet's duties to the machine as a whole.
//!
//! - `tuning`: global kernel settings and the agent's own limits; `oom`: reports of the kernel's OOM killer

mod oom;
mod tuning;

use std::fs;
use std::os::unix::fs::MetadataExt;

use client::EventType;
use node_base::context::Context;

pub use self::tuning::KernelFlagError;
use crate::machine::Machine;
use crate::volumes;

/// `PROC_PID_INIT_INO`.
const INITIAL_PID_NAMESPACE: u64 = 0xefff_fffc;

/// It blocks briefly.
pub(crate) fn start(ctx: &Context, machine: &Machine) -> Result<(), KernelFlagError> {
    tuning::raise_file_limit();
    if ctx.config.protect_kernel_defaults {
        check_kernel_flags()?;
    }
    if owns_kernel() {
        tuning::apply("/proc".as_ref());
        ctx.keep(oom::DUTY, |evidence| oom::run(ctx.clone(), evidence));
    }
    if machine.swap_bytes > 0 && !volumes::has_noswap() {
        let message = "Swap is on, and the kernel lacks the tmpfs option noswap (Linux 6.4). Secrets and other \
                       memory-backed volumes may be swapped to disk: encrypt the swap space or turn it off";
        ctx.node_event(
            EventType::Warning,
            "PossibleMemoryBackedVolumesOnDisk",
            message.into(),
        );
    }
    Ok(())
}

/// Checks what `protect-kernel-defaults` requires of this machine.
///
/// # Errors
/// With each setting that differs.
pub fn check_kernel_flags() -> Result<(), KernelFlagError> {
    tuning::verify("/proc".as_ref())
}

/// False for a node in namespaces, as under `trireme dev`: its kernel belongs to another machine.
fn owns_kernel() -> bool {
    let namespace = |path: &str| fs::metadata(path).ok().map(|it| it.ino());
    namespace("/proc/self/ns/pid") == Some(INITIAL_PID_NAMESPACE)
        && namespace("/proc/self/ns/net") == namespace("/proc/1/ns/net")
}
