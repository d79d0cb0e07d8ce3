//! Scheduled backups and the continuous archive, in a directory or an S3 bucket.
//!
//! - Storage: `target` (objects), `http` (the S3 transport), `space` (free disk space).
//! - Formats: `timeline` (names and backup records), `segment` (revision history), `cipher` (encryption),
//!   `keys` (the master's keys).
//! - On a master: `service` runs `journal` (timestamps of revisions), `archiver` (segments), `scheduler` and
//!   `snapshot` (backups and their test restores) under `policy` (schedule and retention); `report` is their status.
//! - For commands: `listing` (what a target holds), `replay` and `overlay` (a backup plus segments).
//!
//! The backup file itself is defined by [`deploy::backup`]. docs/design/backups.md gives the reasons.

mod archiver;
mod cipher;
mod error;
mod http;
mod journal;
mod keys;
mod listing;
mod overlay;
mod policy;
mod replay;
mod report;
mod scheduler;
mod segment;
mod service;
mod snapshot;
mod space;
mod target;
#[cfg(test)]
mod tests;
mod timeline;

pub use error::ArchiveError;
pub use listing::{Listing, Position, Window, list};
pub use replay::{Point, Replayed, replay};
pub use report::Report;
pub use service::Service;
pub use snapshot::{is_sealed, unseal};
pub use target::{S3Options, Target};
pub use timeline::Record;

type Result<T, E = ArchiveError> = std::result::Result<T, E>;
