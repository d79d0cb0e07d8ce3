//! Runs a drill on the test bed of `deploy/hosts/bed.sh`, which CONTRIBUTING.md describes.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::process::{Command, Stdio};

use hosts::Bridge;

use super::Host;
use super::site::LOG_LINES;
use crate::support::sandbox::system;
use crate::support::{binary, text};

pub(super) const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/hosts/bed.sh");

/// A site whose hosts boot systemd. The test itself is 10.0.0.254.
pub(crate) struct Bed {
    bridge: Bridge,
}

/// Runs the body of the current test inside a new bed with the package of the binary under test.
pub(crate) fn bed(run: impl FnOnce(&Bed)) {
    if !hosts::bed::is_inside() {
        let test = std::thread::current().name().unwrap().to_string();
        let mut command = in_new_bed(&unique_name());
        command.arg(std::env::current_exe().unwrap());
        command.args([&test, "--exact", "--include-ignored", "--nocapture"]);
        let status = command.status().unwrap();
        assert!(status.success(), "{test} in its bed: {status}");
        return;
    }
    let bridge = hosts::bed::bridge().unwrap();
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| run(&Bed { bridge }))) {
        for name in hosts::bed::names().unwrap() {
            let tail = journal(&name, &LOG_LINES.to_string());
            eprintln!("---- the log of {name}\n{tail}");
        }
        resume_unwind(panic);
    }
}

impl Bed {
    /// Boots a host whose disk has a size such as `512M`.
    #[track_caller]
    pub(crate) fn host_with_disk(&self, name: &str, size: &str) -> Host {
        system("env", &[&format!("BED_DISK={size}"), SCRIPT, "add", name]);
        Host::of_bed(&self.bridge, name)
    }

    /// Boots hosts with the next addresses. A name that ends in `:nat` puts its host behind NAT.
    #[track_caller]
    pub(crate) fn hosts<const N: usize>(&self, names: [&str; N]) -> [Host; N] {
        system(SCRIPT, &[&["add"], &names[..]].concat());
        let names = names.map(|name| name.trim_end_matches(":nat"));
        names.map(|name| Host::of_bed(&self.bridge, name))
    }
}

/// A name for the bed of the calling test.
pub(crate) fn unique_name() -> String {
    format!("test-{}", nix::unistd::gettid())
}

/// A command that runs its further arguments in a new bed, which ends with the calling thread at the latest.
pub(crate) fn in_new_bed(name: &str) -> Command {
    let trireme = Path::new(binary());
    let mut command = hosts::bed::with(Path::new(SCRIPT), name, trireme);
    command.stdin(Stdio::null());
    command
}

/// The last lines that Trireme's units logged on a host: a number of them, or `all`.
pub(super) fn journal(host: &str, lines: &str) -> String {
    let mut command = hosts::bed::journal(Path::new(SCRIPT), host);
    command.args(["--lines", lines]);
    text(&command.output().unwrap().stdout)
}
