//! Checkers of the Kubernetes invariants. Each is a pure function of the evidence.

pub mod oracle;

// The controllers, the scheduler and the nodes.
pub mod bindings;
pub mod containers;
pub mod fences;
mod folding;
pub mod identities;
pub mod jobs;
pub mod leadership;
pub mod namespaces;
pub mod owners;
pub mod quota;
pub mod replicas;
pub mod scheduling;
