//! The plumbing of gRPC that members, services and clients share.
//!
//! - [`listen`] accepts connections, [`tls`] and `revocable` protect them, `authority` lets old clients in.
//! - `driven` runs a connection with its calls; [`status`] turns errors into gRPC statuses and back.

pub(crate) mod authority;
pub(crate) mod driven;
pub mod listen;
pub(crate) mod revocable;
pub mod status;
pub mod tls;
