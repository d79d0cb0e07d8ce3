//! A real node of the local cluster: its files, settings, namespaces and cgroups.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use deploy::config::{self, AgentConfig, NodeConfig, Sources};
use harness::Process;
use nix::sched::{CloneFlags, setns};
use tokio::net::{TcpSocket, UdpSocket};

use crate::masters::Cluster;

/// A node's machine, whichever agent runs on it.
pub(crate) struct Machine {
    pub(crate) name: &'static str,
    /// The node's directory, which has the same path on the node.
    pub(crate) dir: PathBuf,
    /// The settings that `trireme dev` gives the node's agent.
    pub(crate) config: AgentConfig,
    holder: u32,
}

impl Machine {
    pub(crate) fn open(cluster: &Cluster, name: &'static str) -> Result<Self> {
        let dir = cluster.dir().join(name);
        let config: NodeConfig = config::load(&Sources {
            file: Some(dir.join("node.yaml")),
            ..Sources::default()
        })?;
        Ok(Self {
            name,
            holder: read_pid(&dir.join("holder.pid"))?,
            dir,
            config: config.agent,
        })
    }

    /// The process ID in a file of the node's directory.
    pub(crate) fn pid(&self, file: &str) -> Result<u32> {
        read_pid(&self.dir.join(file))
    }

    /// The node's namespaces.
    pub(crate) fn host(&self) -> io::Result<hosts::Host> {
        hosts::Host::of_holder(self.holder)
    }

    /// The cgroup of the agent or the stock pair, beside that of the pods.
    pub(crate) fn agent_cgroup(&self) -> String {
        format!("{}/agent", self.config.cgroup_root)
    }

    /// Gives a process the CPU weight that the kubelet has in [`Self::agent_cgroup`].
    pub(crate) fn move_to_agent_cgroup(&self, pid: u32) -> Result<()> {
        let hierarchy = match Path::new("/sys/fs/cgroup/cpu").exists() {
            true => "/sys/fs/cgroup/cpu",
            false => "/sys/fs/cgroup",
        };
        let dir = format!("{hierarchy}{}", self.agent_cgroup());
        fs::create_dir_all(&dir)
            .and_then(|()| fs::write(format!("{dir}/cgroup.procs"), pid.to_string()))
            .with_context(|| format!("cannot move process {pid} to {dir}"))
    }

    /// A command in the node's namespaces, except for its PID namespace.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.holder.to_string()]);
        command.args(["--net", "--mount", "--uts", "--ipc", "--"]);
        command.arg(program).stdin(Stdio::null());
        command
    }

    /// Starts a [`Self::command`] in the node's PID namespace. `nsenter --pid` would fork, so that
    /// the child would not be the program.
    pub(crate) fn spawn(&self, mut command: Command, log: &str) -> Result<Process> {
        let log = self.dir.join(log);
        self.within("pid", || Process::spawn_logged(&mut command, &log))
    }

    /// A socket whose connections originate on the node.
    pub(crate) fn socket(&self) -> Result<TcpSocket> {
        self.within("net", TcpSocket::new_v4)
    }

    /// A socket whose datagrams originate on the node.
    pub(crate) fn udp_socket(&self) -> Result<UdpSocket> {
        let socket = self.within("net", || std::net::UdpSocket::bind("0.0.0.0:0"))?;
        socket.set_nonblocking(true)?;
        Ok(UdpSocket::from_std(socket)?)
    }

    /// Runs a closure in the network namespace of the pod that has an address.
    pub(crate) fn within_pod<T>(
        &self,
        address: IpAddr,
        work: impl FnOnce() -> io::Result<T>,
    ) -> Result<T> {
        let dir = format!("/proc/{}/root/run/netns", self.holder);
        for entry in fs::read_dir(&dir).with_context(|| dir.clone())? {
            let namespace = File::open(entry?.path())?;
            if enter(&namespace, "net", || {
                std::net::UdpSocket::bind((address, 0))
            })
            .is_ok()
            {
                return enter(&namespace, "net", work);
            }
        }
        bail!("no pod of {} has the address {address}", self.name)
    }

    /// Runs a closure with the calling thread in one of the node's namespaces.
    fn within<T>(&self, kind: &str, work: impl FnOnce() -> io::Result<T>) -> Result<T> {
        let node = File::open(format!("/proc/{}/ns/{kind}", self.holder));
        let node = node.with_context(|| format!("{} is down", self.name))?;
        enter(&node, kind, work)
    }
}

fn enter<T>(namespace: &File, kind: &str, work: impl FnOnce() -> io::Result<T>) -> Result<T> {
    let own = File::open(format!("/proc/thread-self/ns/{kind}"))?;
    setns(namespace, CloneFlags::empty())?;
    let result = work();
    setns(own, CloneFlags::empty())?;
    Ok(result?)
}

fn read_pid(path: &Path) -> Result<u32> {
    harness::read_pid(path).with_context(|| format!("no process ID in {}", path.display()))
}
