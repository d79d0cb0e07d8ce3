//! The key material that a master holds, in `keyring.json`. The files that servers read are derived from it.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use super::ring::{Kind, Ring};
use super::{KeyError, read, write};
use crate::files;

/// The file's name in the directory of certificates.
pub const FILE: &str = "keyring.json";
/// Backup secrets have their own file: backups include [`FILE`], and earlier releases reject unknown kinds in it.
const BACKUP_FILE: &str = "backup-keyring.json";
const FORMAT: u32 = 1;

/// The name of a key: the start of its digest.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyId(String);

/// One generation of keys of one kind, by the names of its parts.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Material(BTreeMap<String, String>);

/// Generations by their names.
pub type Keys = BTreeMap<KeyId, Material>;

/// The contents of the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keyring {
    format: u32,
    kinds: BTreeMap<Kind, Held>,
}

/// The keys of one kind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// Those of the ring, and any that were created or received for a later one.
    pub keys: Keys,
    /// The last ring that was installed completely.
    pub installed: Option<Ring>,
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl<I: IntoIterator<Item = (String, String)>> From<I> for Material {
    fn from(parts: I) -> Material {
        Material(parts.into_iter().collect())
    }
}

/// Keeps keys out of logs.
impl fmt::Debug for Material {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Material({})", self.id())
    }
}

impl Material {
    /// Its name.
    pub fn id(&self) -> KeyId {
        let mut digest = Context::new(&SHA256);
        for text in self.0.iter().flat_map(|(name, part)| [name, part]) {
            digest.update(&(text.len() as u64).to_be_bytes());
            digest.update(text.as_bytes());
        }
        KeyId(hex::encode(&digest.finish().as_ref()[..8]))
    }

    /// One part, such as `api-ca.crt`.
    pub fn part(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }
}

impl Held {
    /// Adds a generation and returns its name.
    pub fn insert(&mut self, material: Material) -> KeyId {
        let id = material.id();
        self.keys.insert(id.clone(), material);
        id
    }

    /// One generation.
    ///
    /// # Errors
    /// If it is not held.
    pub fn get(&self, id: &KeyId) -> Result<&Material, KeyError> {
        let missing = || KeyError::Invalid(format!("this master does not hold the key {id}"));
        self.keys.get(id).ok_or_else(missing)
    }

    /// Whether it has all keys of a ring.
    pub fn has_all(&self, ring: &Ring) -> bool {
        ring.keys.iter().all(|id| self.keys.contains_key(id))
    }
}

impl Keyring {
    /// Reads the keys of one kind; none if the file does not exist.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn load(pki: &Path, kind: Kind) -> Result<Held, KeyError> {
        Ok(Keyring::open(pki, kind)?
            .kinds
            .remove(&kind)
            .unwrap_or_default())
    }

    /// Stores the keys of one kind durably.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub fn save(pki: &Path, kind: Kind, held: Held) -> Result<(), KeyError> {
        let mut keyring = Keyring::open(pki, kind)?;
        keyring.kinds.insert(kind, held);
        let text = serde_json::to_vec_pretty(&keyring);
        let text = text.map_err(|error| KeyError::Invalid(error.to_string()))?;
        write(&Keyring::path(pki, kind), &text, files::SECRET).map(drop)
    }

    fn path(pki: &Path, kind: Kind) -> PathBuf {
        pki.join(match kind {
            Kind::Secrets | Kind::Authorities => FILE,
            Kind::BackupSecret => BACKUP_FILE,
        })
    }

    fn open(pki: &Path, kind: Kind) -> Result<Keyring, KeyError> {
        let path = Keyring::path(pki, kind);
        let Some(text) = read(&path)? else {
            return Ok(Keyring {
                format: FORMAT,
                kinds: BTreeMap::new(),
            });
        };
        // The parser's message may quote a key.
        match serde_json::from_slice::<Keyring>(&text) {
            Ok(keyring) if keyring.format == FORMAT => Ok(keyring),
            _ => Err(KeyError::Invalid(format!(
                "{} is damaged or from a later release; if you remove it, the keys are fetched from another master",
                path.display()
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read_and_a_damaged_file_is_never_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let stored = r#"{"format":1,"kinds":{"secrets":{"keys":{"1d29f3a7fc9f9e0c":{"secretbox":"AA=="}},"installed":null}}}"#;
        std::fs::write(dir.path().join(FILE), stored).unwrap();
        let held = Keyring::load(dir.path(), Kind::Secrets).unwrap();
        let (id, material) = held.keys.first_key_value().unwrap();
        assert_eq!(material.id(), *id, "stored names depend on the digest");

        std::fs::write(dir.path().join(FILE), &stored[..40]).unwrap();
        assert!(Keyring::load(dir.path(), Kind::Secrets).is_err());
        assert!(Keyring::save(dir.path(), Kind::Authorities, Held::default()).is_err());
    }
}
