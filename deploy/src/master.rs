//! The files of a master on a machine of its own: certificates, configuration, kubeconfig. The first
//! master of a cluster makes the authorities, the others are given them.
//!
//! - [`shared`]: the settings and files that are equal on all masters; `references`: paths inside those files.
//! - `create`: writing a master's directory; `authorities`: importing existing ones; [`address`]: validation.
//! - [`change`]: changing a shared setting on all masters.
//! - `inherit`: the part of the shared settings that a restore or a trial keeps.
//! - `kubeconfigs`: the API's URL, and the administrator's kubeconfig.
//! - `names`: certificates that follow the settings.
//! - [`network`]: conflicts among ranges, addresses and ports.
//! - `witness`: the directory of a witness.
//! - `vip`: the virtual IP in the certificate and the kubeconfig.

pub mod address;
mod authorities;
pub mod change;
mod create;
mod inherit;
mod kubeconfigs;
mod names;
pub mod network;
mod references;
pub mod shared;
mod vip;
mod witness;

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use thiserror::Error;

use crate::config::values::Url;
use crate::config::{self, ConfigError, ServerConfig, Sources};
use crate::files;
use crate::keys::authorities::SERVICE_ACCOUNT_KEY;
use crate::kubeconfig::{Credentials, Entry, KubeconfigError};
use crate::pki::ledger::Ledger;
use crate::pki::{API_NAMES, LEAF_LIFE, Pair, PkiError, Request, Usage};

pub use api::user_name::KUBELET_CLIENT;
pub(crate) use authorities::alternative_names;
pub use create::Start;
pub(crate) use kubeconfigs::refresh_authorities;
pub use kubeconfigs::{admin_entry, check_local_kubeconfig, local_kubeconfig};
pub use names::{follow_settings, set_address};
pub use shared::Shared;
pub use witness::{WITNESS_FILE, is_witness, witness_settings};

/// Why the files of a master could not be made.
#[derive(Debug, Error)]
pub enum MasterError {
    /// There is a master already.
    #[error("{0} already exists: this machine is a master, or was one; run `trireme reset` first")]
    Exists(PathBuf),
    /// Somebody else is at it.
    #[error("another process is setting up a master in {0}")]
    Busy(PathBuf),
    /// The store would go on with what it has, instead of joining.
    #[error(
        "{0} holds the data of a former member: delete it with `trireme reset`, or pass another --data-dir"
    )]
    Data(PathBuf),
    /// Two masters of one name would take turns to be it.
    #[error(
        "the cluster has a master {0}: pass another --name, or remove that master and create a \
             new token"
    )]
    Named(String),
    /// Nobody reaches a machine there.
    #[error("--address {0:?} is {1}")]
    Address(String, &'static str),
    /// A joining master was given its own value for a shared setting.
    #[error("{0} must be equal on all masters, and a joining master receives it: leave it out")]
    NotLocal(String),
    /// A shared file would replace one of this machine's.
    #[error("{0} already exists and differs from the cluster's: move it away")]
    Differs(PathBuf),
    /// A certificate could not be made.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// A file could not be read or written.
    #[error("cannot {action} {path}")]
    File {
        /// What was tried.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// Why it failed.
        source: std::io::Error,
    },
    /// The administrator's kubeconfig cannot be used.
    #[error(transparent)]
    Kubeconfig(#[from] KubeconfigError),
    /// The kubeconfig that records the API's URL is damaged.
    #[error(
        "{0}\nDelete it and run `trireme kubeconfig`, which writes it anew and prints the API's URL"
    )]
    DamagedRecord(KubeconfigError),
    /// The settings cannot be used.
    #[error("{0}")]
    Config(#[from] ConfigError),
    /// The master would not run with its settings and files.
    #[error("{0}")]
    Rejected(String),
    /// The settings cannot be written down.
    #[error("the settings cannot be written: {0}")]
    Settings(String),
}

