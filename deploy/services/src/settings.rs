//! Changes of the shared settings in a running master. The state machine is `deploy::master::change::rollout`.
//!
//! - `board`: the record, the values and the masters' reports in the store; `drift`: how the reports differ.
//! - `agent`: a master takes part in changes; `observer`: it follows its own files.

mod agent;
mod board;
mod drift;
mod observer;

pub use agent::{Process, Start, follow};
pub use board::{Board, Report};
