//! Disk calls in code that cannot await. Elsewhere, use `Tasks::blocking`.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` on this thread. An async worker first passes its other tasks to another thread, so that a hung disk
/// stops only the caller.
#[allow(
    clippy::disallowed_methods,
    reason = "a simulation has one thread, and runs the work inline"
)]
pub(crate) fn in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}
