//! Container logs, which the runtime writes in the CRI format.
//!
//! - `decoder`: records to output, without IO
//! - `reader`: one log file and its successors; `follow`: a reader as a stream
//! - `watcher`: the inotify instance that wakes all followers
//! - `rotation`: size limits; `files`: links for log collectors, and removal

mod decoder;
mod files;
mod follow;
mod reader;
mod rotation;
mod watcher;

pub(crate) use decoder::{Options, Stream};
pub(crate) use files::{create_directories, link, remove_container, remove_pod, remove_pod_logs};
pub(crate) use follow::{Follow, stream};
pub(crate) use reader::{Reader, tail};
pub(crate) use rotation::start_rotation;
pub(crate) use watcher::Watcher;
