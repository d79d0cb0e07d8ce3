//! Diagnoses of a cluster. It only reads the API; flags, connections and printing are in `program`.
//!
//! - [`explain`]: why an object is stuck, or a connection denied.
//! - [`status`]: the verdict on a whole cluster.
//! - `enforcement`: the state of NetworkPolicy, for both.

mod enforcement;
pub mod explain;
pub mod status;
