//! Where members are, and which of them should lead.
//!
//! - `placement`: regions and zones; `witness`: a voter that avoids leading; `bridge`: one that must lead.
//! - `leader_preference`: which voter should lead; `leader_placement`: the hand-over to it.

pub(super) mod bridge;
pub(super) mod leader_placement;
pub(super) mod leader_preference;
pub(super) mod placement;
pub(super) mod witness;
