//! The table of workloads.

// The controllers, the scheduler and the nodes.
mod bindings;
mod containers;
mod fences;
mod jobs;
mod journals;
mod leadership;
mod namespaces;
mod objects;
mod owners;
mod quota;
mod replicas;
mod scheduling;

use super::workload::Workload;

/// All workloads.
pub fn all() -> Vec<Box<dyn Workload>> {
    vec![
        Box::new(fences::Fences),
        Box::new(leadership::Leadership),
        Box::new(replicas::Replicas),
        Box::new(jobs::Jobs),
        Box::new(bindings::Bindings),
        Box::new(scheduling::Scheduling::default()),
        Box::new(quota::Quota),
        Box::new(owners::Owners),
        Box::new(namespaces::Namespaces),
        Box::new(containers::Containers::default()),
    ]
}

/// The workload of this name.
pub fn named(name: &str) -> Option<Box<dyn Workload>> {
    all().into_iter().find(|workload| workload.name() == name)
}
