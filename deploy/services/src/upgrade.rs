//! Connects the `upgrader` crate to the store and the network.
//!
//! - `board`: the record and the reports in the store, with their `summary`; `admission`: a rollout without a valid signature is cancelled.
//! - `member`: a member advances the record, and takes its orders from it.
//! - `protocol`, `handler`, `node`: a node polls a master for its orders; `download`: how machines get the package.

mod admission;
mod board;
mod download;
mod handler;
mod member;
mod node;
mod protocol;
mod summary;

pub use self::board::{Board, Record};
pub use self::member::{follow_as_master, follow_as_store};
pub use self::node::follow_as_node;
