//! Consensus: openraft behind our own types, disk format and wire protocol.
//!
//! Nothing outside this module names an openraft type, so that an upgrade of openraft touches
//! neither the disks nor the rest of the store.
//!
//! - [`types`]: the type configuration and the conversions to log records and messages.
//! - [`log_store`]: the Raft log on the write-ahead log; [`state_machine`]: the applied state.
//! - [`network`]: what a member sends to its peers; [`peer_server`]: what it answers;
//!   `appends`: the connections that carry entries; `frames`: their codecs; `compression`: between regions;
//!   `outgoing`: what waits for other things to go with it; `traffic`: how much of it all;
//!   `reach`: what the log says of peers that do not answer.
//! - `calls`: a follower's connection to the leader; `upgrade`: how such connections start; `awaited`: what its clients
//!   wait for.
//! - `connections`: kept open to every peer; `round_trips`: their latency; `tie_break`: avoids split votes;
//!   `probing`: a follower's position; `acknowledged`: what it holds; `failover`: calls to a silent leader.
//! - `election_timeout`: fixed, or derived from the round trips; `closed_ports`: peers that refuse connections;
//!   `redial`: the pause after a failed attempt.
//! - [`snapshot`]: checkpoints as directories, and their resumable transfer.
//! - [`raft`]: the handle that the member uses: propose, read barrier; `control`: what else it is told;
//!   `standing`: what it says of itself; `leading`: who leads; `recovery`: when it has caught up after a start;
//!   `pace`: when it is woken though nobody calls it; `heartbeats`: how a leader is heard;
//!   `contact`: since when it was not; `changes`: of its vote, leader or membership;
//!   `followers`: how it knows that it still is one.
//! - `resignation`: a forced leadership transfer; `arrival`: progress on a slow link; `rollback`: disks that were
//!   rolled back.
//! - `takeover`: half of the voters become all of them; `history`: keeps two such halves apart.

mod acknowledged;
pub(crate) mod appends;
mod arrival;
mod awaited;
pub(crate) mod calls;
mod changes;
mod closed_ports;
mod compression;
pub(crate) mod condition;
mod connections;
mod contact;
pub(crate) mod control;
pub mod databases;
mod election_timeout;
mod failover;
mod followers;
mod forward;
mod frames;
mod heartbeats;
pub(crate) mod history;
pub(crate) mod leading;
pub mod log_store;
pub mod network;
mod outgoing;
pub(crate) mod pace;
pub mod peer_server;
pub mod peers;
mod probing;
pub mod raft;
mod reach;
mod read_index;
pub(crate) mod recovery;
mod redial;
mod resignation;
mod rollback;
mod round_trips;
pub mod runtime;
pub mod snapshot;
pub(crate) mod standing;
pub mod state_machine;
pub(crate) mod takeover;
mod tie_break;
mod trace;
mod traffic;
pub mod types;
pub(crate) mod upgrade;
