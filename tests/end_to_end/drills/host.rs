//! A machine of a drill, with its own network, host name and files.
//!
//! `/etc`, `/usr` and `/var` are overlays, so a host can install and write anything without touching the real machine.
//! On a site the test runs the host's service; on a bed systemd does, and the drill uses `systemctl`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Mutex;

use harness::Process;
use hosts::{Bridge, Mounts};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::bed;
use crate::support::sandbox::system;
use crate::support::{Kubectl, Talk, eventually, succeeded, text, until};

/// The directories that a host keeps on disk.
const STATE: [&str; 3] = ["etc/trireme", "var/lib/trireme", "home"];

/// A machine. Dropping it kills its service.
pub(crate) struct Host {
    pub(crate) name: String,
    pub(crate) address: String,
    dir: PathBuf,
    bridge: Bridge,
    /// The bridge's end of its cable.
    port: String,
    service: Mutex<Option<Process>>,
    namespaces: hosts::Host,
    has_systemd: bool,
}

impl Host {
    pub(super) fn new(bridge: &Bridge, dir: &Path, shared: &Path, name: &str, number: u8) -> Host {
        for part in STATE.iter().chain(&["bin"]) {
            fs::create_dir_all(dir.join(part)).unwrap();
        }
        let mut mounts = Mounts::default();
        mounts.overlay("/etc").overlay("/usr").overlay("/var");
        mounts.bind(dir.join("etc/trireme"), "/etc/trireme");
        mounts.bind(dir.join("var/lib/trireme"), "/var/lib/trireme");
        // As a mount, it counts as a lasting backup target.
        mounts.keep(shared);
        let namespaces = hosts::Host::new().unwrap().boot(name, &mounts).unwrap();
        let (port, address) = (format!("host{number}"), format!("10.0.0.{number}"));
        let network = format!("{address}/24").parse().unwrap();
        bridge.connect(&port, &namespaces, network).unwrap();
        Host {
            name: name.into(),
            address,
            dir: dir.to_path_buf(),
            bridge: bridge.clone(),
            port,
            service: Mutex::new(None),
            namespaces,
            has_systemd: false,
        }
    }

    /// A running host of the bed.
    pub(super) fn of_bed(bridge: &Bridge, name: &str) -> Host {
        Host {
            name: name.into(),
            port: hosts::bed::port(name).unwrap(),
            address: hosts::bed::address(name).unwrap(),
            dir: Path::new(hosts::bed::HOSTS).join(name),
            bridge: bridge.clone(),
            service: Mutex::new(None),
            namespaces: hosts::bed::namespaces(name).unwrap(),
            has_systemd: true,
        }
    }

    /// Its namespaces, until it loses power.
    pub(crate) fn namespaces(&self) -> &hosts::Host {
        &self.namespaces
    }

    /// Cuts the power of a bed's host.
    #[track_caller]
    pub(crate) fn power_off(&self) {
        system(bed::SCRIPT, &["off", &self.name]);
    }

    /// Boots it again. It does not wait for Trireme's units.
    #[track_caller]
    pub(crate) fn power_on(&mut self) {
        system(bed::SCRIPT, &["on", &self.name]);
        *self = Host::of_bed(&self.bridge, &self.name);
    }

    /// A shell command as root in the home directory, with `trireme` on the path and no variable that names a cluster.
    pub(crate) fn command(&self, line: &str) -> Command {
        if self.has_systemd {
            let mut command = Command::new(bed::SCRIPT);
            command.args(["run", &self.name, "bash", "-euo", "pipefail", "-c", line]);
            command.stdin(Stdio::null());
            return command;
        }
        let mut command = self.namespaces.command("bash");
        command.args(["-euo", "pipefail", "-c"]);
        command.arg(format!("cd\n{line}")).stdin(Stdio::null());
        let (bin, path) = (self.dir.join("bin"), std::env::var("PATH").unwrap());
        command.env_clear().env("HOME", self.dir.join("home"));
        command.env("PATH", format!("{}:{path}:/usr/sbin:/sbin", bin.display()));
        command
    }

