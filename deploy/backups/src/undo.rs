//! Undoing one mistake: the objects of a backup, and the restore of one `namespace`.
//!
//! - Reading a backup: `snapshot` holds its objects, `kinds` names them, and `history` finds what happened to them later.
//! - Without IO: `summary` reduces an object, `plan` and `volumes` decide, `manifest` builds the requests' bodies, and
//!   `report` describes a plan.
//! - The running cluster: `live` sends requests, `observe` collects the planner's input, `revocations` marks
//!   what stays revoked, `apply` executes a plan.
//!
//! docs/design/undo.md gives the reasons.

mod apply;
mod history;
mod kinds;
mod live;
mod manifest;
mod namespace;
mod observe;
mod plan;
mod report;
mod revocations;
mod snapshot;
mod summary;
#[cfg(test)]
mod tests;
mod volumes;

use client::dynamic::{condition, is_finished, is_terminating, items, text};
use client::path::escape;

pub use history::advice;
pub use kinds::{DEFINITION, Id, Kind, Kinds};
pub use live::Live;
pub use namespace::{Plan, check_cluster, namespace_filter, volumes_warning};
pub use observe::Scope;
pub use snapshot::{Backup, Keys, Snapshot};

/// Receives the progress and the warnings of long operations.
pub trait Reporter {
    /// Begins a step. The result takes the numbers of finished and of all items, and dropping it ends the step.
    fn start(&self, step: &str) -> Box<dyn Fn(u64, u64)>;

    /// Takes a line about something that does not stop the operation.
    fn warn(&self, line: &str);
}
