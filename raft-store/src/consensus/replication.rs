//! Replication between members: entries, heartbeats, proposals and read indexes.
//!
//! - [`network`]: what a member sends; [`peer_server`]: what it answers; `heartbeats`: how a leader is heard.
//! - `outgoing`: what waits for other things to go with it; `awaited`: what a follower's clients wait for.
//! - `probing`: a follower's position; `acknowledged`: what it holds.
//! - `forward`: proposals; `read_index`: linearizable reads; `failover`: calls to a silent leader.

pub(super) mod acknowledged;
pub(super) mod awaited;
pub(super) mod failover;
pub(super) mod forward;
pub(super) mod heartbeats;
pub mod network;
pub(super) mod outgoing;
pub mod peer_server;
pub(super) mod probing;
pub(super) mod read_index;
