//! What quotas count: how much objects use, and which objects a quota is about.
//!
//! The API server counts what is new in the transaction that writes it; a controller counts
//! everything again when something is gone. Both count by this.
//!
//! - [`usage`]: what objects use; [`scopes`]: which objects a quota counts
//! - [`extended`]: the extended resources that ResourceClaims use
//! - [`amounts`]: sums and bounds of resources; [`peak`]: a pod's total; [`qos`]: a pod's class; [`walk`]: ways through a pod

pub mod amounts;
pub mod extended;
pub mod qos;
mod scopes;
mod total;
pub mod usage;
pub mod walk;

pub use amounts::Amounts;
pub use extended::ExtendedUsage;
pub use total::{Amount, peak};
pub use usage::Kind;
