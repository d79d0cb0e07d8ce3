//! A stock kube-apiserver over three members of etcd, to compare with.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use deploy::pki::{Authority, LEAF_LIFE, Request, Usage, ensure_key};
use harness::{Service, memory, processor_time};
use tempfile::TempDir;

use crate::etcd;
use crate::masters::{Target, client, free_ports};

/// The processes; they are killed when this is dropped.
pub(crate) struct Upstream {
    base: u16,
    members: Vec<Service>,
    server: Service,
    /// Dropped after the processes.
    dir: TempDir,
}

impl Upstream {
    /// Starts everything; the server need not be ready yet.
    pub(crate) fn start(program: &Path, etcd: &Path) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let base = free_ports(etcd::MEMBERS)?;
        certify(dir.path())?;
        Ok(Self {
            members: etcd::start(etcd, dir.path(), base, None)?,
            server: server(program, dir.path(), base)?,
            dir,
            base,
        })
    }

    /// Where the server is.
    pub(crate) fn target(&self) -> Result<Target> {
        Ok(Target {
            address: format!("127.0.0.1:{}", api_port(self.base)),
            tls: client(self.pki(), "api-admin")?,
        })
    }

    /// Where certificates and keys are.
    pub(crate) fn pki(&self) -> &Path {
        self.dir.path()
    }

    /// Kills the server and starts it again.
    pub(crate) fn restart(&mut self) -> Result<()> {
        self.server.kill();
        Ok(self.server.start()?)
    }

    /// Processor time of all processes.
    pub(crate) fn cpu(&self) -> Duration {
        let all = self.members.iter().chain([&self.server]);
        all.filter_map(Service::pid)
            .filter_map(processor_time)
            .sum()
    }

    /// Resident memory of what a master consists of: the server and one member, in bytes.
    pub(crate) fn memory(&self) -> u64 {
        let first = self.members.iter().take(1);
        let parts = first.chain([&self.server]);
        let resident = |child: &Service| memory(child.pid()?).map(|memory| memory.resident);
        parts.filter_map(resident).sum()
    }
}

fn api_port(base: u16) -> u16 {
    etcd::client_port(base, etcd::MEMBERS)
}

fn certify(dir: &Path) -> Result<()> {
    let authority = Authority::open_or_create(dir, "api-ca", "kubernetes")?;
    let server = Request {
        common_name: "kube-apiserver".into(),
        organizations: Vec::new(),
        names: vec!["localhost".into(), "127.0.0.1".into()],
        usage: Usage::Server,
        life: LEAF_LIFE,
    };
    authority.ensure(dir, "server", &server)?;
    let administrator = Request::client("kubernetes-admin", "system:masters");
    authority.ensure(dir, "api-admin", &administrator)?;
    Ok(ensure_key(&dir.join("service-accounts.key"))?)
}

fn server(program: &Path, dir: &Path, base: u16) -> Result<Service> {
    let url = |member| format!("http://127.0.0.1:{}", etcd::client_port(base, member));
    let members: Vec<String> = (0..etcd::MEMBERS).map(url).collect();
    let mut command = Command::new(program);
    for (flag, file) in [
        ("--cert-dir", "generated"),
        ("--client-ca-file", "api-ca.crt"),
        ("--tls-cert-file", "server.crt"),
        ("--tls-private-key-file", "server.key"),
        ("--service-account-key-file", "service-accounts.key"),
        ("--service-account-signing-key-file", "service-accounts.key"),
    ] {
        command.arg(flag).arg(dir.join(file));
    }
    command
        .args(["--etcd-servers", &members.join(",")])
        .args(["--bind-address", "127.0.0.1"])
        .args(["--secure-port", &api_port(base).to_string()])
        // Loopback is refused here, and nobody goes there.
        .args(["--advertise-address", "192.0.2.1"])
        .args(["--authorization-mode", "Node,RBAC"])
        .args(["--service-cluster-ip-range", "10.96.0.0/16"])
        .args(["--service-account-issuer", "https://kubernetes.default.svc"]);
    Service::spawn(command, dir.join("server.log")).context("start kube-apiserver")
}
