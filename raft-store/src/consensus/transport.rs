//! Connections between members.
//!
//! - [`peers`]: their channels; `connections`: kept open; `round_trips`: their latency; `traffic`: their bytes.
//! - `appends`: the connections that carry entries; `frames`: their codecs; `compression`: between regions; `arrival`:
//!   progress on a slow link.
//! - `calls`: a follower's connection to the leader; `upgrade`: how such connections start.
//! - `closed_ports`: peers that refuse connections; `redial`: the pause after that; `reach`: what the log says of them.

pub(crate) mod appends;
pub(super) mod arrival;
pub(crate) mod calls;
pub(super) mod closed_ports;
pub(super) mod compression;
pub(super) mod connections;
pub(super) mod frames;
pub mod peers;
pub(super) mod reach;
pub(super) mod redial;
pub(super) mod round_trips;
pub(super) mod traffic;
pub(crate) mod upgrade;
