//! Machines of a cluster: each has a directory and an address of its own, and is told nothing but what the
//! commands print.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use hosts::{Bridge, Host};

use super::sandbox::system;
use super::{Kubectl, Talk, must, succeeded, trireme, until};

/// A machine: its name and what is its own.
pub(crate) struct Machine {
    pub(crate) name: &'static str,
    pub(crate) address: &'static str,
    pub(crate) dir: PathBuf,
    pub(crate) flags: Vec<String>,
    /// Its network, if it has one of its own.
    pub(crate) host: Option<Host>,
}

impl Machine {
    /// A machine whose directory is below this one. It shares the test's network, so that it has an address
    /// instead of ports.
    pub(crate) fn new(all: &Path, name: &'static str, address: &'static str) -> Machine {
        system("ip", &["address", "add", address, "dev", "lo"]);
        Machine::with(all, name, address, None)
    }

    /// The same in a network of its own, with a cable to a bridge.
    pub(crate) fn apart(
        all: &Path,
        name: &'static str,
        address: &'static str,
        bridge: &Bridge,
    ) -> Machine {
        let host = Host::new().unwrap();
        let network = format!("{address}/24").parse().unwrap();
        bridge.connect(name, &host, network).unwrap();
        Machine::with(all, name, address, Some(host))
    }

    fn with(all: &Path, name: &'static str, address: &'static str, host: Option<Host>) -> Machine {
        let dir = all.join(name);
        let data = dir.join("data");
        let flags = [
            ["--name", name],
            ["--address", address],
            ["--dir", dir.to_str().unwrap()],
            ["--data-dir", data.to_str().unwrap()],
        ];
        let flags = flags.concat().iter().map(ToString::to_string).collect();
        Machine {
            name,
            address,
            dir,
            flags,
            host,
        }
    }

    /// Brings a command into its network.
    fn inside(&self, command: Command) -> Command {
        let Some(host) = &self.host else {
            return command;
        };
        let mut inside = host.command(command.get_program());
        inside.args(command.get_args());
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => inside.env(name, value),
                None => inside.env_remove(name),
            };
        }
        inside
    }

    /// Runs a program there that must succeed.
    #[track_caller]
    pub(crate) fn run(&self, words: &[&str]) {
        let mut command = Command::new(words[0]);
        command.args(&words[1..]);
        let output = self.inside(command).output().unwrap();
        succeeded(&format!("{words:?}"), &output);
    }

    pub(crate) fn file(&self, name: &str) -> String {
        self.dir.join(name).to_str().unwrap().to_string()
    }

    /// Runs a subcommand whose other arguments are these; yields what it printed.
    #[track_caller]
    pub(crate) fn must(&self, arguments: &[String]) -> String {
        let command = trireme(&[arguments, &self.flags].concat());
        let output = self.inside(command).output().unwrap();
        succeeded(&format!("trireme {arguments:?}"), &output)
    }

    /// Runs what a command told its reader to run.
    pub(crate) fn start(&self, told: &str) -> Talk {
        let line = told.lines().filter_map(|line| line.split_once("trireme "));
        let mut all = line.filter(|(_, rest)| rest.contains("--config"));
        let arguments: Vec<&str> = all.next().unwrap().1.split_whitespace().collect();
        let mut command = trireme(&arguments);
        command.stderr(File::create(self.dir.join("log")).unwrap());
        Talk::start(self.inside(command))
    }

    /// Adds a line to the settings of a master.
    pub(crate) fn set(&self, line: &str) {
        let config = self.dir.join("server.yaml");
        let text = fs::read_to_string(&config).unwrap();
        // A joining master may have received it.
        let text = text.replace(&format!("\n{line}\n"), "\n");
        fs::write(config, format!("{text}{line}\n")).unwrap();
    }

    /// Runs a master, which leaves other addresses to others and signs for a minute.
    pub(crate) fn start_master(&self, told: &str) -> Talk {
        let config = self.dir.join("server.yaml");
        let text = fs::read_to_string(&config).unwrap();
        fs::write(config, text.replace("0.0.0.0", self.address)).unwrap();
        self.set(&format!("listen-api-url: https://{}:6443", self.address));
        self.set("cluster-signing-duration: 1m");
        self.start(told)
    }

    pub(crate) fn kubectl(&self) -> Kubectl {
        Kubectl::of(self.dir.join("admin.kubeconfig"))
    }

    #[track_caller]
    pub(crate) fn is_served(&self) -> Kubectl {
        let kubectl = self.kubectl();
        until("the master serves", || {
            kubectl.succeeds(&["get", "--raw", "/readyz"])
        });
        kubectl
    }

    /// The words of the command that `token create` prints here.
    #[track_caller]
    pub(crate) fn invite(&self, further: &[&str]) -> Vec<String> {
        let kubeconfig = self.file("admin.kubeconfig");
        let create = ["token", "create", "--kubeconfig", &kubeconfig];
        let printed = must(&[&create, further].concat());
        let is_master = further.contains(&"--master");
        assert_eq!(printed.contains(" --address ADDRESS"), is_master);
        harness::join_arguments(&printed).unwrap()
    }

    /// The same for a master, whose own address the reader fills in.
    #[track_caller]
    pub(crate) fn invite_master(&self) -> Vec<String> {
        self.invite(&["--master", "--dir", self.dir.to_str().unwrap()])
    }
}