/// A master to be.
#[derive(Debug, Clone)]
pub struct Master {
    /// Where certificates and configuration are.
    pub dir: PathBuf,
    /// Where the store keeps its data.
    pub data_dir: PathBuf,
    /// Its name; unique in the cluster.
    pub name: String,
    /// The address or host name under which other machines reach it.
    pub address: String,
    /// Further names under which clients reach the API, such as that of a load balancer.
    pub names: Vec<String>,
    /// Ports of the API, of the store's clients and of its peers.
    pub ports: Ports,
    /// Where clients reach the API whichever master is up; this one's address without.
    pub control_plane: Option<Url>,
    /// Settings from the command line, as keys and values. They override the generated and the shared ones.
    pub settings: Vec<(String, String)>,
}

/// The ports of a master.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ports {
    /// Of the API.
    pub api: u16,
    /// Of the store, for clients.
    pub client: u16,
    /// Of the store, for peers.
    pub peer: u16,
}

impl Default for Ports {
    fn default() -> Ports {
        Ports {
            api: 6443,
            client: 2379,
            peer: 2380,
        }
    }
}

/// The settings in a master's directory.
pub const CONFIG_FILE: &str = "server.yaml";
/// The record of the command that set up a master or a witness. It is created from [`Shared::files`].
pub const RECEIPT_FILE: &str = "pki/receipt.json";
/// The variables that the master's unit sets.
const ENVIRONMENT_FILE: &str = "server.env";
/// The administrator's kubeconfig in a master's directory.
pub const KUBECONFIG: &str = "admin.kubeconfig";
/// The name of the administrator's certificate.
const ADMINISTRATOR: &str = "api-admin";
/// The encryption configuration that a joining master received, beside its other keys.
pub(crate) const ENCRYPTION_FILE: &str = "encryption.yaml";
const LOOPBACK_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

impl Master {
    /// The directory of certificates.
    pub fn pki(&self) -> PathBuf {
        self.dir.join("pki")
    }

    /// The configuration for `trireme server`.
    pub fn config_file(&self) -> PathBuf {
        self.dir.join(CONFIG_FILE)
    }

    /// The kubeconfig of the administrator.
    pub fn kubeconfig(&self) -> PathBuf {
        self.dir.join(KUBECONFIG)
    }

    /// Where its peers reach its store.
    pub fn peer_url(&self) -> Url {
        self.url(self.ports.peer)
    }

    /// Where clients of the store reach it.
    pub fn client_url(&self) -> Url {
        self.url(self.ports.client)
    }

    /// Where clients reach the API.
    pub fn api_url(&self) -> Url {
        let own = self.url(self.ports.api);
        self.control_plane.clone().unwrap_or(own)
    }

    fn url(&self, port: u16) -> Url {
        Url::https(&self.address, port)
    }

    /// Makes the master's own certificates, which are renewed from then on.
    fn certify(&self) -> Result<(), MasterError> {
        let mut ledger = Ledger::open(&self.pki())?;
        ledger.ensure("ca", "store", &self.member(Usage::Server))?;
        ledger.ensure("peer-ca", "peer", &self.member(Usage::Peer))?;
        let mut api = self.member(Usage::Server);
        api.common_name = "kube-apiserver".into();
        api.organizations = Vec::new();
        api.names.extend(API_NAMES.map(String::from));
        api.names.extend(self.names.iter().cloned());
        api.names
            .extend(self.control_plane.iter().map(|url| url.host.clone()));
        ledger.ensure("api-ca", "api", &api)?;
        for (authority, name, common_name, group) in [
            ("ca", "admin", "admin", "trireme:admins"),
            (
                "api-ca",
                ADMINISTRATOR,
                "kubernetes-admin",
                "system:masters",
            ),
        ] {
            ledger.ensure(authority, name, &Request::client(common_name, group))?;
        }
        ledger.ensure("api-ca", "kubelet-client", &Request::kubelet_client())?;
        Ok(())
    }

    fn member(&self, usage: Usage) -> Request {
        let mut names: Vec<String> = LOOPBACK_NAMES.map(String::from).into();
        names.extend([self.name.clone(), self.address.clone()]);
        names.dedup();
        Request {
            common_name: self.name.clone(),
            organizations: vec!["trireme:members".into()],
            names,
            usage,
            life: LEAF_LIFE,
        }
    }

