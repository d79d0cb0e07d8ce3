//! Key rotation in a running master. The state machine is `deploy::keys::ring`.
//!
//! - `board`: rings and reports in the store.
//! - `agent`: a master follows the ring; `exchange`: it fetches and hands out keys.
//! - `leader`: the store's leader advances the ring, after [`rewrite`] for Secrets or `publish` for authorities.
//! - `tokens`: those that a retirement revokes or replaces.
//! - [`lockout`]: who still needs the previous authorities.

mod agent;
mod board;
mod exchange;
mod leader;
pub mod lockout;
mod publish;
pub mod rewrite;
mod tokens;

pub use agent::{Live, Master, TokenKeys, pending_encryption};
pub(crate) use board::PREFIX;
pub use board::{Board, last_rotation};
pub use publish::is_published;

/// The time in Unix seconds.
pub fn now(seams: &seams::Seams) -> i64 {
    client::clock::now(&*seams.clock).as_second()
}
