//! Creating a master's directory: all of it or nothing.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use nix::fcntl::{Flock, FlockArg};
use serde_json::Value;

use super::shared::{self, is_local, names_file};
use super::{
    ENCRYPTION_FILE, Master, MasterError, SERVICE_ACCOUNT_KEY, Shared, address, failed, gone,
    unwritable,
};
use crate::config::values::{InitialMember, Url};
use crate::config::{
    ApiConfig, ControllersConfig, ServerConfig, StoreConfig, UNITS_NOTE, differing,
};
use crate::files;
use crate::join::bundle::Bundle;
use crate::keys::credentials;
use crate::pki::{Authority, front_proxy};
use crate::yaml::Mapping;

/// Marks a directory whose creation has not finished.
pub(super) const UNFINISHED: &str = "unfinished";
/// One request in a thousand, as upstream recommends where there are several servers: after a master was restarted,
/// clients that stay connected for long come back to it.
pub(super) const GOAWAY_CHANCE: f64 = 0.001;

/// How the store of a new master starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Start {
    /// It founds an empty cluster.
    Found,
    /// It joins the members at these peer URLs.
    Join(Vec<Url>),
    /// It is the only member of a cluster whose data directory the caller fills.
    Restored,
}

impl Master {
    /// Creates the first master of a new cluster, with new authorities.
    ///
    /// # Errors
    /// As [`Master::create`].
    pub fn found(&self) -> Result<(), MasterError> {
        self.create(&Shared::default(), Start::Found)
    }

    /// Creates another master of a cluster from the bundle of an existing one.
    ///
    /// # Errors
    /// As [`Master::create`], or if its name, address or settings conflict with the cluster's.
    #[cfg(test)]
    pub(crate) fn join(&self, bundle: &Bundle) -> Result<(), MasterError> {
        self.create(&bundle.shared, Start::Join(self.peers_to_join(bundle)?))
    }

    /// The peer URLs in the bundle, unless this machine conflicts with the cluster.
    ///
    /// # Errors
    /// If its name, address or settings do.
    pub fn peers_to_join(&self, bundle: &Bundle) -> Result<Vec<Url>, MasterError> {
        if bundle.names.contains(&self.name) {
            return Err(MasterError::Named(self.name.clone()));
        }
        let parse = |url: &String| url.parse::<Url>().map_err(MasterError::Settings);
        let peers: Vec<Url> = bundle
            .peer_urls
            .iter()
            .map(parse)
            .collect::<Result<_, _>>()?;
        let conflict = |why| Err(MasterError::Address(self.address.clone(), why));
        if peers.contains(&self.peer_url()) {
            return conflict(
                "the address of another master: pass this machine's own, or remove that master and create a new token",
            );
        }
        let is_loopback = |host: &str| {
            host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        };
        if is_loopback(&self.address)
            && peers
                .iter()
                .any(|url| url.host.parse::<IpAddr>().is_ok() && !is_loopback(&url.host))
        {
            return conflict("a loopback address, which the other masters cannot reach");
        }
        for (key, value) in &self.settings {
            let is_equal = bundle
                .shared
                .settings
                .get(key)
                .is_some_and(|theirs| match theirs {
                    Value::String(theirs) => theirs == value,
                    theirs => value.parse::<Value>().is_ok_and(|ours| ours == *theirs),
                });
            if !is_equal && !is_local(key) {
                return Err(MasterError::NotLocal(key.clone()));
            }
        }
        Ok(peers)
    }

    /// Checks that a master can be created here, and changes nothing.
    ///
    /// # Errors
    /// If the address is invalid, or there is a master already, or the data of one.
    pub fn check(&self, start: &Start) -> Result<(), MasterError> {
        address::validate(&self.address)?;
        let existing = [self.config_file(), self.pki()];
        if let Some(path) = existing.into_iter().find(|path| path.exists())
            && !self.dir.join(UNFINISHED).exists()
        {
            return Err(MasterError::Exists(path));
        }
        let data = match fs::read_dir(&self.data_dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            data => data.map_err(failed("read", &self.data_dir))?,
        };
        // A file system of its own has this directory from the start.
        let mut data =
            data.filter(|entry| !entry.as_ref().is_ok_and(|e| e.file_name() == "lost+found"));
        match *start != Start::Restored && data.next().is_some() {
            true => Err(MasterError::Data(self.data_dir.clone())),
            false => Ok(()),
        }
    }

