//! The network of a drill: one bridge, in namespaces that end with the test.

use std::cell::Cell;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};

use hosts::Bridge;

use super::Host;
use crate::support::binary;
use crate::support::sandbox::{bridge, sandboxed};

/// How much of each host's log a failed drill prints.
pub(super) const LOG_LINES: usize = 40;

/// Hosts on 10.0.0.0/24, where the test itself is 10.0.0.254. No route leads out of it.
pub(crate) struct Site {
    pub(super) bridge: Bridge,
    root: PathBuf,
    shared: PathBuf,
    hosts: Cell<u8>,
}

/// Runs the body of the current test in its own network, PID and mount namespaces.
pub(crate) fn drill(run: impl FnOnce(&Site)) {
    let test = std::thread::current().name().unwrap().to_string();
    sandboxed(&test, || {
        let root = tempfile::tempdir().unwrap();
        let site = Site::new(root.path());
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| run(&site))) {
            site.print_logs();
            resume_unwind(panic);
        }
    });
}

impl Site {
    fn new(root: &Path) -> Site {
        let bridge = bridge("site", &["10.0.0.254/24"]);
        let shared = root.join("shared");
        fs::create_dir(&shared).unwrap();
        Site {
            bridge,
            root: root.to_path_buf(),
            shared,
            hosts: Cell::new(0),
        }
    }

    /// A directory that the test and all hosts see under the same path.
    pub(crate) fn dir(&self) -> &Path {
        &self.shared
    }

    /// A new host with the next address and the binary under test.
    pub(crate) fn host(&self, name: &str) -> Host {
        self.host_with(name, Path::new(binary()))
    }

    /// The same with another binary.
    pub(crate) fn host_with(&self, name: &str, binary: &Path) -> Host {
        self.hosts.set(self.hosts.get() + 1);
        let dir = self.root.join("hosts").join(name);
        let host = Host::new(&self.bridge, &dir, &self.shared, name, self.hosts.get());
        host.install(binary);
        host
    }

    /// Masters `m1` to `mN`, all ready and voting. `flags` are added to `trireme init`.
    pub(crate) fn cluster(&self, masters: u8, flags: &str) -> Vec<Host> {
        self.cluster_with(Path::new(binary()), masters, flags)
    }

    /// The same with another binary.
    pub(crate) fn cluster_with(&self, binary: &Path, masters: u8, flags: &str) -> Vec<Host> {
        let mut hosts: Vec<Host> = Vec::new();
        for number in 1..=masters {
            let host = self.host_with(&format!("m{number}"), binary);
            match hosts.first() {
                None => drop(host.sh(&format!("trireme init --address {} {flags}", host.address))),
                Some(first) => host.join_master(first, ""),
            }
            host.start();
            host.wait_ready();
            hosts.push(host);
            hosts[0].wait_voters(hosts.len());
        }
        hosts
    }

    fn print_logs(&self) {
        for host in fs::read_dir(self.root.join("hosts")).into_iter().flatten() {
            let host = host.unwrap();
            let log = fs::read_to_string(host.path().join("log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            eprintln!("---- the log of {}\n{tail}", host.file_name().display());
        }
    }
}
