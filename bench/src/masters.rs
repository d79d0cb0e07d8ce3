//! Masters under `trireme dev`, and nodes beside them.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use harness::{DevCluster, Memory, memory, processor_time};
use hosts::programs::output;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tempfile::TempDir;

/// Enough for thousands of hollow nodes.
const START_TIMEOUT: Duration = Duration::from_secs(1800);

/// A server of the API, and how to be let in.
#[derive(Clone)]
pub(crate) struct Target {
    /// Host and port.
    pub(crate) address: String,
    /// Roots, and the administrator's certificate.
    pub(crate) tls: Arc<ClientConfig>,
}

/// Which masters.
pub(crate) struct Options<'a> {
    /// The trireme binary.
    pub(crate) program: &'a Path,
    /// How many masters.
    pub(crate) masters: u16,
    /// How many real nodes.
    pub(crate) nodes: u16,
    /// How many hollow nodes.
    pub(crate) hollow: u32,
    /// Settings of every master, as `KEY=VALUE`.
    pub(crate) settings: &'a [&'a str],
    /// Settings of whatever runs hollow nodes.
    pub(crate) node_settings: &'a [&'a str],
}

impl<'a> Options<'a> {
    /// Three masters as they are by default, without nodes.
    pub(crate) fn new(program: &'a Path) -> Self {
        Self {
            program,
            masters: 3,
            nodes: 0,
            hollow: 0,
            settings: &[],
            node_settings: &[],
        }
    }
}

/// Masters that run; they are stopped when this is dropped.
pub(crate) struct Cluster {
    /// Dropped before its directory.
    pub(crate) dev: DevCluster,
    dir: TempDir,
    base: u16,
    masters: u16,
}

impl Cluster {
    /// Starts masters and nodes, and waits until all are ready.
    ///
    /// # Errors
    /// If they do not become ready.
    pub(crate) fn start(options: &Options<'_>) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let base = free_ports(options.masters)?;
        let mut command = Command::new(options.program);
        command.args(["dev", "--port-base", &base.to_string()]);
        command.args(["--masters", &options.masters.to_string()]);
        if options.nodes > 0 {
            command.args(["--nodes", &options.nodes.to_string()]);
        }
        command.args(["--hollow", &options.hollow.to_string()]);
        for setting in options.settings {
            command.args(["--set", setting]);
        }
        for setting in options.node_settings {
            command.args(["--node-set", setting]);
        }
        Ok(Self {
            dev: DevCluster::start(command, dir.path(), START_TIMEOUT)?,
            dir,
            base,
            masters: options.masters,
        })
    }

    /// The numbers of the masters.
    pub(crate) fn masters(&self) -> std::ops::RangeInclusive<u16> {
        1..=self.masters
    }

    /// The directory of the cluster.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Where the API of a master is.
    pub(crate) fn address(&self, master: u16) -> String {
        format!("127.0.0.1:{}", self.base + 10 * master + 2)
    }

    /// Where clients of the store reach a master.
    pub(crate) fn store_port(&self, master: u16) -> u16 {
        self.base + 10 * master
    }

    /// The APIs of all masters.
    ///
    /// # Errors
    /// If certificates cannot be read.
    pub(crate) fn targets(&self) -> Result<Vec<Target>> {
        let tls = client(&self.pki(), "api-admin")?;
        let target = |master| Target {
            address: self.address(master),
            tls: tls.clone(),
        };
        Ok(self.masters().map(target).collect())
    }

    /// Where certificates and keys are.
    pub(crate) fn pki(&self) -> PathBuf {
        self.dir.path().join("pki")
    }

    /// Processor time of all masters together.
    pub(crate) fn cpu(&self) -> Duration {
        let each = self.masters().filter_map(|n| self.cpu_of(n));
        each.sum()
    }

    /// Processor time of a master that is up.
    pub(crate) fn cpu_of(&self, master: u16) -> Option<Duration> {
        processor_time(self.dev.pid(master)?)
    }

    /// Memory of each master that is up.
    pub(crate) fn memory(&self) -> Vec<Memory> {
        let of = |n| memory(self.dev.pid(n)?);
        self.masters().filter_map(of).collect()
    }

    /// Starts a master that is down; it need not serve yet.
    ///
    /// # Errors
    /// If the supervisor refuses.
    pub(crate) fn start_master(&self, master: u16) -> Result<()> {
        let name = format!("master-{master}");
        output(&mut self.dev.command(&["dev", "start", &name]))?;
        Ok(())
    }
}

/// TLS as the client whose certificate and key are in a directory under a name, beside the authority `api-ca`.
pub(crate) fn client(pki: &Path, name: &str) -> Result<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(pki.join("api-ca.crt"))?)?;
    let certificate = CertificateDer::from_pem_file(pki.join(format!("{name}.crt")))?;
    let key = PrivateKeyDer::from_pem_file(pki.join(format!("{name}.key")))?;
    let provider = x509::crypto_provider();
    let tls = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![certificate], key)?;
    Ok(Arc::new(tls))
}

/// The first of the ports that so many masters take, all free.
pub(crate) fn free_ports(masters: u16) -> Result<u16> {
    Ok(seams::reserve_ports(10 * (masters + 1))?)
}
