//! The rules of the static CPU policy: Guaranteed containers that request whole CPUs get CPUs of
//! their own, and all other containers share the rest. `devices::cpus` applies them.

mod placement;
mod policy;
#[cfg(test)]
pub(crate) mod tests;
mod topology;

pub use policy::CpuSettingsError;
pub(crate) use policy::{
    AlignmentError, PodCpus, Policy, allows_resize, exclusive_count, peak_count,
};
pub(crate) use topology::online_cpus;
