//! The store's interface, without an implementation. The crate `raft_store` exports all of it.
//!
//! - [`store`]: the `Store` trait that every user programs against, with [`error`] and the protocol types in [`pb`].
//! - [`release`]: the cluster's format level and the members' versions.
//! - [`blocking`]: disk calls in code that cannot await; [`codec`]: encodes large messages that way.

pub mod blocking;
pub mod codec;
pub mod error;
pub mod pb;
pub mod release;
pub mod store;

pub use error::{Error, Result};
