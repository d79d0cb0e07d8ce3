//! One master's side of a ring: its keyring and its files. All calls block.

use std::path::{Path, PathBuf};

use raft_store::member::Countersigning;

use super::authorities::{API_CERTIFICATE, API_KEY, SERVICE_ACCOUNT_KEY};
use super::encryption::{self, Found};
use super::inventory::{self, Inventory};
use super::keyring::{Held, KeyId, Keyring, Keys, Material};
use super::ring::{Kind, Phase, Ring};
use super::{KeyError, authorities, backup_secret, read, write};
use crate::config::{ApiConfig, ServerConfig};
use crate::files;
use crate::pki::ledger::Ledger;
use crate::pki::rotation::keys_of;

/// Holds the ID of the store member for which the files were last brought up to date.
const SYNCED_FILE: &str = "keyring.member";

/// A master that `trireme init` or `trireme join` set up.
#[derive(Debug, Clone)]
pub struct Local {
    dir: PathBuf,
    pki: PathBuf,
    settings_file: Option<PathBuf>,
    config: ServerConfig,
    authorities_refusal: Option<String>,
}

/// A master's position regarding one ring.
#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "short-lived, and never stored in a collection"
)]
pub enum Position {
    /// It cannot take part, for this reason.
    Refuses(String),
    /// It holds these keys; and, if the ring is about to adopt keys, has those of `found` in its files.
    Holds {
        /// The keyring.
        held: Held,
        /// The keys in the files.
        found: Option<Ring>,
    },
}

/// The directory of certificates of a master that issues its own.
pub fn managed_pki(api: &ApiConfig) -> Option<&Path> {
    let files = [&api.tls_cert_file, &api.api_client_ca_file].into_iter();
    let mut dirs = files.flatten().filter_map(|file| file.parent());
    dirs.find(|pki| pki.ends_with("pki") && Ledger::exists(pki))
}

impl Local {
    /// The master with these settings, which come from `settings_file`; `None` unless it issues its own certificates.
    pub fn of(config: &ServerConfig, settings_file: Option<&Path>) -> Option<Local> {
        let pki = managed_pki(&config.api)?;
        Some(Local {
            dir: pki.parent()?.into(),
            pki: pki.into(),
            settings_file: settings_file.map(Into::into),
            config: config.clone(),
            authorities_refusal: authorities::refusal(pki, config),
        })
    }

    /// Its directory of certificates.
    pub fn pki(&self) -> &Path {
        &self.pki
    }

