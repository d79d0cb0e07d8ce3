//! The files of a master on a machine of its own: certificates, configuration, kubeconfig. The first
//! master of a cluster makes the authorities, the others are given them.

use std::fs::File;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use nix::fcntl::{Flock, FlockArg};
use thiserror::Error;

use crate::config::values::{InitialMember, Url};
use crate::config::{
    self, ApiConfig, ConfigError, ControllersConfig, ServerConfig, Sources, StoreConfig, differing,
};
use crate::files;
use crate::join::bundle::{self, Bundle};
use crate::kubeconfig::{self, Credentials, Entry, KubeconfigError};
use crate::pki::ledger::Ledger;
use crate::pki::{API_NAMES, Authority, LEAF_LIFE, Pair, PkiError, Request, Usage};

/// Why the files of a master could not be made.
#[derive(Debug, Error)]
pub enum MasterError {
    /// There is a master already.
    #[error("{0} already exists: this machine is a master, or was one; remove its directory first")]
    Exists(PathBuf),
    /// Somebody else is at it.
    #[error("another process is setting up a master in {0}")]
    Busy(PathBuf),
    /// The store would go on with what it has, instead of joining.
    #[error("{0} holds the data of a former member: remove it, or pass another --data-dir")]
    Data(PathBuf),
    /// Two masters of one name would take turns to be it.
    #[error(
        "the cluster has a master {0}: pass another --name, or remove that master and create a \
             new token"
    )]
    Named(String),
    /// Nobody reaches a machine there.
    #[error("{0:?} is neither a host name nor an IP address: leave out the scheme and port")]
    Address(String),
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
    /// The settings cannot be used.
    #[error("{0}")]
    Config(#[from] ConfigError),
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

/// The authorities, by the names of their files and of themselves.
const AUTHORITIES: [(&str, &str); 3] = [
    ("ca", "trireme-ca"),
    ("peer-ca", "trireme-peer-ca"),
    ("api-ca", "kubernetes"),
];

const CONFIG_FILE: &str = "server.yaml";
/// The administrator's kubeconfig in a master's directory.
pub const KUBECONFIG: &str = "admin.kubeconfig";
/// Is there as long as the others are not all there.
const UNFINISHED: &str = "unfinished";
/// The name of the administrator's certificate.
const ADMINISTRATOR: &str = "api-admin";
const SERVICE_ACCOUNT_KEY: &str = "service-accounts.key";
/// The encryption configuration that a joining master received, beside its other keys.
const ENCRYPTION_FILE: &str = "encryption.yaml";
/// One request in a thousand, as upstream recommends where there are several servers: after a master was restarted,
/// clients that stay connected for long come back to it.
const GOAWAY_CHANCE: f64 = 0.001;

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
        Url {
            secure: true,
            host: self.address.clone(),
            port,
        }
    }

    /// Makes everything for the first master of a new cluster.
    ///
    /// # Errors
    /// If there is a master already, or a file cannot be made.
    pub fn found(&self) -> Result<(), MasterError> {
        self.made_whole(|| self.make_first())
    }

    fn make_first(&self) -> Result<(), MasterError> {
        for (name, common_name) in AUTHORITIES {
            Authority::open_or_create(&self.pki(), name, common_name)?;
        }
        crate::pki::ensure_key(&self.pki().join(SERVICE_ACCOUNT_KEY))?;
        self.certify()?;
        let founder = InitialMember {
            name: self.name.clone(),
            url: self.peer_url(),
        };
        self.configure(&StoreConfig {
            initial_cluster: vec![founder],
            ..StoreConfig::default()
        })
    }

    /// Makes everything for another master of a cluster, of what a master of it handed over.
    ///
    /// # Errors
    /// If there is a master already, here or of this name, or data of one, or a file cannot be made.
    pub fn join(&self, bundle: &Bundle) -> Result<(), MasterError> {
        if bundle.names.contains(&self.name) {
            return Err(MasterError::Named(self.name.clone()));
        }
        if std::fs::read_dir(&self.data_dir).is_ok_and(|mut files| files.next().is_some()) {
            return Err(MasterError::Data(self.data_dir.clone()));
        }
        self.made_whole(|| self.make_another(bundle))
    }

    fn make_another(&self, bundle: &Bundle) -> Result<(), MasterError> {
        self.unpack(bundle)?;
        self.certify()?;
        let parse = |url: &String| {
            url.parse::<Url>()
                .map_err(|why| MasterError::Settings(format!("{url}: {why}")))
        };
        let join: Result<Vec<Url>, MasterError> = bundle.peer_urls.iter().map(parse).collect();
        self.configure(&StoreConfig {
            join: join?,
            ..StoreConfig::default()
        })
    }

    /// What another master needs, of what this one has; the masters are told by their names and peer URLs.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn bundle(
        dir: &Path,
        (names, peer_urls): (Vec<String>, Vec<String>),
    ) -> Result<Bundle, MasterError> {
        let pki = dir.join("pki");
        let pairs = AUTHORITIES.iter();
        let pairs = pairs.flat_map(|(name, _)| [format!("{name}.crt"), format!("{name}.key")]);
        let files = pairs.chain([SERVICE_ACCOUNT_KEY.to_string()]).map(|name| {
            let path = pki.join(&name);
            let text = std::fs::read_to_string(&path).map_err(|source| MasterError::File {
                action: "read",
                path,
                source,
            })?;
            Ok((name, text))
        });
        Ok(Bundle {
            format: bundle::FORMAT,
            files: files.collect::<Result<_, MasterError>>()?,
            names,
            peer_urls,
            control_plane: Self::told_control_plane(dir)?,
            encryption: None,
        })
    }

    /// The API server's settings in the configuration file of the master with this directory.
    ///
    /// # Errors
    /// If its configuration cannot be read.
    pub fn api_settings(dir: &Path) -> Result<ApiConfig, MasterError> {
        Ok(settings_of(dir)?.api)
    }

    /// The control plane's address that the master with this directory was told: where its administrator
    /// goes, unless that is the master itself.
    fn told_control_plane(dir: &Path) -> Result<Option<String>, MasterError> {
        let own = settings_of(dir)?.api.advertise_api_urls;
        let servers = kubeconfig::servers(&dir.join(KUBECONFIG), None)?;
        let told = servers.into_iter().next().map(|server| server.url);
        Ok(told.filter(|told| own.iter().all(|own| own.to_string() != *told)))
    }

    /// Where clients reach the store of the master with this directory.
    ///
    /// # Errors
    /// If its configuration cannot be read.
    pub fn store_urls(dir: &Path) -> Result<Vec<Url>, MasterError> {
        Ok(settings_of(dir)?.store.advertise_client_urls)
    }

    /// Makes a master where there is none. Of one that cannot be made nothing stays, so that the next attempt is
    /// free to do better; nor of one whose making was cut off, as a mark tells.
    fn made_whole(
        &self,
        make: impl FnOnce() -> Result<(), MasterError>,
    ) -> Result<(), MasterError> {
        let url = self.peer_url();
        if url.to_string().parse() != Ok(url) {
            return Err(MasterError::Address(self.address.clone()));
        }
        std::fs::create_dir_all(&self.dir).map_err(failed("create", &self.dir))?;
        let dir = File::open(&self.dir).map_err(failed("open", &self.dir))?;
        let _lock = Flock::lock(dir, FlockArg::LockExclusiveNonblock)
            .map_err(|_| MasterError::Busy(self.dir.clone()))?;
        let (pki, config) = (self.pki(), self.config_file());
        let mark = self.dir.join(UNFINISHED);
        if !mark.exists() {
            if let Some(there) = [&config, &pki].into_iter().find(|path| path.exists()) {
                return Err(MasterError::Exists(there.clone()));
            }
            files::replace(&mark, b"", files::PUBLIC).map_err(failed("create", &mark))?;
        }
        // The record of a former cluster would keep the new one from being founded.
        let record = self.dir.join(StoreConfig::member_file_name(&self.name));
        let clear = || {
            gone(&record, std::fs::remove_file(&record))?;
            gone(&config, std::fs::remove_file(&config))?;
            gone(&pki, std::fs::remove_dir_all(&pki))
        };
        clear()?;
        files::private_dir(&pki).map_err(failed("create", &pki))?;
        let made = make();
        if made.is_err() {
            // The first error is the one to report; what is left is cleared by the next attempt.
            let _ = clear().and_then(|()| gone(&mark, std::fs::remove_file(&mark)));
            return made;
        }
        gone(&mark, std::fs::remove_file(&mark))
    }

    fn unpack(&self, bundle: &Bundle) -> Result<(), MasterError> {
        let pki = self.pki();
        for (name, text) in &bundle.files {
            // Names come from elsewhere: nothing may lead out of the directory.
            if name.contains('/') || name.starts_with('.') {
                return Err(MasterError::Settings(format!(
                    "{name:?} is not a file name"
                )));
            }
            let mode = match name.ends_with(".key") {
                true => files::SECRET,
                false => files::PUBLIC,
            };
            let path = pki.join(name);
            files::create(&path, text.as_bytes(), mode).map_err(failed("create", &path))?;
        }
        if let Some(contents) = &bundle.encryption {
            let path = pki.join(ENCRYPTION_FILE);
            files::create(&path, contents, files::SECRET).map_err(failed("create", &path))?;
        }
        Ok(())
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
            (
                "api-ca",
                "kubelet-client",
                "kube-apiserver-kubelet-client",
                "system:masters",
            ),
        ] {
            ledger.ensure(authority, name, &Request::client(common_name, group))?;
        }
        Ok(())
    }

    fn member(&self, usage: Usage) -> Request {
        let own = ["localhost", "127.0.0.1", "::1", &self.name, &self.address];
        let mut names: Vec<String> = own.map(String::from).into();
        names.dedup();
        Request {
            common_name: self.name.clone(),
            organizations: vec!["trireme:members".into()],
            names,
            usage,
            life: LEAF_LIFE,
        }
    }

    /// Writes configuration and kubeconfig; a founder or joiner gives the settings of its start.
    fn configure(&self, start: &StoreConfig) -> Result<(), MasterError> {
        let file = |name: &str| Some(self.pki().join(name));
        let everywhere = |port| Url {
            secure: true,
            host: match self.address.parse::<IpAddr>() {
                Ok(IpAddr::V6(_)) => "::".into(),
                _ => "0.0.0.0".into(),
            },
            port,
        };
        let store = StoreConfig {
            name: self.name.clone(),
            data_dir: self.data_dir.clone(),
            listen_client_urls: vec![everywhere(self.ports.client)],
            advertise_client_urls: vec![self.client_url()],
            listen_peer_urls: vec![everywhere(self.ports.peer)],
            initial_advertise_peer_urls: vec![self.peer_url()],
            cert_file: file("store.crt"),
            key_file: file("store.key"),
            trusted_ca_file: file("ca.crt"),
            peer_cert_file: file("peer.crt"),
            peer_key_file: file("peer.key"),
            peer_trusted_ca_file: file("peer-ca.crt"),
            ..start.clone()
        };
        let api = ApiConfig {
            listen_api_url: everywhere(self.ports.api),
            advertise_api_urls: vec![self.url(self.ports.api)],
            tls_cert_file: file("api.crt"),
            tls_private_key_file: file("api.key"),
            api_client_ca_file: file("api-ca.crt"),
            service_account_key_file: file(SERVICE_ACCOUNT_KEY),
            kubelet_client_certificate: file("kubelet-client.crt"),
            kubelet_client_key: file("kubelet-client.key"),
            goaway_chance: GOAWAY_CHANCE,
            encryption_provider_config: file(ENCRYPTION_FILE).filter(|path| path.exists()),
            ..ApiConfig::default()
        };
        let wrong = |error: serde_yaml_ng::Error| MasterError::Settings(error.to_string());
        let mut settings = differing(&store, &StoreConfig::default()).map_err(wrong)?;
        settings.extend(differing(&api, &ApiConfig::default()).map_err(wrong)?);
        let controllers = ControllersConfig {
            root_ca_file: file("api-ca.crt"),
            cluster_signing_cert_file: file("api-ca.crt"),
            cluster_signing_key_file: file("api-ca.key"),
            ..ControllersConfig::default()
        };
        let signing = differing(&controllers, &ControllersConfig::default());
        settings.extend(signing.map_err(wrong)?);
        let text = serde_yaml_ng::to_string(&settings).map_err(wrong)?;
        let path = self.config_file();
        let text = format!("# Written by `trireme init` or `trireme join`, once.\n{text}");
        files::create(&path, text.as_bytes(), files::PUBLIC).map_err(failed("create", &path))?;
        settings_of(&self.dir)?;
        let path = self.kubeconfig();
        let text = self.administrator()?.text();
        files::replace(&path, text.as_bytes(), files::SECRET).map_err(failed("write", &path))
    }

    /// How the administrator reaches the cluster.
    ///
    /// # Errors
    /// If a certificate cannot be read.
    pub fn administrator(&self) -> Result<Entry, MasterError> {
        administrator(&self.pki(), self.api_url().to_string())
    }
}

