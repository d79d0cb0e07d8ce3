//! Scheduled backups and the continuous archive, in a directory or an S3 bucket.
//!
//! - Storage: `target` (objects), `s3` (a bucket's client), `http` (its transport), `object` (single backup files),
//!   `probe` (the test of a new target).
//! - Directories: `disk` checks `mounts` (whether files will last), `space` and `eviction` (how much must stay free).
//! - Formats: `timeline` (names and backup records), `segment` (revision history), `cipher` (encryption),
//!   `keys` (the master's keys), `previous` (replaced secrets), `tag` (authentication of JSON).
//! - On a master: `service` runs a `succession` of timelines. Each has a `context`, and runs `journal` (timestamps of
//!   revisions), `archiver` (segments), `scheduler` and `snapshot` (backups and their test restores) under `policy`
//!   (the schedule); `report` is their status. `handover` covers the change to a new secret.
//!   `local_copy` is a second succession, in the default directory.
//! - Histories: `continuity` chooses a master's timeline by the store's `hashes`; its `claims` say which others that
//!   one supersedes, and `supersession` finds the latest by them.
//! - Deletion: `retention` decides, by the ages of `clock`; `prune` applies it.
//! - For commands: `listing` (what a target holds), `replay` and `overlay` (a backup plus segments),
//!   `history` (the changes of chosen keys).
//! - `epochs`: the log of a cluster's takeovers, recoveries and restores.
//!
//! The backup file itself is defined by [`deploy::backup`]. docs/design/backups.md gives the reasons.

mod archiver;
mod cipher;
mod claims;
mod clock;
mod context;
mod continuity;
mod disk;
mod epochs;
mod error;
mod eviction;
mod handover;
mod hashes;
mod history;
mod http;
mod journal;
mod keys;
mod listing;
mod local_copy;
mod mounts;
mod object;
mod overlay;
mod policy;
mod previous;
mod probe;
mod prune;
mod replay;
mod report;
mod retention;
mod s3;
mod scheduler;
mod segment;
mod service;
mod snapshot;
mod space;
mod succession;
mod supersession;
mod tag;
mod target;
#[cfg(test)]
mod tests;
mod timeline;

pub use disk::{check_durable, check_new_target};
pub use epochs::EpochLogs;
pub use error::ArchiveError;
pub use history::{Change, history, reaches};
pub use keys::combine as combine_keys;
pub use listing::{Listing, Position, Window, list, list_with};
pub use object::Object;
pub use probe::probe;
pub use replay::{Point, Replayed, Request, replay, scratch};
pub use report::Report;
pub use retention::Retention;
pub use s3::S3Options;
pub use service::{Service, master_dir};
pub use snapshot::{is_sealed, sealed_with, unseal};
pub use target::Target;
pub use timeline::Record;

type Result<T, E = ArchiveError> = std::result::Result<T, E>;
