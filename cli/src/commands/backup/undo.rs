//! Undoing one mistake: `trireme backup get` ([`get`]) and `trireme backup restore --namespace` ([`namespace`]).
//!
//! - Reading a backup: [`source`] opens it, [`snapshot`] holds its objects, [`kinds`] names them, and [`history`] finds
//!   what happened to them later.
//! - Without IO: [`summary`] reduces an object, [`plan`] and [`volumes`] decide, [`manifest`] builds the requests'
//!   bodies, and [`report`] describes a plan.
//! - The running cluster: [`live`] sends requests, [`observe`] collects the planner's input, [`apply`] executes a plan.
//!
//! docs/design/undo.md gives the reasons.

mod apply;
mod get;
mod history;
mod kinds;
mod live;
mod manifest;
mod namespace;
mod observe;
mod plan;
mod report;
mod snapshot;
mod source;
mod summary;
#[cfg(test)]
mod tests;
mod volumes;

use client::dynamic::{items, text};
use client::path::escape;

pub(super) use get::run as get;
pub(super) use namespace::run as restore;