    /// Writes the shared files, new authorities for those that are absent, this master's certificates, its settings
    /// and the admin kubeconfig. A failed attempt leaves nothing, and the next one clears what a killed one left.
    ///
    /// # Errors
    /// As [`Master::check`], or if the settings are invalid or a file cannot be written.
    pub fn create(&self, shared: &Shared, start: Start) -> Result<(), MasterError> {
        self.create_validated(shared, start, |_| Ok(()))
    }

    /// As [`Master::create`], but `validate` sees the settings once all files that they name are in place.
    ///
    /// # Errors
    /// As [`Master::create`], or that of `validate`.
    pub fn create_validated(
        &self,
        shared: &Shared,
        start: Start,
        validate: impl FnOnce(&ServerConfig) -> Result<(), MasterError>,
    ) -> Result<(), MasterError> {
        self.check(&start)?;
        let master = self.inheriting(shared)?;
        self.all_or_nothing(&start, |created| {
            master.write(shared, start.clone(), created, validate)
        })
    }

    /// Runs `write`, which lists the files that it creates outside `pki`, and removes all of them if it fails.
    pub(super) fn all_or_nothing(
        &self,
        start: &Start,
        write: impl FnOnce(&mut Vec<PathBuf>) -> Result<(), MasterError>,
    ) -> Result<(), MasterError> {
        fs::create_dir_all(&self.dir).map_err(failed("create", &self.dir))?;
        let _lock = lock(&self.dir)?;
        // Another process may have finished before the lock was taken.
        self.check(start)?;
        let mark = self.dir.join(UNFINISHED);
        files::replace(&mark, b"", files::PUBLIC).map_err(failed("create", &mark))?;
        self.clear()?;
        let mut created = Vec::new();
        let written = write(&mut created);
        if written.is_err() {
            // The first error is the one to report; what is left is cleared by the next attempt.
            for path in &created {
                let _ = fs::remove_file(path);
            }
            remove_empty(&self.dir.join(shared::COPIES));
            let _ = self
                .clear()
                .and_then(|()| gone(&mark, fs::remove_file(&mark)));
            return written;
        }
        gone(&mark, fs::remove_file(&mark))
    }

    /// This master with the cluster's stable URL, unless it has its own, and the cluster's additional names.
    ///
    /// # Errors
    /// If the URL is invalid.
    pub fn inheriting(&self, shared: &Shared) -> Result<Master, MasterError> {
        let mut master = self.clone();
        if let (None, Some(url)) = (&self.control_plane, &shared.control_plane) {
            master.control_plane = Some(url.parse().map_err(MasterError::Settings)?);
        }
        master.use_vip(self, shared)?;
        let host = master.control_plane.as_ref().map(|url| &url.host);
        let own = master.names.clone();
        let is_new = |name: &&String| !own.contains(name) && Some(*name) != host;
        master
            .names
            .extend(shared.names.iter().filter(is_new).cloned());
        Ok(master)
    }

    fn clear(&self) -> Result<(), MasterError> {
        // The record of a former cluster would keep the new one from being founded.
        let record = self.dir.join(StoreConfig::member_file_name(&self.name));
        gone(&record, fs::remove_file(&record))?;
        gone(&self.config_file(), fs::remove_file(self.config_file()))?;
        gone(&self.pki(), fs::remove_dir_all(self.pki()))
    }

