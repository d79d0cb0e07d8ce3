//! Leader election and leader liveness.
//!
//! - `leading`: who leads; `contact`: since when it was not heard; `followers`: how a leader knows that it still is one.
//! - `election_timeout`: fixed, or derived from the round trips; `pace`: the timers; `tie_break`: avoids split votes.
//! - `resignation`: a forced leadership transfer; `condition`: what a peer can still do.

pub(crate) mod condition;
pub(super) mod contact;
pub(super) mod election_timeout;
pub(super) mod followers;
pub(crate) mod leading;
pub(crate) mod pace;
pub(super) mod resignation;
pub(super) mod tie_break;
