//! The node's network against a real API server.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "these tests drive a real kernel, and fail by panicking"
)]

mod announcer;
mod cluster;
mod needs_netns;
mod protection;
mod support;
#[path = "../../../src/test_node.rs"]
mod test_node;
mod watches;
