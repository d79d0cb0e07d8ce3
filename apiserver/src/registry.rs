//! The generic path of every kind: create, update, patch, delete; and what kinds add to it.
//!
//! - [`row`]: a resource, as it is served and stored; [`custom`]: one that is made at run time
//! - `context`: the state that calls share; [`long`]: which calls run off the runtime's threads
//! - [`call`]: a request to it; [`own`]: one of the server's own
//! - [`object`] and `metadata`: documents between request and store
//! - [`write`](mod@write) with [`live`] and [`change`], and [`delete`]: the verbs that write, with [`policies`]

pub mod call;
pub mod change;
mod context;
pub mod custom;
pub mod delete;
mod live;
pub mod long;
mod metadata;
pub mod object;
pub mod own;
mod policies;
pub mod row;
pub mod write;

pub use call::Call;
pub use context::Context;
pub use own::{Own, myself};
pub use row::{Registry, Row};