    fn write(
        &self,
        shared: &Shared,
        start: Start,
        created: &mut Vec<PathBuf>,
        validate: impl FnOnce(&ServerConfig) -> Result<(), MasterError>,
    ) -> Result<(), MasterError> {
        let pki = self.pki();
        files::private_dir(&pki).map_err(failed("create", &pki))?;
        shared.install(&self.dir, created)?;
        for (name, common_name) in credentials::authorities() {
            // Masters can do with different front proxies, but with no other authority of their own.
            match start {
                Start::Join(_) if name != front_proxy::AUTHORITY => {
                    Authority::open(crate::pki::Pair::at(&pki, name))?
                }
                _ => Authority::open_or_create(&pki, name, common_name)?,
            };
        }
        crate::pki::ensure_key(&pki.join(SERVICE_ACCOUNT_KEY))?;
        if start == Start::Found {
            self.encrypt_by_default(shared)?;
        }
        self.certify()?;
        let mut settings = self.own_settings(start)?;
        settings.extend(shared.settings_in(&self.dir)?);
        for (key, value) in &self.settings {
            settings.insert(key.as_str().into(), given_value(key, value)?.into());
        }
        let text = crate::yaml::encode(&settings).map_err(unwritable)?;
        let text =
            format!("# Written by `trireme init` or `trireme join`, once.\n{UNITS_NOTE}\n{text}");
        let path = self.config_file();
        files::create(&path, text.as_bytes(), files::PUBLIC).map_err(failed("create", &path))?;
        super::kubeconfigs::record(&self.dir, &self.api_url().to_string())?;
        validate(&super::settings(&self.dir)?)?;
        let path = self.kubeconfig();
        let text = self.administrator()?.text();
        files::replace(&path, text.as_bytes(), files::SECRET).map_err(failed("write", &path))
    }

    /// Creates a key for Secrets unless the operator has brought an encryption configuration.
    fn encrypt_by_default(&self, shared: &Shared) -> Result<(), MasterError> {
        let path = self.pki().join(ENCRYPTION_FILE);
        let mut given = (self.settings.iter().map(|(key, _)| key)).chain(shared.settings.keys());
        if path.exists() || given.any(|key| key == "encryption-provider-config") {
            return Ok(());
        }
        let text = crate::keys::encryption::initial();
        files::create(&path, &text, files::SECRET).map_err(failed("create", &path))
    }

    /// The settings that follow from this master's name, address and directory.
    pub(super) fn own_settings(&self, start: Start) -> Result<Mapping, MasterError> {
        let file = |name: &str| Some(self.pki().join(name));
        let everywhere = |port| match self.address.parse::<IpAddr>() {
            Ok(IpAddr::V6(_)) => Url::https("::", port),
            _ => Url::https("0.0.0.0", port),
        };
        let founder = InitialMember {
            name: self.name.clone(),
            url: self.peer_url(),
        };
        let (initial_cluster, join) = match start {
            Start::Found | Start::Restored => (vec![founder], Vec::new()),
            Start::Join(peers) => (Vec::new(), peers),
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
            initial_cluster,
            join,
            ..StoreConfig::default()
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
        let mut settings = differing(&store, &StoreConfig::default()).map_err(unwritable)?;
        settings.extend(differing(&api, &ApiConfig::default()).map_err(unwritable)?);
        let controllers = ControllersConfig {
            root_ca_file: file("api-ca.crt"),
            cluster_signing_cert_file: file("api-ca.crt"),
            cluster_signing_key_file: file("api-ca.key"),
            ..ControllersConfig::default()
        };
        let signing = differing(&controllers, &ControllersConfig::default());
        settings.extend(signing.map_err(unwritable)?);
        Ok(settings)
    }
}

/// Removes a tree of directories as far as it holds no files.
fn remove_empty(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_empty(&entry.path());
        }
    }
    let _ = fs::remove_dir(dir);
}

/// Keeps other commands from creating a master in `dir`.
fn lock(dir: &Path) -> Result<Flock<File>, MasterError> {
    let file = File::open(dir).map_err(failed("open", dir))?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|_| MasterError::Busy(dir.into()))
}

/// The value of a setting from the command line. A file must exist, and gets its absolute path, since the master
/// starts in another directory.
fn given_value(key: &str, value: &str) -> Result<String, MasterError> {
    if !names_file(key) || key == "member-file" {
        return Ok(value.into());
    }
    let path = shared::normalized(Path::new(value))?;
    File::open(&path).map_err(failed("read", &path))?;
    Ok(path.display().to_string())
}