/// Renews what is due of the certificates that the master with this directory made for itself, and yields
/// their names. The administrator's kubeconfig, which holds one of them, has the new one from then on.
///
/// # Errors
/// If something cannot be renewed; what came before it is.
pub fn renew(dir: &Path, now: SystemTime) -> Result<Vec<String>, MasterError> {
    let (pki, path) = (dir.join("pki"), dir.join(KUBECONFIG));
    let renewed = Ledger::open(&pki)?.renew(now)?;
    if !path.exists() {
        return Ok(renewed);
    }
    // Looked at every time: an earlier renewal may not have come this far.
    let shown = std::fs::read_to_string(&path).map_err(failed("read", &path))?;
    let certificate = Pair::at(&pki, ADMINISTRATOR).cert;
    let certificate = std::fs::read(&certificate).map_err(failed("read", &certificate))?;
    if !shown.contains(&STANDARD.encode(certificate))
        && let Some(server) = kubeconfig::servers(&path, None)?.into_iter().next()
    {
        administrator(&pki, server.url)?.merge_into(&path)?;
    }
    Ok(renewed)
}

fn administrator(pki: &Path, server: String) -> Result<Entry, MasterError> {
    let pair = Pair::at(pki, ADMINISTRATOR);
    let read = |path: &Path| std::fs::read(path).map_err(failed("read", path));
    Ok(Entry {
        name: "trireme".into(),
        server,
        authority: read(&pki.join("api-ca.crt"))?,
        user: Credentials::Certificate(read(&pair.cert)?, read(&pair.key)?),
    })
}

