//! Partitions and distance between the processes of a local cluster.
//!
//! The supervisor sends each process its [`Routes`] over a socket that is the process's standard input, and the
//! process applies them to the connections that it opens. That needs no root and no proxy: a connection without delay
//! is a plain loopback connection behind one atomic flag. Clients outside the cluster reach every process directly.
//!
//! - `switch`: the supervisor's side; `endpoint`: a process's side.
//! - `gate`: stalls a connection during a partition.
//! - `packet_delay`: delays IP packets, which needs root; `stream_delay`: the fallback, which delays bytes.
//! - `impairment`: jitter and loss.

mod endpoint;
mod gate;
mod impairment;
pub mod packet_delay;
mod stream_delay;
mod switch;

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

pub use endpoint::{restart_variable, seams};
pub use impairment::{Impairment, Loss};
pub(super) use switch::Switch;

/// Set if standard input is the supervisor's socket. Without the prefix of settings, which other releases reject.
const VARIABLE: &str = "_TRIREME_DEV_NETWORK";

/// The network as one process sees it. It travels as a line of JSON; the process confirms it with a line that holds
/// the version.
#[derive(Debug, Serialize, Deserialize)]
struct Routes {
    version: u64,
    /// The network namespace in which packets are delayed, if there is one.
    namespace: Option<PathBuf>,
    /// By the `host:port` at which the cluster listens. Only `is_cut` ever changes.
    to: BTreeMap<String, Route>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Route {
    round_trip_millis: u16,
    is_cut: bool,
}
