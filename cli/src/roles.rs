//! The long-running processes. Each composes components from other crates.
//!
//! - [`store`]: a store member; [`apiserver`](mod@apiserver): an API server. Both follow the [`format_level`].
//! - [`control_plane`]: controllers and scheduler; [`node`](mod@node): a real node or hollow nodes. [`process`] is
//!   their connection to the API when they run alone.
//! - [`server`]: a master, which is all but the node, with its [`store_metrics`] and the authority for a `takeover`.
//! - [`multicall`]: the store and the API server under the names `etcd` and `kube-apiserver`.
//! - [`own_node`]: the role label and credentials of the node on a master.
//! - `restart`: the restart after a restore in place; [`trial`]: the isolation of a trial copy.
//! - `inspections`, `master_inspections`: the checks whose findings a server reports beside those of its duties.
//! - [`validate`]: whether a master would start with some settings; `reconfigure`: its restart with them.

pub(crate) mod apiserver;
pub(crate) mod control_plane;
pub(crate) mod format_level;
mod inspections;
mod master_inspections;
pub(crate) mod multicall;
pub(crate) mod node;
pub(crate) mod own_node;
pub(crate) mod process;
mod reconfigure;
mod restart;
pub(crate) mod server;
pub(crate) mod store;
pub(crate) mod store_metrics;
mod takeover;
pub(crate) mod trial;
pub(crate) mod validate;
