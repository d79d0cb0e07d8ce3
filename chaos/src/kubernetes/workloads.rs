//! The table of workloads.

use super::workload::Workload;

/// All workloads.
pub fn all() -> Vec<Box<dyn Workload>> {
    vec![]
}

/// The workload of this name.
pub fn named(name: &str) -> Option<Box<dyn Workload>> {
    all().into_iter().find(|workload| workload.name() == name)
}
