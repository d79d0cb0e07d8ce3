//! Checks that a machine can run pods, and says how to get what it lacks.

mod cni;
mod containerd;
mod kernel;

use std::fmt;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use hosts::packages::PackageManager;
pub use hosts::packages::install_command;
use hosts::programs::{cni_plugin_dir, find_program};
use nix::unistd::geteuid;
use rustix::thread::{CapabilitySet, capabilities};

use crate::config::AgentConfig;
use crate::config::values::PodNetwork;

/// The default sockets of containerd and CRI-O.
const RUNTIME_SOCKETS: [&str; 2] = ["/run/containerd/containerd.sock", "/run/crio/crio.sock"];

const CNI_PACKAGE: &str = "containernetworking-plugins";

/// The unmet requirements for running pods: one line each, with the remedy.
#[derive(Debug)]
pub struct Unmet(Vec<String>);

impl fmt::Display for Unmet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("this machine cannot run pods:")?;
        self.0.iter().try_for_each(|line| write!(f, "\n  {line}"))
    }
}

impl std::error::Error for Unmet {}

#[derive(Default)]
struct Findings {
    unmet: Vec<String>,
    warnings: Vec<String>,
}

impl Findings {
    fn into_result(self) -> Result<Vec<String>, Unmet> {
        match self.unmet.is_empty() {
            true => Ok(self.warnings),
            false => Err(Unmet(self.unmet)),
        }
    }
}

/// Checks the requirements of `trireme dev --nodes`.
pub fn check_local_cluster() -> Result<(), Unmet> {
    let mut findings = common("--nodes 0 --hollow N");
    findings.unmet.extend(missing_programs(&[
        ("containerd", "containerd"),
        ("ctr", "containerd"),
        ("runc", "runc"),
        ("ip", "iproute2"),
        ("nft", "nftables"),
    ]));
    if cni_plugin_dir().is_none() {
        findings.unmet.push(no_cni_plugins());
    }
    findings.into_result().map(drop)
}

/// The socket of a container runtime that is running and that this user may use.
pub fn find_runtime() -> Option<PathBuf> {
    let mut sockets = RUNTIME_SOCKETS.into_iter().map(PathBuf::from);
    sockets.find(|socket| UnixStream::connect(socket).is_ok())
}

/// Checks the requirements of a real node, and returns warnings. `listener` is the kubelet API's, if it must be free.
///
/// # Errors
/// With everything that the machine lacks.
pub fn check_node(agent: &AgentConfig, listener: Option<SocketAddr>) -> Result<Vec<String>, Unmet> {
    let mut findings = common("--hollow");
    let runtime = agent.runtime_socket();
    let socket = runtime.as_deref().unwrap_or(Path::new(RUNTIME_SOCKETS[0]));
    if let Err(error) = UnixStream::connect(socket) {
        findings.unmet.push(format!(
            "no container runtime answers at {} ({error}): {}; systemctl enable --now containerd{}",
            socket.display(),
            install_command("containerd"),
            PackageManager::of(Path::new("/")).containerd_remark()
        ));
    }
    match containerd_config(socket) {
        Some(dump) => {
            let has_systemd = Path::new("/run/systemd/system").exists();
            containerd::check(&dump, has_systemd, &mut findings);
            cni::check(Path::new("/"), &dump, agent, &mut findings);
        }
        None if agent.pod_network != PodNetwork::None && cni_plugin_dir().is_none() => {
            findings.unmet.push(no_cni_plugins())
        }
        None => {}
    }
    if let Some(listener) = listener
        && let Err(error) = TcpListener::bind(listener)
    {
        findings.unmet.push(match error.kind() {
            ErrorKind::AddrInUse => format!(
                "TCP port {} of the kubelet API is in use: stop the kubelet or node that runs here",
                listener.port()
            ),
            _ => format!("the kubelet API cannot listen on {listener}: {error}"),
        });
    }
    // A server on an unusual loopback address is one on all addresses, that of cluster DNS included.
    let dns = UdpSocket::bind((Ipv4Addr::new(127, 53, 53, 53), 53));
    if dns.is_err_and(|error| error.kind() == ErrorKind::AddrInUse) {
        findings.warnings.push(
            "a DNS server listens on port 53 of all addresses, which keeps the node from serving \
             cluster DNS: bind that server to specific addresses"
                .into(),
        );
    }
    findings.into_result()
}

/// Checks what every real node needs. `hollow_flags` select hollow nodes instead.
fn common(hollow_flags: &str) -> Findings {
    let mut findings = Findings::default();
    if !is_privileged() {
        findings.unmet.push(format!(
            "real nodes need root with CAP_SYS_ADMIN and CAP_NET_ADMIN: use sudo, or \
             {hollow_flags} to run no containers"
        ));
    }
    findings.unmet.extend(kernel::check(Path::new("/")));
    // For host ports and host firewalls.
    findings
        .unmet
        .extend(missing_programs(&[("iptables", "iptables")]));
    findings
}

/// The configuration of the machine's containerd, if that is the one behind the socket.
fn containerd_config(socket: &Path) -> Option<String> {
    let program = find_program("containerd")?;
    let output = Command::new(program).args(["config", "dump"]).output();
    let dump = String::from_utf8(output.ok()?.stdout).ok()?;
    // kubeadm names it through the link /var/run.
    let socket = socket.to_str()?.replace("/var/run/", "/run/");
    dump.contains(&socket).then_some(dump)
}

fn is_privileged() -> bool {
    let needed = CapabilitySet::SYS_ADMIN | CapabilitySet::NET_ADMIN;
    geteuid().is_root() && capabilities(None).is_ok_and(|sets| sets.effective.contains(needed))
}

/// Takes pairs of a program and its Debian package.
fn missing_programs(programs: &[(&str, &str)]) -> Vec<String> {
    let missing = programs
        .iter()
        .filter(|(name, _)| find_program(name).is_none());
    let line = |&(name, package): &_| format!("{name} is missing: {}", install_command(package));
    missing.map(line).collect()
}

fn no_cni_plugins() -> String {
    format!(
        "the CNI plugins are missing: {}",
        install_command(CNI_PACKAGE)
    )
}
