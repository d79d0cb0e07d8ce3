//! The transport of gRPC over Unix sockets, for the node agent and the scripted plugins that test it.
//!
//! `client` connects and `server` serves, with `authority` as its adapter for Go clients.

mod authority;
mod client;
mod server;

pub use client::connect;
pub use server::{listen, serve};