    /// How the administrator reaches the cluster.
    ///
    /// # Errors
    /// If a certificate cannot be read.
    pub fn administrator(&self) -> Result<Entry, MasterError> {
        administrator(&self.pki(), self.api_url().to_string())
    }
}

/// The result of a renewal.
#[derive(Debug)]
pub struct Renewal {
    /// The certificates that were renewed.
    pub names: Vec<String>,
    /// A warning if `admin.kubeconfig` could not be updated. Nothing depends on that file.
    pub warning: Option<String>,
}

/// Renews the due certificates that the master in `dir` issued for itself, and updates `admin.kubeconfig`.
///
/// # Errors
/// If something cannot be renewed; what came before it is.
pub fn renew(dir: &Path, now: SystemTime) -> Result<Renewal, MasterError> {
    let names = Ledger::open(&dir.join("pki"))?.renew(now)?;
    // Every time: an earlier renewal may not have come this far.
    let warning = kubeconfigs::copy_warning(kubeconfigs::refresh_certificate(dir));
    Ok(Renewal { names, warning })
}

/// Renews all certificates of the master with this directory, due or not.
///
/// # Errors
/// As [`renew`].
pub fn renew_all(dir: &Path) -> Result<Renewal, MasterError> {
    let names = Ledger::open(&dir.join("pki"))?.reissue()?;
    let warning = kubeconfigs::copy_warning(kubeconfigs::refresh_certificate(dir));
    Ok(Renewal { names, warning })
}

fn administrator(pki: &Path, server: String) -> Result<Entry, MasterError> {
    let pair = Pair::at(pki, ADMINISTRATOR);
    let read = |path: &Path| {
        seams::read_text(path)
            .map(String::into_bytes)
            .map_err(failed("read", path))
    };
    Ok(Entry {
        name: entry_name(pki.parent().unwrap_or(pki)).into(),
        server,
        authority: read(&pki.join("api-ca.crt"))?,
        user: Credentials::Certificate(read(&pair.cert)?, read(&pair.key)?),
    })
}

/// Merged into a kubeconfig, a trial must not replace the entry of its original.
fn entry_name(dir: &Path) -> &'static str {
    match settings(dir).is_ok_and(|config| config.trial) {
        true => "trireme-trial",
        false => "trireme",
    }
}

/// Whether `dir` holds a master or a witness whose creation has finished.
pub fn is_complete(dir: &Path) -> bool {
    (dir.join(CONFIG_FILE).exists() || is_witness(dir)) && !dir.join(create::UNFINISHED).exists()
}

/// The settings of the master in `dir`, as its unit starts it.
///
/// # Errors
/// If they cannot be read or are invalid.
pub fn settings(dir: &Path) -> Result<ServerConfig, ConfigError> {
    config::load(&sources(dir)?)
}

/// The variables in the environment file of the master in `dir`.
///
/// # Errors
/// If the file cannot be read.
pub fn environment(dir: &Path) -> Result<Vec<(String, String)>, ConfigError> {
    Ok(sources(dir)?.environment)
}

fn sources(dir: &Path) -> Result<Sources, ConfigError> {
    let path = dir.join(ENVIRONMENT_FILE);
    let text = match std::fs::read_to_string(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
        text => text.map_err(|source| ConfigError::Read { path, source })?,
    };
    let assignments = text.lines().filter_map(|line| line.split_once('='));
    let variable = |(name, value): (&str, &str)| {
        let value = value.trim();
        let unquoted = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
        let value = unquoted('"').or_else(|| unquoted('\'')).unwrap_or(value);
        (name.trim().to_string(), value.to_string())
    };
    Ok(Sources {
        file: Some(dir.join(CONFIG_FILE)),
        environment: assignments.map(variable).collect(),
        flags: Vec::new(),
    })
}

fn unwritable(error: impl ToString) -> MasterError {
    MasterError::Settings(error.to_string())
}

/// What was removed may have been absent.
fn gone(path: &Path, removed: std::io::Result<()>) -> Result<(), MasterError> {
    files::gone(removed).map_err(failed("remove", path))
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> MasterError {
    let path = path.to_path_buf();
    move |source| MasterError::File {
        action,
        path,
        source,
    }
}

#[cfg(test)]
mod tests;
