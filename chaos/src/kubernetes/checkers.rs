//! Checkers of the Kubernetes invariants. Each is a pure function of the evidence.

// The API server.
pub mod admission;
pub mod durability;
pub mod oracle;
pub mod reads;
pub mod restore;
pub mod revocation;
pub mod skew;
pub mod updates;
mod versions;
pub mod watches;

// The controllers, the scheduler and the nodes.
pub mod bindings;
pub mod containers;
pub mod fences;
pub(super) mod folding;
pub mod identities;
pub mod jobs;
pub mod leadership;
pub mod namespaces;
pub mod owners;
pub mod quota;
pub mod replicas;
pub mod rollouts;
pub mod scheduling;
pub mod volumes;
