//! Drills: an operator's procedures, with the commands that `docs/` prints, on hosts in namespaces.
//!
//! - [`site`]: the network of a drill; [`host`]: a machine in it; [`load`]: writes and their history.
//! - [`mod@bed`]: a site whose hosts boot systemd and have the package installed; [`site_link`]: delay between them.
//! - The other modules are drills, by topic.
//!
//! They need root and kubectl (`deploy/skips.sh`).

pub(crate) mod bed;
mod host;
mod load;
mod site;
mod site_link;

mod archive;
mod auto_takeover;
mod config;
mod confinement;
mod confirmation;
mod duties;
mod epochs;
mod in_place;
mod install;
mod keys;
mod machine_provider;
mod needs_kubeadm;
mod needs_systemd;
mod node_setup;
mod packages;
mod regions;
mod reset;
mod restore;
mod revocations;
mod spares;
mod store_faults;
mod trial;
mod unattended;
mod undo;
mod upgrade;
mod vip;

use bed::bed;
use host::Host;
use load::Load;
use site::{Site, drill};
