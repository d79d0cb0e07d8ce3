//! The planner of restores that replace the whole store. No IO.
//!
//! A backup rewinds objects, but not machines, disks or finished work. The [`Planner`] sees the backup's objects once, in
//! the order of their keys, and compares them with the [`Present`] if that is readable. It keeps the progress that it can
//! observe, and labels each object from which something irreversible could follow; see [`client::restore`].
//!
//! - `kind`: the objects that matter; `present`: their state before the restore.
//! - `planner`: the decisions; `writers`: those about pods that have moved; `template`: whether a pod is a Job's;
//!   `report`: their description.

mod kind;
mod planner;
mod present;
mod report;
mod template;
#[cfg(test)]
mod tests;
mod writers;

pub use kind::Kind;
pub use planner::{Change, Planner};
pub use present::Present;
