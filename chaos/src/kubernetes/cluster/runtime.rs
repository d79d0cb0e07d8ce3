//! The machine of a real node: a mount namespace with its own containerd, images and cgroup root.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Child, Command};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::cgroups::NodeRoot;
use super::command::{entered, output};
use super::{needs, retry};
use crate::cluster::GATEWAY;
use crate::sandbox::system;

/// A static busybox, which every real node has. Pods need `imagePullPolicy: Never`.
pub const IMAGE: &str = "chaos.invalid/busybox:1";

/// Gives the node `$1` its own `/run`, `/sys`, `/etc` and `/var`, all in memory, and runs containerd with the
/// configuration `$2`. `$3` is the gateway. `$4`, the working directory, is the run's and stays shared.
const BOOT: &str = r#"
hostname "$1"
ip route add default via "$3"
mount -t tmpfs -o mode=755 tmpfs /run
cat /proc/sys/kernel/random/uuid > /run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
mkdir /run/cgroup
mount --rbind /sys/fs/cgroup /run/cgroup
mount -t sysfs sysfs /sys
mount --move /run/cgroup /sys/fs/cgroup
for dir in /etc /var/lib /var/log; do
    mkdir -p "/run/upper$dir" "/run/work$dir"
    mount -t overlay overlay -o "lowerdir=$dir,upperdir=/run/upper$dir,workdir=/run/work$dir" "$dir"
done
for dir in /etc/cni /var/lib/cni /var/lib/containerd /var/lib/kubelet /var/log/pods; do
    mkdir -p "$dir"
    mount -t tmpfs -o mode=755 tmpfs "$dir"
done
mkdir -p "$4"
mount --no-canonicalize --bind . "$4"
mount --make-rshared /
exec containerd --config "$2"
"#;

/// A node that runs containers.
#[derive(Debug, Clone)]
pub struct RealNode {
    /// The name of its Node.
    pub name: String,
    pub(super) enter: Vec<String>,
}

impl RealNode {
    /// Runs a program on the node, also while it is cut off or its agent is down, and returns the output.
    ///
    /// # Errors
    ///
    /// If the program fails or takes too long.
    pub async fn run(&self, program: &str, words: &[&str]) -> Result<String> {
        let result = output(entered(&self.enter, Path::new(program)), words).await;
        result.with_context(|| format!("{program} on {}", self.name))
    }

    /// Kills all containers and changes the boot ID, as a loss of power does.
    pub(in crate::kubernetes) async fn power_cycle(&self) -> Result<()> {
        let new_boot = "cat /proc/sys/kernel/random/uuid > /run/boot_id";
        self.run("sh", &["-ec", new_boot]).await?;
        retry(
            &format!("the containers of {} to exit", self.name),
            || async {
                let tasks = self.run("ctr", &["-n", "k8s.io", "tasks", "ls"]).await?;
                let running = tasks.lines().filter(|line| line.contains("RUNNING"));
                let ids: Vec<_> = running.filter_map(|line| line.split(' ').next()).collect();
                for id in &ids {
                    let kill = ["-n", "k8s.io", "tasks", "kill", "-s", "KILL", id];
                    self.run("ctr", &kill).await?;
                }
                ensure!(ids.is_empty(), "{} are running", ids.len());
                Ok(())
            },
        )
        .await
    }
}

/// A node's containerd. Dropping it kills the containers; their shims end with the sandbox.
pub(super) struct Runtime {
    name: String,
    containerd: Child,
    cgroups: NodeRoot,
}

impl Runtime {
    /// Boots a node in the network namespace that `enter` leads to.
    pub(super) async fn start(name: &str, enter: &[String], run: &Path) -> Result<Runtime> {
        let image = run.join("hosts/image.tar");
        if !image.exists() {
            write_image(&image)?;
        }
        let config = run.join(format!("hosts/{name}.toml"));
        fs::write(&config, configuration()?)?;
        let log = run.join(format!("logs/{name}-containerd.log"));
        let file = File::create(&log)?;
        let cgroups = NodeRoot::new()?;
        let mut boot = entered(enter, Path::new("unshare"));
        boot.args(["--mount", "--uts", "--ipc", "sh", "-ec", BOOT, "sh", name]);
        boot.arg(config).arg(GATEWAY).arg(run).current_dir(run);
        let mut runtime = Runtime {
            name: name.into(),
            containerd: boot.stdout(file.try_clone()?).stderr(file).spawn()?,
            cgroups,
        };
        runtime.wait_booted(&log).await?;
        let import = ["-n", "k8s.io", "images", "import", &image.to_string_lossy()];
        runtime.node().run("ctr", &import).await?;
        Ok(runtime)
    }

