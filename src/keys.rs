//! Key rotation in a running master, and the commands that start it. The state machine is `deploy::keys::ring`.
//!
//! - `board`: rings and reports in the store.
//! - [`agent`]: a master follows the ring; `exchange`: it fetches and hands out keys.
//! - `leader`: the store's leader advances the ring, after `rewrite` for Secrets or `publish` for authorities.
//! - [`secrets`], [`authorities`]: the commands, over `session`; `lockout`: who still needs the previous authorities.

pub(crate) mod agent;
pub(crate) mod authorities;
mod board;
mod exchange;
mod leader;
mod lockout;
pub(crate) mod publish;
mod rewrite;
pub(crate) mod secrets;
mod session;

/// The time in Unix seconds.
fn now(seams: &seams::Seams) -> i64 {
    client::clock::now(&*seams.clock).as_second()
}
