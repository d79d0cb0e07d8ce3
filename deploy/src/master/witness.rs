//! Creating the directory of a witness: its peer certificate and the store's settings, and none of the cluster's keys.

use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::Path;

use rustix::fs::{MemfdFlags, memfd_create};

use super::create::UNFINISHED;
use super::shared::names_file;
use super::{ENCRYPTION_FILE, Master, MasterError, Shared, Start, failed, unwritable};
use crate::config::{self, Declared, Sources, StoreConfig, UNITS_NOTE};
use crate::files;
use crate::join::bundle::Bundle;
use crate::pki::{AUTHORITY_LIFE, Authority, Pair, Request, Usage};
use crate::yaml::Mapping;

/// The settings in a witness's directory.
pub const WITNESS_FILE: &str = "store.yaml";
/// Its first line, which tells it from the file of a standalone store.
const HEADER: &str = "# Written by `trireme join --witness`, once.";

impl Master {
    /// Creates a witness instead of a master, from the bundle of a master.
    ///
    /// # Errors
    /// As [`Master::create`] and [`Master::peers_to_join`], or if a setting is not one of the store.
    pub fn join_as_witness(&self, bundle: &Bundle) -> Result<(), MasterError> {
        let start = Start::Join(self.peers_to_join(bundle)?);
        let path = self.dir.join(WITNESS_FILE);
        if path.exists() && !self.dir.join(UNFINISHED).exists() {
            return Err(MasterError::Exists(path));
        }
        self.check(&start)?;
        let settings = self.witness_settings(&bundle.shared, start.clone())?;
        let text = crate::yaml::encode(&settings).map_err(unwritable)?;
        let text = format!("{HEADER}\n{UNITS_NOTE}\n{text}");
        self.all_or_nothing(&start, |created| {
            self.certify_witness(&bundle.shared)?;
            if let Some(receipt) = bundle.shared.files.get(super::RECEIPT_FILE) {
                let path = self.dir.join(super::RECEIPT_FILE);
                files::create(&path, receipt, files::SECRET).map_err(failed("create", &path))?;
            }
            files::replace(&path, text.as_bytes(), files::PUBLIC)
                .map_err(failed("create", &path))?;
            created.push(path.clone());
            witness_settings(&self.dir)?;
            Ok(())
        })
    }

    fn witness_settings(&self, shared: &Shared, start: Start) -> Result<Mapping, MasterError> {
        let mut settings = self.own_settings(start)?;
        for (key, value) in shared.settings.iter().filter(|(key, _)| !names_file(key)) {
            settings.insert(key.clone(), value.clone());
        }
        let is_used = |key: &str| StoreConfig::setting(key).is_some_and(|it| !it.is_for_clients);
        settings.retain(|key, _| is_used(key));
        for (key, value) in &self.settings {
            settings.insert(key.as_str().into(), value.as_str().into());
        }
        settings.insert("witness".into(), true.into());
        Ok(settings)
    }

    /// The authority's key stays in memory. Without it the witness cannot renew its certificate, which therefore lasts
    /// as long as an authority.
    fn certify_witness(&self, shared: &Shared) -> Result<(), MasterError> {
        let file = |name: &str| {
            let missing = || MasterError::Settings(format!("the cluster's bundle lacks {name}"));
            shared.files.get(name).ok_or_else(missing)
        };
        let pki = self.pki();
        let cert = pki.join("peer-ca.crt");
        files::private_dir(&pki).map_err(failed("create", &pki))?;
        files::create(&cert, file("pki/peer-ca.crt")?, files::PUBLIC)
            .map_err(failed("create", &cert))?;
        let key = in_memory(file("pki/peer-ca.key")?);
        let key = key.map_err(failed("buffer", Path::new("peer-ca.key")))?;
        let authority = Authority::open(Pair {
            cert,
            key: format!("/proc/self/fd/{}", key.as_raw_fd()).into(),
        })?;
        let request = Request {
            life: AUTHORITY_LIFE,
            ..self.member(Usage::Peer)
        };
        authority.ensure(&pki, "peer", &request)?;
        Ok(())
    }
}

impl Shared {
    /// Whether the masters have a configuration for encryption at rest.
    pub fn has_encryption(&self) -> bool {
        self.files.contains_key(&format!("pki/{ENCRYPTION_FILE}"))
    }
}

/// Whether `join` has made a witness in `dir`.
pub fn is_witness(dir: &Path) -> bool {
    seams::read_text(&dir.join(WITNESS_FILE)).is_ok_and(|text| text.starts_with(HEADER))
}

/// The settings in the file of the witness in `dir`.
///
/// # Errors
/// If they cannot be read or are invalid.
pub fn witness_settings(dir: &Path) -> Result<StoreConfig, config::ConfigError> {
    config::load(&Sources {
        file: Some(dir.join(WITNESS_FILE)),
        ..Sources::default()
    })
}

fn in_memory(contents: &[u8]) -> std::io::Result<File> {
    let mut file = File::from(memfd_create("key", MemfdFlags::CLOEXEC)?);
    file.write_all(contents)?;
    Ok(file)
}
