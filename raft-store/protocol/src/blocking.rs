//! Disk calls and long work in code that cannot await. Elsewhere, use `Tasks::blocking`.

use tokio::runtime::{Handle, RuntimeFlavor};

/// An async worker reads no more than this at a time: it takes a millisecond or two.
pub const LONG_KEYS: usize = 512;
/// Likewise, in bytes.
pub const LONG_BYTES: usize = 4 << 20;

/// Runs `work` on this thread. An async worker first passes its other tasks to another thread, so that a hung disk
/// stops only the caller.
#[allow(
    clippy::disallowed_methods,
    reason = "a simulation has one thread, and runs the work inline"
)]
pub fn in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}