    /// Until then, the process may still have this machine's `/run`, with the socket of another containerd.
    async fn wait_booted(&mut self, log: &Path) -> Result<()> {
        let containerd = std::sync::Mutex::new(&mut self.containerd);
        retry("containerd to start", || async {
            let text = fs::read_to_string(log)?;
            if let Some(status) = seams::lock(&containerd).try_wait()? {
                let line = text.lines().last().unwrap_or_default();
                return Ok(Err(anyhow::anyhow!("{status}: {line}")));
            }
            ensure!(
                text.contains("successfully booted"),
                "see {}",
                log.display()
            );
            Ok(Ok(()))
        })
        .await?
    }

    pub(super) fn node(&self) -> RealNode {
        let pid = self.containerd.id().to_string();
        let enter = ["nsenter", "-t", &pid, "-n", "-m", "-u", "-i", "--"];
        RealNode {
            name: self.name.clone(),
            enter: enter.map(String::from).into(),
        }
    }

    /// The settings that the agent needs on this machine.
    pub(super) fn agent_flags(&self) -> [String; 3] {
        [
            format!("--cgroup-root={}", self.cgroups.path()),
            // The disk is not the node's own, and the image cannot be pulled again.
            "--eviction-hard=memory.available<100Mi".into(),
            "--image-gc-high-threshold=100".into(),
        ]
    }
}

impl Drop for Runtime {
    fn drop(&mut self) {
        // It may have exited.
        let _ = self.containerd.kill();
        let _ = self.containerd.wait();
    }
}

fn configuration() -> Result<String> {
    let plugins = needs::cni_plugins().context("the CNI plugins are missing")?;
    Ok(format!(
        r#"version = 2
# This plugin would create /opt/containerd on the host.
disabled_plugins = ["io.containerd.internal.v1.opt"]

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{IMAGE}"
restrict_oom_score_adj = true
disable_apparmor = true

[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "{plugins}"
"#
    ))
}

/// Writes [`IMAGE`] as a docker archive. Its default command sleeps, so it is the sandbox image too.
fn write_image(archive: &Path) -> Result<()> {
    let dir = archive.with_extension("d");
    let bin = dir.join("root/bin");
    fs::create_dir_all(&bin)?;
    let busybox = needs::program("busybox").context("busybox is missing")?;
    ensure!(
        system("ldd", &[&busybox.to_string_lossy()]).is_err(),
        "busybox is not statically linked (apt-get install busybox-static)"
    );
    fs::copy(busybox, bin.join("busybox"))?;
    let applets = system("busybox", &["--list"])?;
    for applet in applets.lines().filter(|applet| *applet != "busybox") {
        symlink("busybox", bin.join(applet))?;
    }
    let tar = |words: &[&str]| {
        let status = Command::new("tar").args(words).current_dir(&dir).status()?;
        ensure!(status.success(), "tar: {status}");
        Ok(())
    };
    tar(&["-cf", "layer.tar", "-C", "root", "bin"])?;
    let digest = ring::digest::digest(&ring::digest::SHA256, &fs::read(dir.join("layer.tar"))?);
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    let config = json!({
        "architecture": architecture, "os": "linux",
        "config": {"Cmd": ["/bin/sleep", "2147483647"], "Env": ["PATH=/bin"]},
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{}", hex::encode(digest))]},
    });
    let manifest = json!([{"Config": "config.json", "RepoTags": [IMAGE], "Layers": ["layer.tar"]}]);
    fs::write(dir.join("config.json"), config.to_string())?;
    fs::write(dir.join("manifest.json"), manifest.to_string())?;
    let archive = archive.to_string_lossy();
    tar(&["-cf", &archive, "manifest.json", "config.json", "layer.tar"])
}
