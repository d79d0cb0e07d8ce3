//! What the load generators share.
//!
//! - [`masters`]: masters under `trireme dev`: started, measured, killed, started again.
//! - [`etcd`]: members of etcd, to compare with.
//! - [`http`]: requests and watches; [`events`]: the fields of watch events.
//! - [`gaps`]: how long something stood still; [`latency`]: percentiles.
//! - [`only`]: which measurements are wanted.
//! - [`webhook`]: an admission webhook.
#![allow(
    clippy::disallowed_methods,
    reason = "it drives real processes in real time; nothing here is ever simulated"
)]

pub mod etcd;
pub mod events;
pub mod gaps;
pub mod http;
pub mod latency;
pub mod masters;
pub mod only;
pub mod webhook;
