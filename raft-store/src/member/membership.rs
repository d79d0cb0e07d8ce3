//! Cluster membership: founding, joining, changes and releases.
//!
//! - [`identity`]: who a member is; `joining` and `founding` a cluster; `record`: a cluster is founded once.
//! - [`changes`]: one at a time; `moves`: new peer URLs; `spares`: the swap of a voter and a learner.
//! - `belonging`: whether it is still a member; `advice`: how it joins again.
//! - `release`: versions and the format level; `old_peers`: the refusal to run beside a release older than 0.3.0.

pub(super) mod advice;
pub(super) mod belonging;
pub mod changes;
pub(super) mod founding;
pub mod identity;
pub(super) mod joining;
pub(super) mod moves;
pub(super) mod old_peers;
pub(super) mod record;
pub(super) mod release;
pub(super) mod spares;
