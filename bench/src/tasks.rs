//! The single-threaded runtime of a load generator, and its tasks.

use anyhow::Result;
use tokio::runtime::Builder;
use tokio::task::{JoinHandle, LocalSet};

/// Runs a future on a thread of its own kind: everything here is single-threaded.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> Result<T> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    Ok(LocalSet::new().block_on(&runtime, future))
}

/// Aborts its task when dropped.
pub(crate) struct Guard(JoinHandle<()>);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Runs something beside the caller, on the same thread, until the guard is dropped.
pub(crate) fn spawn(work: impl Future<Output = ()> + 'static) -> Guard {
    Guard(tokio::task::spawn_local(work))
}
