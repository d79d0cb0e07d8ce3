//! The connection to the masters, which the tunnels and the NetworkPolicy stream share.

use client::remote::Remote;
use tokio::sync::watch;

/// The masters, for connections to a particular one.
#[derive(Clone)]
pub struct Masters {
    /// Has the node's credentials.
    pub remote: Remote,
    /// The current addresses, each `https://HOST:PORT`.
    pub urls: watch::Receiver<Vec<String>>,
}
