//! Machines with their services, disks and links. The caller gives each service its command, and with it a role.
//!
//! - `network`, `links`: the [`Network`]; `disks`, `disk_delay`, [`ballast`]: what the machines' data lies on.
//! - `faults`: the table of [`Effect`]s.

pub mod ballast;
mod disk_delay;
mod disks;
mod faults;
mod links;
mod network;

pub use disk_delay::DiskDelay;
pub use disks::Disks;
pub use faults::{Effect, Fault};
pub use network::{BRIDGE, GATEWAY, Link, Network, both_ways, links};

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use crate::Service;

/// Machines are known by their index, from 0.
pub struct Cluster {
    /// Dropped before their network.
    pub machines: Vec<Arc<Machine>>,
    /// The kind of the machines' disks.
    pub disks: Disks,
    /// Their addresses and links.
    pub network: Network,
}

/// One machine.
pub struct Machine {
    /// Its process.
    pub service: Service,
    /// The mount point of its disk.
    pub disk: PathBuf,
    /// The speed of that disk, if faults change it.
    pub disk_delay: Option<DiskDelay>,
    /// `None` on loopback.
    pub namespaces: Option<hosts::Host>,
}

impl Machine {
    /// A command in its namespaces.
    pub fn command(&self, program: &Path) -> Command {
        let host = self.namespaces.as_ref();
        host.map_or_else(|| Command::new(program), |host| host.command(program))
    }

    /// A command for its service, which the delays of its disk affect.
    pub fn service_command(&self, program: &Path) -> Command {
        match &self.disk_delay {
            Some(disk) => disk.command(program, |path| self.command(path)),
            None => self.command(program),
        }
    }

    /// Makes a `trireme` command end with this process, also after SIGKILL. Namespaces do that by themselves.
    pub fn bind_lifetime(&self, command: &mut Command) {
        if self.namespaces.is_none() {
            command.env(hosts::process::PARENT, std::process::id().to_string());
        }
    }
}

fn system(program: &str, arguments: &[&str]) -> io::Result<String> {
    hosts::programs::run(program, arguments, "")
}
