//! The background tasks of a master, beside its store member, API server and controllers.
//!
//! - [`keys`]: key rotation; [`certificates`]: renewal of the master's own certificates.
//! - [`kubelet_client`]: confining the certificate with which an upgraded master calls kubelets.
//! - [`join`]: admitting machines that have a token or a join secret. It shares `objects` with the rotation.
//! - [`failover`]: hints for the leader elections, and the majority's clock.
//! - [`store_duties`]: whether the store has room, and reaches its voters; [`inspect`]: findings in the shared records.
//! - [`pod_security`]: labelling namespaces for `trireme upgrade finalize` and restores.
//! - [`restore`]: what waits after a restore, and its confirmation. One `coordinator` does its work, and the rotation's.
//! - [`spares`]: replacing a dead voter with a spare master; [`voters`]: their number, as metrics.
//! - [`settings`]: changes of the shared settings. It shares `records` and the loop in `pacer` with the other rollouts.
//! - [`upgrade`]: the rollout of a package; also the tasks of witnesses and nodes for it.
//! - [`vip`]: the API's virtual IP address, under a lease in one [`store_key`].
//! - `own_client`: how they call their own API server.
//!
//! Settings and the machine's files are in `deploy`. The roles of the binary start these tasks.
#![allow(
    clippy::disallowed_methods,
    reason = "operates a real machine: only `failover` and `spares` run inside a simulation"
)]

pub mod certificates;
mod coordinator;
pub mod failover;
pub mod inspect;
pub mod join;
pub mod keys;
pub mod kubelet_client;
mod objects;
mod own_client;
mod pacer;
pub mod pod_security;
mod records;
pub mod restore;
pub mod settings;
pub mod spares;
pub mod store_duties;
pub mod store_key;
pub mod upgrade;
pub mod vip;
pub mod voters;

pub use own_client::own_client;

pub use records::Reports;