    fn output(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    /// Runs a command that must succeed. Returns its standard output.
    #[track_caller]
    pub(crate) fn sh(&self, line: &str) -> String {
        succeeded(&format!("{}: {line}", self.name), &self.output(line))
    }

    /// Runs a command that must fail. Returns its standard error.
    #[track_caller]
    pub(crate) fn fails(&self, line: &str) -> String {
        let output = self.output(line);
        let printed = text(&output.stdout);
        assert!(!output.status.success(), "{line} succeeds: {printed}");
        text(&output.stderr)
    }

    pub(crate) fn succeeds(&self, line: &str) -> bool {
        self.output(line).status.success()
    }

    /// Runs a command in the background. Begin it with `exec` to signal the program instead of the shell.
    pub(crate) fn spawn(&self, line: &str) -> Talk {
        Talk::start(self.command(line))
    }

    /// The path under which the test sees a file of the host. A relative one is in its home directory.
    pub(crate) fn path(&self, path: &str) -> PathBuf {
        match path.strip_prefix('/') {
            Some(_) if self.has_systemd => self.namespaces.path(path),
            None if self.has_systemd => self.namespaces.path("/root").join(path),
            Some(path) if STATE.iter().any(|dir| path.starts_with(dir)) => self.dir.join(path),
            Some(_) => self.namespaces.path(path),
            None => self.dir.join("home").join(path),
        }
    }

    /// kubectl, run by the test, with this master's admin kubeconfig.
    pub(crate) fn kubectl(&self) -> Kubectl {
        let cache = format!("--cache-dir={}", self.dir.join("cache").display());
        Kubectl::of(self.path("/etc/trireme/admin.kubeconfig")).with(&[&cache])
    }

    /// Makes this binary the host's `trireme`. A running process keeps the old one.
    pub(crate) fn install(&self, binary: &Path) {
        let link = self.dir.join("bin/trireme");
        system(
            "ln",
            &["-sfr", binary.to_str().unwrap(), link.to_str().unwrap()],
        );
    }

    /// Joins as a master with a new token from `via`. `flags` are added to `trireme join`.
    #[track_caller]
    pub(crate) fn join_master(&self, via: &Host, flags: &str) {
        let join = via.sh("trireme token create --master");
        let join = join.trim().replace("ADDRESS", &self.address);
        self.sh(&format!("{join} {flags}"));
    }

    /// Joins as a hollow node with a new token from `via`.
    #[track_caller]
    pub(crate) fn join_node(&self, via: &Host) {
        self.sh(&format!(
            "{} --hollow",
            via.sh("trireme token create").trim()
        ));
    }

    /// Runs the `ExecStart` of the unit that `init` or `join` wrote, with its `EnvironmentFile`. It does not wait.
    #[track_caller]
    pub(crate) fn start(&self) {
        assert!(!self.has_systemd, "use systemctl on {}", self.name);
        assert!(!self.is_running(), "{} is running already", self.name);
        let unit =
            |role| fs::read_to_string(self.path(&format!("/etc/trireme/trireme-{role}.service")));
        let unit = ["server", "store", "node"]
            .into_iter()
            .find_map(|role| unit(role).ok())
            .unwrap();
        let field = |name: &str| unit.lines().find_map(|line| line.strip_prefix(name));
        // The unit has the resolved path of the binary, which `install` does not change.
        let (_, arguments) = field("ExecStart=").unwrap().split_once(' ').unwrap();
        let variables = field("EnvironmentFile=-").unwrap_or("/dev/null");
        let mut command = self.command(&format!(
            "cd /; set -a; [ ! -f {variables} ] || . {variables}; exec trireme {arguments}"
        ));
        let service = Process::spawn_logged(&mut command, &self.dir.join("log"));
        *self.service.lock().unwrap() = Some(service.unwrap());
    }

    /// Waits until this master's own API server is ready.
    #[track_caller]
    pub(crate) fn wait_ready(&self) {
        let server = format!("--server=https://{}:6443", self.address);
        let kubectl = self.kubectl().with(&[&server, "--request-timeout=5s"]);
        until(&format!("{} is ready", self.name), || {
            assert!(
                self.has_systemd || self.is_running(),
                "{} is not running",
                self.name
            );
            // kubectl is expensive to start.
            std::net::TcpStream::connect((self.address.as_str(), 6443)).is_ok()
                && kubectl.succeeds(&["get", "--raw", "/readyz"])
        });
    }

    /// Waits until this master's store has exactly so many members, all of them voters.
    #[track_caller]
    pub(crate) fn wait_voters(&self, count: usize) {
        // Older releases do not find the credentials by themselves.
        let list = "cd /etc/trireme/pki; trireme member list -o json --cacert ca.crt --cert admin.crt --key admin.key";
        until(&format!("there are {count} voters"), || {
            let list: Value = serde_json::from_slice(&self.output(list).stdout).unwrap_or_default();
            list["members"].as_array().is_some_and(|members| {
                members.len() == count && members.iter().all(|one| one["isLearner"] == false)
            })
        });
    }

    pub(crate) fn is_running(&self) -> bool {
        let service = self.service.lock().unwrap();
        service
            .as_ref()
            .is_some_and(|child| child.status().is_none())
    }

    /// Sends a signal to the running service.
    #[track_caller]
    pub(crate) fn signal(&self, with: Signal) {
        assert!(self.is_running(), "{} is not running", self.name);
        self.service.lock().unwrap().as_ref().unwrap().signal(with);
    }

    /// Stops the service as systemd does.
    #[track_caller]
    pub(crate) fn stop(&self) {
        self.signal(Signal::SIGTERM);
        assert_eq!(self.wait_exit(), Some(0), "{} stops gracefully", self.name);
    }

    /// Waits until the service has ended. Returns its exit code, unless a signal killed it.
    #[track_caller]
    pub(crate) fn wait_exit(&self) -> Option<i32> {
        let ended = || self.service.lock().unwrap().as_ref()?.status();
        eventually(&format!("{} exits", self.name), ended).code()
    }

    /// Kills the service with SIGKILL, if it is running.
    pub(crate) fn kill(&self) {
        *seams::lock(&self.service) = None;
    }

    /// Stops a master, starts it and waits until it is ready.
    #[track_caller]
    pub(crate) fn restart(&self) {
        self.stop();
        self.start();
        self.wait_ready();
    }

    /// The output of all runs of the service.
    pub(crate) fn log(&self) -> String {
        if self.has_systemd {
            return bed::journal(&self.name, "all");
        }
        fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }

    /// Kills the service and deletes the host's settings, keys, data and home directory.
    pub(crate) fn wipe(&self) {
        self.kill();
        self.sh("find /etc/trireme /var/lib/trireme ~ -mindepth 1 -delete");
    }

    /// Drops all packets to and from the host. Its own link stays up.
    pub(crate) fn cut_off(&self) {
        self.bridge.cut(&self.port).unwrap();
    }

    /// Undoes [`Host::cut_off`].
    pub(crate) fn reconnect(&self) {
        self.bridge.restore(&self.port).unwrap();
    }

    /// Replaces the host's address with another one in 10.0.0.0/24.
    pub(crate) fn set_address(&mut self, address: &str) {
        let (host, network) = (&self.namespaces, format!("{address}/24"));
        host.ip(&["address", "flush", "dev", "eth0"]).unwrap();
        host.add_address("eth0", network.parse().unwrap()).unwrap();
        self.address = address.into();
    }
}
