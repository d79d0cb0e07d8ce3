//! A cluster with real nodes, and the pods and requests that tests share.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::support::sandbox::{sandboxed, system};
use crate::support::{Kubectl, Talk, must, signal, trireme};

pub(super) const DEMO: &str = "trireme.local/demo:1";
pub(super) const HELLO: &str = include_str!("../../../deploy/examples/hello.yaml");
pub(super) const NODE_PORT: u16 = 30080;
pub(super) const READY: &str = r#"{.status.conditions[?(@.type=="Ready")].status}"#;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const LOG_TAIL_LINES: usize = 60;

/// Runs the test with this name below `needs_containerd` in its own namespaces, with a directory on
/// tmpfs: image imports are slow on a busy disk.
pub(super) fn isolated(test: &str, run: impl FnOnce(&Path)) {
    sandboxed(&format!("needs_containerd::{test}"), || {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_str().unwrap();
        system("mount", &["-t", "tmpfs", "tmpfs", path]);
        let _unmount = Unmount(path);
        run(dir.path());
    });
}

struct Unmount<'a>(&'a str);

impl Drop for Unmount<'_> {
    fn drop(&mut self) {
        system("umount", &["--lazy", self.0]);
    }
}

/// A running `trireme dev`. Dropping it stops it gracefully, so that its cgroups are removed.
pub(super) struct Cluster {
    pub(super) dir: PathBuf,
    pub(super) kubectl: Kubectl,
    supervisor: Option<Talk>,
}

impl Cluster {
    /// Starts `trireme dev` with space-separated options and waits until it is ready.
    pub(super) fn start(dir: &Path, options: &str) -> Cluster {
        let mut command = trireme(&["dev", "--data", dir.to_str().unwrap()]);
        command.args(options.split_whitespace());
        let cluster = Cluster {
            dir: dir.into(),
            kubectl: Kubectl::of(dir.join("kubeconfig")),
            supervisor: Some(Talk::start(command)),
        };
        let supervisor = cluster.supervisor.as_ref().unwrap();
        while supervisor.line() != "ready" {}
        cluster
    }

    /// Runs `trireme dev start` or `stop`.
    pub(super) fn control(&self, request: &str, name: &str) {
        must(&["dev", request, name, "--data", self.dir.to_str().unwrap()]);
    }

    /// The process ID in a file such as `node-1/pid`.
    pub(super) fn pid(&self, file: &str) -> Option<u32> {
        harness::read_pid(&self.dir.join(file))
    }

    /// Sends SIGKILL to the process in a pid file, and returns its ID.
    pub(super) fn kill(&self, file: &str) -> u32 {
        let pid = self.pid(file).unwrap();
        signal(pid, Signal::SIGKILL);
        pid
    }

    /// Signals the supervisor and returns whether it exited successfully.
    pub(super) fn end(mut self, with: Signal) -> bool {
        self.supervisor.take().unwrap().end(with).success()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if thread::panicking() {
            for log in ["node-1/log", "node-2/log"] {
                let text = fs::read_to_string(self.dir.join(log)).unwrap_or_default();
                let lines: Vec<_> = text.lines().collect();
                let tail = &lines[lines.len().saturating_sub(LOG_TAIL_LINES)..];
                eprintln!("{log}:\n{}", tail.join("\n"));
            }
        }
        if let Some(supervisor) = self.supervisor.take() {
            supervisor.end(Signal::SIGTERM);
        }
    }
}

/// A pod whose container `main` runs a shell script in the demo image.
pub(super) fn pod(name: &str, script: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": name },
        "spec": {
            "terminationGracePeriodSeconds": 1,
            "containers": [{ "name": "main", "image": DEMO, "command": ["sh", "-c", script] }],
        },
    })
}

/// A script that runs until its container is stopped.
pub(super) const IDLE: &str = "trap exit TERM; sleep 3600 & wait";

/// Creates a pod and waits until it is ready.
#[track_caller]
pub(super) fn run_pod(kubectl: &Kubectl, pod: &Value) {
    kubectl.apply(&pod.to_string());
    let name = pod["metadata"]["name"].as_str().unwrap();
    kubectl.shows(&["pod", name], READY, "True");
}

pub(super) fn node_address(kubectl: &Kubectl, node: &str) -> String {
    let path = r#"{.status.addresses[?(@.type=="InternalIP")].address}"#;
    kubectl.path(&["node", node], path)
}

pub(super) fn socket(ip: &str, port: u16) -> SocketAddr {
    SocketAddr::new(ip.parse().unwrap(), port)
}

/// Requests the demo image's page over a new connection, and returns the name of the pod that served it.
pub(super) fn greeting(address: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, REQUEST_TIMEOUT)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    match response.split_once("Hello from ") {
        Some((_, pod)) => Ok(pod.trim().into()),
        None => Err(io::Error::other(format!("unexpected page {response:?}"))),
    }
}
