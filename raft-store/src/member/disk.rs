//! A member's files: their names, room for them, and the repair of damage.
//!
//! - `files`: the names in a data directory; [`format`]: a member's files as backups see them.
//! - [`space`]: room on the disk and within the quota; `pause`: a full disk; `headroom`: a full store.
//! - `scrub`: finds damage; `repair` and, at the start, `storage` mend it, with a `sound_copy`.

pub(super) mod files;
pub mod format;
pub(super) mod headroom;
pub(super) mod pause;
pub(super) mod repair;
pub(super) mod scrub;
pub(super) mod sound_copy;
pub mod space;
pub(super) mod storage;
