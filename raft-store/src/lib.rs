//! The replicated store: an etcd v3 store on Raft. Bytes and revisions; no Kubernetes.
//!
//! In reading order:
//!
//! - [`store`]: the `Store` trait that every user programs against, with [`error`] and the
//!   protocol types in [`pb`], and the format level in [`release`]: most of them come from `raft_store_protocol`.
//! - [`wal`]: the Raft log on disk; [`engine`]: the ordered key-value engine under the applied
//!   state; [`mvcc`]: the applied state itself.
//! - [`watch`]: how events reach watchers; `auth`: users, roles and tokens.
//! - [`consensus`]: openraft behind our own types and disk format.
//! - [`member`]: one member of a cluster, composed of all of these; the in-process `Store`.
//! - [`rpc`]: listening, TLS and gRPC statuses.
//! - [`server`]: the etcd v3 services over gRPC and HTTP; [`remote`]: a `Store` over any etcd v3
//!   endpoint; [`staleness`]: the age of a local copy.
//! - [`metrics`]: what is counted; [`position`]: places in the log; `mutants`: bugs that tests plant; `fuzz`: targets.
//! - [`backup`]: backup, restore, import from etcd, recovery from quorum loss; `lineage`: which cluster
//!   replaced which.
//! - `traces`: the trace context of sampled writes; `duties`: what the long-lived tasks keep true.
//! - `replay`: the log applied without Raft; `damaged_copies`: the files that repairs keep.
//!
//! Large functions that other crates call return a boxed future. The body of an `async fn` is compiled in each calling
//! crate, at that crate's optimization level, and so is all that it awaits or spawns.

mod auth;
pub mod backup;
pub mod consensus;
mod damaged_copies;
mod duties;
pub mod engine;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
mod lineage;
pub mod member;
pub mod metrics;
#[cfg(feature = "mutants")]
pub mod mutants;
pub mod mvcc;
pub mod pb;
pub mod position;
pub mod remote;
mod replay;
pub mod rpc;
pub mod server;
pub mod staleness;
mod traces;
pub mod wal;
pub mod watch;

// The helpers in tests/ serve unit tests too.
#[cfg(test)]
extern crate self as raft_store;

pub use error::{Error, Result};
pub use position::LogPosition;
pub use raft_store_epoch as epoch;
use raft_store_protocol::{blocking, codec};
pub use raft_store_protocol::{error, release, store};
pub use store::{Store, WatchItem, WatchStream};
