//! The protocol of the reverse tunnel. A node upgrades a request to an API server, and the roles swap: the API server
//! is an HTTP/2 client, and each TCP connection is a `CONNECT` stream. A relay between two masters works alike.
//!
//! Authentication and routing are left to `apiserver` and `node`. `docs/design/tunnel.md` has the design.
//!
//! - [`upgrade`]: the HTTP/1.1 request that opens a tunnel; `wire`: limits, requests and responses inside it
//! - `client`: the end that dials, with `stream`, one of its connections
//! - `server`: the end that connects to targets, with `splice`, which copies the bytes
//! - `keepalive`: pings; `close`: the end of a connection; `redial`: the delay before the next one
//! - `links`: the masters that a node keeps tunnels to; `slack`: longer timings in a large cluster
//! - `tests`: both ends together

mod client;
mod close;
mod keepalive;
mod links;
mod redial;
mod server;
mod slack;
mod splice;
mod stream;
#[cfg(test)]
mod tests;
pub mod upgrade;
mod wire;

pub use client::{Tunnel, run};
pub use keepalive::{PING_INTERVAL, SHORT_PING_INTERVAL};
pub use links::{Links, OpenLink};
pub use server::{Handler, serve};
pub use slack::Slack;
pub use wire::{Class, DialError, TunnelError};

/// `true` on a Node whose agent opens tunnels. Masters wait for the tunnels of such nodes only.
pub const NODE_ANNOTATION: &str = "trireme.io/tunnel";

/// Exempts a log or session from the limits that a node sets per pod and namespace. Masters replace any that a client
/// has sent. Whoever else can send it has `nodes/proxy`, and so controls the node.
pub const EXEMPT_HEADER: &str = "x-trireme-exempt-stream";
