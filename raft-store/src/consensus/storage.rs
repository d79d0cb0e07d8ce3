//! The log, the applied state and snapshots, as openraft sees them.
//!
//! - [`log_store`]: the Raft log on the write-ahead log; [`state_machine`]: the applied state, in [`databases`].
//! - [`snapshot`]: checkpoints as directories, and their resumable transfer.
//! - `recovery`: when a member has caught up after a start; `rollback`: disks that were rolled back.

pub mod databases;
pub mod log_store;
pub(crate) mod recovery;
pub(super) mod rollback;
pub mod snapshot;
pub mod state_machine;
