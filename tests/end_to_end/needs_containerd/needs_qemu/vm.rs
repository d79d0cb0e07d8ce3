//! A virtual machine with Debian's kernel, systemd and cgroup v2, under software emulation.

use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use seams::wait::blocking::within;

use crate::support::Talk;
use crate::support::sandbox::system;

/// The addresses of the test and the guest, as `init.sh` has them.
pub(super) const HOST: &str = "192.0.2.1";
const GUEST: &str = "192.0.2.2";
const SHELL_PORT: u16 = 2222;

/// The deadline of anything that the guest does. Emulation is slow, more so on a busy machine.
pub(super) const TIMEOUT: Duration = Duration::from_secs(300);

const BOOT: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/end_to_end/needs_containerd/needs_qemu/boot.sh"
);

/// A running guest. Dropping it kills it.
pub(super) struct Vm {
    dir: PathBuf,
    _qemu: Talk,
}

impl Vm {
    /// Boots a guest that sees `dir` at `/mnt`, and waits for its shell.
    pub(super) fn boot(dir: &Path) -> Vm {
        system("ip", &["tuntap", "add", "tap0", "mode", "tap"]);
        system("ip", &["link", "set", "tap0", "up"]);
        system("ip", &["route", "add", GUEST, "dev", "tap0"]);
        let mut boot = Command::new(BOOT);
        boot.arg(dir);
        let vm = Vm {
            dir: dir.into(),
            _qemu: Talk::start(boot),
        };
        vm.prints("systemctl is-active dbus", "active");
        vm
    }

    /// Runs a shell script as root and returns its trimmed stdout and stderr.
    fn try_run(&self, script: &str) -> io::Result<String> {
        let mut shell = TcpStream::connect((GUEST, SHELL_PORT))?;
        shell.set_read_timeout(Some(TIMEOUT))?;
        let request = format!("(set -e\n{script}\n) </dev/null 2>&1; echo \"exit $?\"; exit\n");
        shell.write_all(request.as_bytes())?;
        let mut output = String::new();
        shell.read_to_string(&mut output)?;
        match output.strip_suffix("exit 0\n") {
            Some(output) => Ok(output.trim().into()),
            None => Err(io::Error::other(output)),
        }
    }

    /// Runs a script that must succeed and returns its output.
    #[track_caller]
    pub(super) fn run(&self, script: &str) -> String {
        match self.try_run(script) {
            Ok(output) => output,
            Err(error) => panic!("`{script}` failed: {error}"),
        }
    }

    /// Waits until a script succeeds with exactly this output.
    #[track_caller]
    pub(super) fn prints(&self, script: &str, expected: &str) {
        within(TIMEOUT, || match self.try_run(script) {
            Ok(output) if output == expected => Ok(()),
            output => Err(format!("`{script}` gives {expected:?}, not {output:?}")),
        });
    }
}

impl Drop for Vm {
    fn drop(&mut self) {
        if thread::panicking() {
            let console = fs::read_to_string(self.dir.join("console.log"));
            let journal = self.try_run("journalctl --unit trireme-node --lines 60 --output cat");
            for (name, log) in [("console", console), ("journal", journal)] {
                eprintln!("{name}:\n{}", log.unwrap_or_else(|error| error.to_string()));
            }
        }
    }
}
