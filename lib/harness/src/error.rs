//! Why a process did not start or end.

use std::io;

/// Why a process did not start or end.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The supervisor could not be run.
    #[error("cannot start trireme dev")]
    Start(#[from] io::Error),
    /// The supervisor exited or timed out, with this standard error.
    #[error("the cluster did not become ready: {0}")]
    NotReady(String),
    /// The master with this number has no process.
    #[error("master-{0} is down")]
    Down(u16),
    /// The process with this ID was still running at the deadline.
    #[error("process {0} does not end")]
    StillRunning(u32),
}