/// The settings of the master with this directory.
fn settings_of(dir: &Path) -> Result<ServerConfig, ConfigError> {
    config::load(&Sources {
        file: Some(dir.join(CONFIG_FILE)),
        ..Sources::default()
    })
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
mod tests {
    use super::*;

    fn master(dir: &Path, name: &str) -> Master {
        Master {
            dir: dir.join(name),
            data_dir: dir.join("data"),
            name: name.into(),
            address: "10.0.0.1".into(),
            names: vec!["api.example.com".into()],
            ports: Ports::default(),
            control_plane: None,
        }
    }

    #[test]
    fn a_second_master_trusts_and_is_trusted() {
        let dir = tempfile::tempdir().unwrap();
        let (first, second) = (master(dir.path(), "a"), master(dir.path(), "b"));
        first.found().unwrap();
        assert!(matches!(first.found(), Err(MasterError::Exists(_))));
        let masters = (vec!["a".into()], vec![first.peer_url().to_string()]);
        let bundle = Master::bundle(&first.dir, masters).unwrap();
        assert_eq!(bundle.control_plane, None);
        second.join(&bundle).unwrap();
        let read = |path: PathBuf| std::fs::read(path).unwrap();
        for name in ["ca.key", "api-ca.crt", SERVICE_ACCOUNT_KEY] {
            assert_eq!(
                read(first.pki().join(name)),
                read(second.pki().join(name)),
                "{name}"
            );
        }
        assert_ne!(
            read(first.pki().join("api.crt")),
            read(second.pki().join("api.crt"))
        );
        let config = settings_of(&second.dir).unwrap();
        assert_eq!(config.store.join, [first.peer_url()]);
        assert_eq!(config.api.goaway_chance, GOAWAY_CHANCE);
        let signer = &config.control_plane.controllers.cluster_signing_key_file;
        assert_eq!(*signer, Some(second.pki().join("api-ca.key")));
        assert_eq!(
            Master::store_urls(&first.dir).unwrap(),
            [first.client_url()]
        );
        let text = std::fs::read_to_string(first.kubeconfig()).unwrap();
        assert!(text.contains("https://10.0.0.1:6443"));
        let mut evil = bundle;
        evil.files.insert("../x.key".into(), String::new());
        assert!(matches!(
            master(dir.path(), "c").join(&evil),
            Err(MasterError::Settings(_))
        ));
    }

    #[test]
    fn a_second_master_encrypts_as_the_first_does() {
        use std::os::unix::fs::PermissionsExt;

        let dir = tempfile::tempdir().unwrap();
        let (first, second) = (master(dir.path(), "a"), master(dir.path(), "b"));
        first.found().unwrap();
        let configured = |dir| {
            Master::api_settings(dir)
                .unwrap()
                .encryption_provider_config
        };
        assert_eq!(configured(&first.dir), None);
        let masters = (vec!["a".into()], vec![first.peer_url().to_string()]);
        let mut bundle = Master::bundle(&first.dir, masters).unwrap();
        bundle.set_encryption(b"keys".to_vec());
        second.join(&bundle).unwrap();
        let path = configured(&second.dir).unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"keys");
        let mode = path.metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, files::SECRET);
    }

    #[test]
    fn an_attempt_that_fails_does_not_stand_in_the_way_of_the_next() {
        let dir = tempfile::tempdir().unwrap();
        let master = master(dir.path(), "a");
        let wrong = Master {
            name: "a b".into(),
            ..master.clone()
        };
        assert!(matches!(wrong.found(), Err(MasterError::Config(_))));
        let wrong = Master {
            address: "10.0.0.1:6443".into(),
            ..master.clone()
        };
        assert!(matches!(wrong.found(), Err(MasterError::Address(_))));
        master.found().unwrap();
    }

    #[test]
    fn an_attempt_that_was_killed_is_begun_anew_and_nobody_elses_files_are() {
        let dir = tempfile::tempdir().unwrap();
        let master = master(dir.path(), "a");
        let left = master.pki().join("ca.key");
        std::fs::create_dir_all(master.pki()).unwrap();
        std::fs::write(&left, "half").unwrap();
        assert!(matches!(master.found(), Err(MasterError::Exists(_))));
        std::fs::write(master.dir.join(UNFINISHED), "").unwrap();
        let busy = File::open(&master.dir).unwrap();
        let busy = Flock::lock(busy, FlockArg::LockExclusive).unwrap();
        assert!(matches!(master.found(), Err(MasterError::Busy(_))));
        drop(busy);
        master.found().unwrap();
        assert_ne!(std::fs::read_to_string(&left).unwrap(), "half");
        assert!(matches!(master.found(), Err(MasterError::Exists(_))));
    }

    #[test]
    fn a_former_member_does_not_come_back_as_if_it_had_joined() {
        let dir = tempfile::tempdir().unwrap();
        let first = master(dir.path(), "a");
        first.found().unwrap();
        let bundle = Master::bundle(&first.dir, (vec!["a".into()], Vec::new())).unwrap();
        let second = master(dir.path(), "b");
        std::fs::create_dir_all(second.data_dir.join("wal")).unwrap();
        assert!(matches!(second.join(&bundle), Err(MasterError::Data(_))));
        let twin = master(&dir.path().join("c"), "a");
        assert!(matches!(twin.join(&bundle), Err(MasterError::Named(_))));
    }

    #[test]
    fn the_administrators_kubeconfig_is_renewed_with_the_certificate() {
        let dir = tempfile::tempdir().unwrap();
        let master = master(dir.path(), "a");
        master.found().unwrap();
        let text = || std::fs::read_to_string(master.kubeconfig()).unwrap();
        let before = text();
        assert_eq!(
            renew(&master.dir, SystemTime::now()).unwrap(),
            Vec::<String>::new()
        );
        assert_eq!(text(), before);
        let later = SystemTime::now() + LEAF_LIFE * 3 / 4;
        assert!(
            renew(&master.dir, later)
                .unwrap()
                .contains(&ADMINISTRATOR.into())
        );
        assert_ne!(text(), before);
        let wanted = master.administrator().unwrap().text();
        assert_eq!(text(), wanted);
    }

    #[test]
    fn the_address_of_the_control_plane_is_handed_on() {
        let dir = tempfile::tempdir().unwrap();
        let told: Url = "https://api.example.com:6443".parse().unwrap();
        let first = Master {
            control_plane: Some(told.clone()),
            ..master(dir.path(), "a")
        };
        first.found().unwrap();
        let bundle = Master::bundle(&first.dir, Default::default()).unwrap();
        assert_eq!(bundle.control_plane, Some(told.to_string()));
    }
}
