//! The containerd of one node: its configuration, its start, and image imports.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::Signal;
use rustix::thread::{CapabilitySet, capabilities};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::images::PAUSE;
use crate::process::Process;
use crate::{Error, Host, log, programs};

const CONFIG: &str = "containerd.toml";
const START_TIMEOUT: Duration = Duration::from_secs(60);
const START_POLL: Duration = Duration::from_millis(20);
/// Enough for gigabytes on a slow disk.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(1800);

/// The containerd of a host that has its own `/run` and [`Containerd::ROOT`].
pub struct Containerd {
    /// Where it runs.
    pub host: Host,
    /// The directory for its configuration, which the host must see under the same path.
    pub dir: PathBuf,
    /// The file for its output.
    pub log: PathBuf,
    /// The proxy variables.
    pub environment: Vec<(&'static str, String)>,
}

impl Containerd {
    /// The CRI socket, in the node's mount namespace.
    pub const SOCKET: &str = "/run/containerd/containerd.sock";
    /// The directory of its images and containers, which cannot be on an overlay.
    pub const ROOT: &str = "/var/lib/containerd";

    /// Writes the configuration, starts containerd and waits for its socket. `registries` has `hosts.toml` directories.
    pub async fn start(&self, registries: Option<&Path>) -> Result<Process, Error> {
        let path = self.dir.join(CONFIG);
        let registries = registries.unwrap_or(Path::new(""));
        let plugins = programs::cni_plugin_dir().unwrap_or_default();
        let own = capabilities(None).map(|sets| sets.effective);
        let may_lower_oom_score = own.is_ok_and(|set| set.contains(CapabilitySet::SYS_RESOURCE));
        let text = config(&plugins, registries, !may_lower_oom_score);
        fs::write(&path, text).map_err(Error::io("write", &path))?;
        let process = self.spawn()?;
        let socket = self.host.path(Self::SOCKET);
        let deadline = Instant::now() + START_TIMEOUT;
        while !socket.exists() {
            match process.status() {
                Some(status) => return Err(self.start_error(status.to_string())),
                None if Instant::now() > deadline => {
                    process.signal(Signal::SIGKILL);
                    return Err(self.start_error(format!("no socket after {START_TIMEOUT:?}")));
                }
                None => sleep(START_POLL).await,
            }
        }
        Ok(process)
    }

    fn start_error(&self, how: String) -> Error {
        let log = self.log.clone();
        Error::Containerd {
            how,
            tail: log::tail(&log).unwrap_or_default(),
            log,
        }
    }

    /// Starts containerd again after [`Containerd::start`], without waiting.
    pub fn spawn(&self) -> Result<Process, Error> {
        let mut command = Command::new("containerd");
        command.arg("--config").arg(self.dir.join(CONFIG));
        command.envs(self.environment.iter().cloned());
        command.env_remove("NOTIFY_SOCKET").stdin(Stdio::null());
        log::redirect(&mut command, &self.log)?;
        self.run(command)
    }

    fn run(&self, command: Command) -> Result<Process, Error> {
        let failed = Error::io("start", Path::new(command.get_program()));
        self.host.spawn(command).map_err(failed)
    }

    /// Imports an OCI or docker archive; CRI has no call for this.
    pub async fn import(&self, archive: &Path) -> Result<(), Error> {
        let mut command = Command::new("ctr");
        command.args(["--address", Self::SOCKET, "--namespace", "k8s.io"]);
        // On stdin, since the node may not see the path.
        command.args(["images", "import", "-"]);
        command.stdin(File::open(archive).map_err(Error::io("read", archive))?);
        let log = self.dir.join("import.log");
        File::create(&log).map_err(Error::io("create", &log))?;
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
        Err(Error::io("import the images of", archive)(error))
    }
}

/// `containerd.toml`. Paths are quoted as JSON strings, which TOML reads alike.
fn config(plugins: &Path, registries: &Path, restrict_oom_score: bool) -> String {
    let [plugins, registries] = [plugins, registries].map(|path| json!(path.to_string_lossy()));
    format!(
        r#"# Overwritten at every start.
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
