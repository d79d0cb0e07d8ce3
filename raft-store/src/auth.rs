//! etcd's users, roles and tokens, without IO.
//!
//! - [`state`]: the replicated state; [`change`]: its transitions, which apply runs.
//! - [`check`]: the permissions that a request needs; [`ranges`]: the keys that a role covers.
//! - [`token`]: signed tokens and their idle timeout; [`error`]: etcd's errors.
//!
//! `server` identifies callers and hashes passwords, and `member::access` decides when a check needs a read barrier.

mod change;
mod check;
mod ranges;
mod state;
#[cfg(test)]
mod tests;
pub(crate) mod token;

pub(crate) use crate::error::AuthError;
pub(crate) use check::{LeaseKeys, Need};
pub(crate) use ranges::Access;
pub(crate) use state::AuthState;

pub(crate) use crate::pb::trireme_auth_v1::change::Kind as ChangeKind;
pub(crate) use crate::pb::trireme_auth_v1::{Caller, Change, Record, User};

/// The name of the role that allows everything, and of the user that always has it.
pub(crate) const ROOT: &str = "root";
