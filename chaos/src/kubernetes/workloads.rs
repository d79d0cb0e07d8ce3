//! The table of workloads.

// The API server.
pub(super) mod admission;
pub(super) mod append;
pub(super) mod config_maps;
pub(super) mod durability;
pub(super) mod informer;
pub(super) mod reads;
pub(super) mod restore;
pub(super) mod revocation;
pub(super) mod skew;
pub(super) mod watches;

// The controllers, the scheduler and the nodes.
mod bindings;
mod containers;
mod fences;
mod jobs;
pub(super) mod journals;
mod leadership;
mod namespaces;
pub(super) mod objects;
mod owners;
mod quota;
mod replicas;
mod rollouts;
mod scheduling;
mod volumes;

use super::workload::Workload;

/// All workloads.
pub fn all() -> Vec<Box<dyn Workload>> {
    vec![
        Box::new(watches::Watches::default()),
        Box::new(reads::Reads),
        Box::new(restore::Restore::default()),
        Box::new(admission::Admission::default()),
        Box::new(append::Append::default()),
        Box::new(skew::Skew::default()),
        Box::new(revocation::Revocations::default()),
        Box::new(durability::Durability),
        Box::new(fences::Fences),
        Box::new(leadership::Leadership),
        Box::new(replicas::Replicas),
        Box::new(jobs::Jobs),
        Box::new(rollouts::Rollouts),
        Box::new(bindings::Bindings),
        Box::new(scheduling::Scheduling::default()),
        Box::new(quota::Quota),
        Box::new(owners::Owners),
        Box::new(namespaces::Namespaces),
        Box::new(containers::Containers::default()),
        Box::new(volumes::Volumes::default()),
    ]
}

/// The workload of this name.
pub fn named(name: &str) -> Option<Box<dyn Workload>> {
    all().into_iter().find(|workload| workload.name() == name)
}
