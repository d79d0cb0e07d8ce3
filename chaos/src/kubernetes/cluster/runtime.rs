//! The machine of a real node: a mount namespace with its own containerd, images and cgroup root.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use harness::cluster::GATEWAY;
use hosts::packages::install_command;
use hosts::process::Process;
use hosts::{Containerd, Host, Mounts, images};
use nix::sys::signal::Signal;
use serde_json::json;

use super::cgroups::NodeRoot;
use super::command::{isolated, output};
use super::retry;

/// A static busybox, which every real node has. Pods need `imagePullPolicy: Never`.
pub const IMAGE: &str = "chaos.invalid/busybox:1";

/// A node that runs containers.
#[derive(Debug, Clone)]
pub struct RealNode {
    /// The name of its Node.
    pub name: String,
    pub(super) host: Host,
    /// The file that the node sees as the kernel's boot ID.
    boot_id: PathBuf,
}

impl RealNode {
    /// Runs a program on the node, also while it is cut off or its agent is down, and returns the output.
    ///
    /// # Errors
    ///
    /// If the program fails or takes too long.
    pub async fn run(&self, program: &str, words: &[&str]) -> Result<String> {
        let result = output(isolated(self.host.command(program)), words).await;
        result.with_context(|| format!("{program} on {}", self.name))
    }

    /// Kills all containers and changes the boot ID, as a loss of power does.
    pub(in crate::kubernetes) async fn power_cycle(&self) -> Result<()> {
        write_boot_id(&self.boot_id)?;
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
    node: RealNode,
    containerd: Process,
    cgroups: NodeRoot,
}

impl Runtime {
    /// Boots a node with the network of a host. `run`, the directory of the run, stays shared.
    pub(super) async fn start(name: &str, network: &Host, run: &Path) -> Result<Runtime> {
        let dir = run.join("hosts").join(name);
        fs::create_dir_all(&dir)?;
        let archives = [images::write_pause(&dir)?, write_image(&dir)?];
        let boot_id = dir.join("boot_id");
        write_boot_id(&boot_id)?;
        network.ip(&["route", "add", "default", "via", GATEWAY])?;
        let host = network.boot(name, mounts(&boot_id).keep(run))?;
        let containerd = Containerd {
            host: host.clone(),
            dir,
            log: run.join(format!("logs/{name}-containerd.log")),
            environment: Vec::new(),
        };
        let runtime = Runtime {
            node: RealNode {
                name: name.into(),
                host,
                boot_id,
            },
            cgroups: NodeRoot::new()?,
            containerd: containerd.start(None).await?,
        };
        for archive in &archives {
            containerd.import(archive).await?;
        }
        Ok(runtime)
    }

    pub(super) fn node(&self) -> RealNode {
        self.node.clone()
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
        self.containerd.signal(Signal::SIGKILL);
    }
}

/// A node's own files, all in memory. Without `/sys/kernel/security`, containerd loads no AppArmor profile.
fn mounts(boot_id: &Path) -> Mounts {
    let mut mounts = Mounts::default();
    mounts.bind(boot_id, "/proc/sys/kernel/random/boot_id");
    mounts.sysfs().overlay("/etc").tmpfs("/etc/cni", 0o755);
    mounts.overlay("/var/log").tmpfs("/var/log/pods", 0o755);
    mounts.overlay("/var/lib");
    for dir in ["/var/lib/cni", "/var/lib/kubelet", Containerd::ROOT] {
        mounts.tmpfs(dir, 0o755);
    }
    mounts
}

fn write_boot_id(path: &Path) -> Result<()> {
    Ok(fs::write(path, fs::read("/proc/sys/kernel/random/uuid")?)?)
}

/// Writes [`IMAGE`], whose default command sleeps, into a directory.
fn write_image(dir: &Path) -> Result<PathBuf> {
    let config = json!({"Cmd": ["/bin/sleep", "2147483647"], "Env": ["PATH=/bin"]});
    let archive = images::write_busybox(&dir.join("busybox.tar"), IMAGE, &config)?;
    let install = install_command("busybox-static");
    archive.with_context(|| format!("busybox is not statically linked ({install})"))
}
