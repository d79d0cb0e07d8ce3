//! The number of async workers in the processes under test.

use std::process::Command;

/// Gives every other host eight workers, so that a run on a small machine also covers the concurrency of a large one.
/// It uses tokio's variable, since older releases reject the setting `worker-threads`.
pub(crate) fn vary(command: &mut Command, host: usize) {
    if host.is_multiple_of(2) {
        command.env("TOKIO_WORKER_THREADS", "8");
    }
}
