//! The containerd of one node: its configuration, its restarts, and image imports.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::Signal;
use rustix::thread::{CapabilitySet, capabilities};
use seams::{Backoff, RealRng};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::images::PAUSE;
use crate::local::namespaces::Namespaces;
use crate::local::process::Process;
use crate::local::{LocalError, log};
use crate::{files, preflight};

/// The CRI socket, in the node's mount namespace.
pub(in crate::local) const SOCKET: &str = "/run/containerd/containerd.sock";

const START_TIMEOUT: Duration = Duration::from_secs(60);
const START_POLL: Duration = Duration::from_millis(20);
/// Enough for gigabytes on a slow disk.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(1800);
const RESTART_BACKOFF: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(30));

/// The containerd of one node.
#[derive(Clone)]
pub(super) struct Containerd {
    pub(super) node_dir: PathBuf,
    pub(super) namespaces: Namespaces,
    /// The proxy variables.
    pub(super) environment: Vec<(&'static str, String)>,
}

impl Containerd {
    fn file(&self, extension: &str) -> PathBuf {
        self.node_dir.join("containerd").with_extension(extension)
    }

    /// Writes the configuration, starts containerd and waits for its socket.
    pub(super) async fn start(&self, registries: &Path) -> Result<Process, LocalError> {
        let path = self.file("toml");
        let plugins = preflight::cni_plugin_dir().unwrap_or_default();
        let own = capabilities(None).map(|sets| sets.effective);
        let may_lower_oom_score = own.is_ok_and(|set| set.contains(CapabilitySet::SYS_RESOURCE));
        let text = config(&plugins, registries, !may_lower_oom_score);
        files::replace(&path, text.as_bytes(), files::PUBLIC)
            .map_err(LocalError::io("write", &path))?;
        let process = self.spawn()?;
        let socket = PathBuf::from(format!("/proc/{}/root{SOCKET}", process.pid()));
        let deadline = Instant::now() + START_TIMEOUT;
        while !socket.exists() {
            match process.status() {
                Some(status) => return Err(self.start_error(status.to_string())),
                None if Instant::now() > deadline => {
                    return Err(self.start_error(format!("no socket after {START_TIMEOUT:?}")));
                }
                None => sleep(START_POLL).await,
            }
        }
        Ok(process)
    }

    fn start_error(&self, how: String) -> LocalError {
        let log = self.file("log");
        LocalError::Failed {
            name: "containerd".into(),
            how,
            tail: log::tail(&log).unwrap_or_default(),
            log,
        }
    }

    fn spawn(&self) -> Result<Process, LocalError> {
        let mut command = Command::new("containerd");
        command.arg("--config").arg(self.file("toml"));
        command.envs(self.environment.iter().cloned());
        command.env_remove("NOTIFY_SOCKET").stdin(Stdio::null());
        log::redirect(&mut command, &self.file("log"))?;
        let process = self.run(command)?;
        process.write_pid(&self.file("pid"))?;
        Ok(process)
    }

    fn run(&self, mut command: Command) -> Result<Process, LocalError> {
        command.env("PATH", preflight::search_path());
        let failed = LocalError::io("start", Path::new(command.get_program()));
        let namespaces = self.namespaces.clone();
        Process::spawn_contained(command, move || namespaces.enter()).map_err(failed)
    }

    /// Restarts containerd whenever it exits, as a service manager would. Never returns.
    pub(super) async fn supervise(&self, mut process: Process) {
        let mut backoff = Backoff::new(RESTART_BACKOFF.0, RESTART_BACKOFF.1);
        loop {
            let started = Instant::now();
            process.ended().await;
            // The next start overwrites a stale file.
            let _ = fs::remove_file(self.file("pid"));
            if started.elapsed() > RESTART_BACKOFF.1 {
                backoff.reset();
            }
            sleep(backoff.next(&RealRng)).await;
            // After a failure, the old process is still the one that has ended.
            process = self.spawn().unwrap_or(process);
        }
    }

    /// Imports an OCI or docker archive; CRI has no call for this.
    pub(super) async fn import(&self, archive: &Path) -> Result<(), LocalError> {
        let mut command = Command::new("ctr");
        command.args(["--address", SOCKET, "--namespace", "k8s.io"]);
        // On stdin, since the node may not see the path.
        command.args(["images", "import", "-"]);
        command.stdin(File::open(archive).map_err(LocalError::io("read", archive))?);
        let log = self.node_dir.join("import.log");
        files::gone(fs::remove_file(&log)).map_err(LocalError::io("remove", &log))?;
        log::redirect(&mut command, &log)?;
        let process = self.run(command)?;
        let reason = match timeout(IMPORT_TIMEOUT, process.ended()).await {
            Ok(status) if status.success() => return Ok(()),
            Ok(_) => log::tail(&log).unwrap_or_default(),
            Err(elapsed) => {
                process.signal(Signal::SIGKILL);
                elapsed.to_string()
            }
        };
        let advice = "give an uncompressed OCI or docker archive, as `docker save` writes it";
        let error = io::Error::other(format!("{}; {advice}", reason.trim()));
        Err(LocalError::io("import the images of", archive)(error))
    }
}

/// `containerd.toml`. Paths are quoted as JSON strings, which TOML reads alike.
fn config(plugins: &Path, registries: &Path, restrict_oom_score: bool) -> String {
    let [plugins, registries] = [plugins, registries].map(|path| json!(path.to_string_lossy()));
    format!(
        r#"# Written by `trireme dev` at every start.
version = 2
# This plugin would create /opt/containerd on the host.
disabled_plugins = ["io.containerd.internal.v1.opt"]

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE}"
restrict_oom_score_adj = {restrict_oom_score}

[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = {plugins}

[plugins."io.containerd.grpc.v1.cri".registry]
config_path = {registries}
"#
    )
}
