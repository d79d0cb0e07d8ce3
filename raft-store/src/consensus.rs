//! Consensus: openraft behind our own types, disk format and wire protocol.
//!
//! Nothing outside this module names an openraft type, so that an upgrade of openraft touches
//! neither the disks nor the rest of the store.
//!
//! - [`types`]: the type configuration and the conversions to log records and messages.
//! - [`raft`]: the handle that the member uses: propose, read barrier; `control`: what else it is told;
//!   `standing`: what it says of itself; `changes`: of its vote, leader or membership.
//! - `takeover`: half of the voters become all of them; `history`: keeps two such halves apart.
//! - By subject: [`storage`], [`replication`], `election` and [`transport`].

mod changes;
pub(crate) mod control;
pub(crate) mod election;
pub(crate) mod history;
pub mod raft;
pub mod replication;
pub mod runtime;
pub(crate) mod standing;
pub mod storage;
pub(crate) mod takeover;
mod trace;
pub mod transport;
pub mod types;
