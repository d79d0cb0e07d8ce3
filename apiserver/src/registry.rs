//! The generic path of every kind: create, update, patch, delete; and what kinds add to it.
//!
//! - [`row`]: a resource, as it is served and stored; [`custom`]: one that a CRD defines; `routes`: all of them
//! - `context`: the state that calls share; [`long`]: which calls run off the runtime's threads
//! - [`call`]: a request to it; [`own`]: one of the server's own
//! - [`object`] and `metadata`: documents between request and store
//! - `create`, [`write`](mod@write) with `live`, `optimistic_create` and [`change`], and [`delete`]: the verbs that write
//! - `admit` and `retry`: admission and optimistic attempts
//! - `hooks`: what a row adds to writes, such as `policies`, `event_ttl` and `local_path_takeover`

mod admit;
pub mod call;
pub mod change;
mod context;
mod create;
pub mod custom;
pub mod delete;
mod event_ttl;
mod hooks;
mod live;
mod local_path_takeover;
pub mod long;
mod metadata;
pub mod object;
mod optimistic_create;
pub mod own;
mod policies;
mod retry;
mod routes;
pub mod row;
mod size;
pub mod write;

pub use call::Call;
pub use context::Context;
pub(crate) use event_ttl::EventTtl;
pub use hooks::{Converter, WriteHook};
pub(crate) use local_path_takeover::LocalPathTakeover;
pub use own::{Own, myself};
pub(crate) use policies::PolicyEpoch;
pub use retry::is_restart;
pub(crate) use routes::may_grow;
pub use routes::{BuiltIn, Registry};
pub use row::{Resource, Row};