    /// Its encryption configuration.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn encryption(&self) -> Result<Found, KeyError> {
        encryption::find(&self.pki, self.encryption_setting())
    }

    fn encryption_setting(&self) -> Option<&Path> {
        self.config.api.encryption_provider_config.as_deref()
    }

    /// Compares it with the list of credentials. `variables` are the names of those of its process, and `active` is the
    /// generation of authorities that signs, if it has a ring.
    pub fn inventory(&self, variables: &[String], active: Option<&Material>) -> Inventory {
        inventory::take(&self.dir, &self.config, variables, active)
    }

    /// Makes the store's login tokens depend on the service account key, so that they follow its rotation. `None` if
    /// this master cannot take part in one.
    pub fn countersigning(&self) -> Option<Countersigning> {
        self.authorities_refusal.is_none().then(|| Countersigning {
            key_file: self.pki.join(SERVICE_ACCOUNT_KEY),
            // Until a rotation nobody is shut out, and tokens from before an upgrade stay valid.
            is_required: !authorities::is_first_generation(&self.pki),
        })
    }

    /// The key with which it signs transfers, as PEM.
    ///
    /// # Errors
    /// If it has none.
    pub fn peer_key(&self) -> Result<Vec<u8>, KeyError> {
        let file = self.config.store.peer_key_file.as_deref();
        let key = file.map(read).transpose()?.flatten();
        key.ok_or_else(|| KeyError::Invalid("peer-key-file is not set or does not exist".into()))
    }

    /// The keys of all CAs of the API, as PEM. `None` if its settings name other files, or the operator has added a CA
    /// whose key it does not hold.
    ///
    /// # Errors
    /// If a file cannot be read. The keyring is needed only if there are other CAs than the active one.
    pub fn api_ca_keys(&self) -> Result<Option<Vec<String>>, KeyError> {
        if self.authorities_refusal.is_some() {
            return Ok(None);
        }
        let active = read(&self.pki.join(API_KEY))?.unwrap_or_default();
        let active = String::from_utf8_lossy(&active);
        let Some(bundle) = read(&self.pki.join(API_CERTIFICATE))? else {
            return Ok(None);
        };
        if let Some(keys) = keys_of(&bundle, &[&active]) {
            return Ok(Some(keys));
        }
        let held = Keyring::load(&self.pki, Kind::Authorities)?;
        let held = held.keys.values().filter_map(|one| one.part(API_KEY));
        let candidates: Vec<&str> = [&*active].into_iter().chain(held).collect();
        Ok(keys_of(&bundle, &candidates))
    }

    /// Examines the master, and takes the keys that the ring needs from its files into the keyring.
    ///
    /// # Errors
    /// If a file cannot be read or written.
    pub fn position(&self, kind: Kind, ring: &Ring) -> Result<Position, KeyError> {
        let is_adopting = ring.phase == Phase::Prepare && ring.keys.is_empty();
        let (found, in_files) = match (kind, &self.authorities_refusal) {
            (Kind::Secrets, _) => match self.encryption()? {
                Found::Own(path) => {
                    let why = format!(
                        "it has its own encryption configuration, {}",
                        path.display()
                    );
                    return Ok(Position::Refuses(why));
                }
                Found::Managed(..)
                    if self.encryption_setting().is_none() && self.settings_file.is_none() =>
                {
                    return Ok(Position::Refuses("it was started without --config".into()));
                }
                Found::Managed(found, held) => (found, held),
            },
            (Kind::Authorities, Some(why)) => return Ok(Position::Refuses(why.clone())),
            (Kind::Authorities, None) if is_adopting => {
                let mut held = Held::default();
                let id = held.insert(authorities::import(&self.pki)?);
                (Ring::of(vec![id.clone()], Some(id)), held)
            }
            (Kind::Authorities, None) | (Kind::BackupSecret, _) => Default::default(),
        };
        let needed = in_files.keys.into_iter();
        let needed = needed.filter(|(id, _)| is_adopting || ring.keys.contains(id));
        Ok(Position::Holds {
            held: self.receive(kind, needed.collect())?,
            found: is_adopting.then_some(found),
        })
    }

    /// Adds keys to the keyring, and returns all that it has.
    ///
    /// # Errors
    /// If it cannot be read or written.
    pub fn receive(&self, kind: Kind, keys: Keys) -> Result<Held, KeyError> {
        let mut held = Keyring::load(&self.pki, kind)?;
        if keys.keys().any(|id| !held.keys.contains_key(id)) {
            held.keys.extend(keys);
            Keyring::save(&self.pki, kind, held.clone())?;
        }
        Ok(held)
    }

    /// Creates a key and stores it durably. `now` is in Unix seconds.
    ///
    /// # Errors
    /// If it cannot be created or stored.
    pub fn generate(&self, kind: Kind, now: i64) -> Result<KeyId, KeyError> {
        let material = match kind {
            Kind::Secrets => encryption::generate(),
            Kind::Authorities => {
                authorities::generate(now, authorities::token_algorithm(&self.pki)?)?
            }
            Kind::BackupSecret => backup_secret::generate(),
        };
        let id = material.id();
        self.receive(kind, Keys::from([(id.clone(), material)]))?;
        Ok(id)
    }

    /// Brings the files to a ring, all of whose keys are held. Returns whether a certificate file has changed.
    ///
    /// # Errors
    /// If a file cannot be read or written.
    pub fn install(&self, kind: Kind, ring: &Ring) -> Result<bool, KeyError> {
        let mut held = Keyring::load(&self.pki, kind)?;
        let is_installed = held.installed.as_ref() == Some(ring);
        let changed = match kind {
            _ if ring.keys.is_empty() => return Ok(false),
            Kind::Secrets => {
                encryption::install(&self.pki, ring, &held)?;
                if let (None, Some(file)) = (self.encryption_setting(), &self.settings_file) {
                    encryption::add_setting(file, &self.pki)?;
                }
                false
            }
            Kind::BackupSecret => {
                backup_secret::install(&self.dir, ring, &held)?;
                false
            }
            // Between rotations the files are the operator's to change.
            Kind::Authorities if is_installed && ring.keys.len() == 1 => false,
            Kind::Authorities => authorities::install(&self.dir, ring, &held)?,
        };
        if !is_installed {
            // In other phases it may hold a key that the next ring will name.
            if matches!(ring.phase, Phase::Drop | Phase::Idle) {
                held.keys.retain(|id, _| ring.keys.contains(id));
            }
            if ring.phase == Phase::Drop {
                self.remove_leftovers()?;
            }
            held.installed = Some(ring.clone());
            Keyring::save(&self.pki, kind, held)?;
        }
        Ok(changed)
    }

    /// Removes the temporary files of writes that a crash cut off: they may hold previous keys.
    fn remove_leftovers(&self) -> Result<(), KeyError> {
        let remove = || {
            for entry in std::fs::read_dir(&self.pki)? {
                let path = entry?.path();
                if path.extension().is_some_and(|extension| extension == "tmp") {
                    files::gone(std::fs::remove_file(path))?;
                }
            }
            Ok(())
        };
        remove().map_err(|source| KeyError::File {
            action: "write",
            path: self.pki.clone(),
            source,
        })
    }

    /// The ring with which a restored or recovered cluster continues; `None` if its keys were never rotated. The one
    /// in the restored store may be older than the files.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn resumed(&self, kind: Kind) -> Result<Option<Ring>, KeyError> {
        let installed = Keyring::load(&self.pki, kind)?.installed;
        if kind != Kind::Secrets || installed.is_none() {
            return Ok(installed);
        }
        Ok(match self.encryption()? {
            Found::Managed(found, _) => Some(found),
            Found::Own(_) => None,
        })
    }

    /// Whether the files have ever been brought up to date for this store member.
    ///
    /// # Errors
    /// If the record cannot be read.
    pub fn is_synced(&self, member: u64) -> Result<bool, KeyError> {
        Ok(read(&self.pki.join(SYNCED_FILE))? == Some(format!("{member:016x}\n").into_bytes()))
    }

    /// Records that they have.
    ///
    /// # Errors
    /// If the record cannot be written.
    pub fn set_synced(&self, member: u64) -> Result<(), KeyError> {
        let text = format!("{member:016x}\n");
        write(&self.pki.join(SYNCED_FILE), text.as_bytes(), files::PUBLIC).map(drop)
    }
}
