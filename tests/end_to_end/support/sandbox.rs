//! Tests in a network of their own, which ends with them. Their names say `needs_netns`.

use std::process::{Command, Stdio};

use hosts::{Bridge, Host};

use super::succeeded;

/// Set where the network is the test's own.
const MARK: &str = "END_TO_END_SANDBOX";

/// Runs a test of this program, whose whole name this is, in a network of its own.
pub(crate) fn sandboxed(test: &str, run: impl FnOnce()) {
    if std::env::var_os(MARK).is_some() {
        system("ip", &["link", "set", "lo", "up"]);
        return run();
    }
    let mut command = Command::new("unshare");
    command.args([
        "--net",
        "--pid",
        "--fork",
        "--kill-child",
        "--mount-proc",
        "--",
    ]);
    command.arg(std::env::current_exe().unwrap());
    command.args([test, "--exact", "--include-ignored", "--nocapture"]);
    let status = command
        .env(MARK, "1")
        .stdin(Stdio::null())
        .status()
        .unwrap();
    assert!(status.success(), "{test} in a network of its own: {status}");
}

/// Creates a bridge on which the test has these addresses.
pub(crate) fn bridge(name: &str, addresses: &[&str]) -> Bridge {
    let bridge = Bridge::create(&Host::current().unwrap(), name).unwrap();
    for address in addresses {
        bridge.add_address(address.parse().unwrap()).unwrap();
    }
    bridge
}

/// Runs a program that must succeed; yields what it printed.
#[track_caller]
pub(crate) fn system(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().unwrap();
    succeeded(&format!("{program} {arguments:?}"), &output)
}
