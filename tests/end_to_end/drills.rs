//! Drills: an operator's procedures, with the commands that `docs/` prints, on hosts in namespaces.
//!
//! - [`site`]: the network of a drill; [`host`]: a machine in it; [`load`]: writes and their history.
//! - The other modules are drills, by topic.
//!
//! They need root and kubectl (`deploy/skips.sh`).

mod host;
mod load;
mod site;

mod archive;
mod in_place;
mod install;
mod keys;
mod needs_kubeadm;
mod packages;
mod regions;
mod reset;
mod restore;
mod trial;
mod undo;
mod upgrade;
mod vip;

use host::Host;
use load::Load;
use site::{Site, drill};
