//! A cluster's backups. The backup file itself is defined in `deploy`; flags, prompts and printing are in `program`.
//!
//! - [`access`]: the rule by which every restore keeps revoked access revoked.
//! - [`archive`]: scheduled backups, the continuous archive and point-in-time restore.
//! - `fate`: the rules by which every restore judges finished work and volumes.
//! - [`rewind`]: the planner of restores that replace the whole store.
//! - [`undo`]: single objects of a backup, and the restore of one namespace into a running cluster.
#![allow(
    clippy::disallowed_methods,
    reason = "operates a real machine: no part of it ever runs inside a simulation"
)]

pub mod access;
pub mod archive;
mod fate;
pub mod rewind;
pub mod undo;
