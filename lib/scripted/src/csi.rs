//! A CSI driver for ReadWriteOnce volumes on storage that all nodes reach. Like a plain shared disk, it does not fence:
//! it carries out illegal calls too, and [`check`] finds them in the journal.
//!
//! - `storage`: the volumes; `journal`: what happened to them; `checker`: the rules.
//! - `driver`: the plugin on one node; `service`: its calls; `mounts`: their effects; `script`: their faults.
//! - `attacher`: stands for the controller plugin with external-attacher; [`objects`]: the API objects.

mod attacher;
mod checker;
mod driver;
mod journal;
mod mounts;
pub mod objects;
mod script;
mod service;
mod storage;

pub use attacher::Attacher;
pub use checker::{Findings, Violation, check};
pub use driver::Driver;
pub use journal::{Call, Entry, Event};
pub use script::{Action, Moment, Trap};
pub use storage::{SUB_PATH, Storage};
pub use tonic::Code;

/// The driver's name.
pub const DRIVER: &str = "scripted.trireme.io";
