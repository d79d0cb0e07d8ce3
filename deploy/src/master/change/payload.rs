//! The new value of one setting with the files that it names, on its way through the store.
//!
//! Whoever writes the store can move a sealed value, so each names its [`Slot`] as a further setting. Release 0.2.0
//! ignores that setting, and keeps it when it reseals the value.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::Value;

use super::ChangeError;
use super::rollout::Version;
use super::snapshot::managed_name;
use crate::backup::{SealedKeys, Secret};
use crate::master::Shared;
use crate::master::shared::{COPIES, MANIFESTS_SETTING, names_file};

/// The setting that names the slot. The values of 0.2.0 lack it.
const SEALED_FOR: &str = "sealed-for";
/// The setting that must withstand a writer of the store. No release that has it stores a value without a slot.
const NEEDS_SLOT: &str = "upgrade-public-keys";

/// The place of a value in the store. A master applies only versions above its own, so it applies a slot once.
#[derive(Debug, Clone)]
pub struct Slot {
    /// The cluster's ID. A restore changes it, and masters then count versions from 0.
    pub cluster: u64,
    /// The setting.
    pub key: String,
    /// The change.
    pub version: Version,
}

/// A [`Shared`] with one setting, or with none for a removal. It may hold credentials.
#[derive(Debug, Clone, Default)]
pub struct Payload(Shared);

impl Slot {
    /// A stored format.
    fn name(&self) -> Value {
        format!("{:016x}/{}/{}", self.cluster, self.key, self.version).into()
    }
}

impl Payload {
    /// Reads the files that the value names. Those that the master in `dir` renews itself are not copied.
    ///
    /// # Errors
    /// If one cannot be read.
    pub fn read(dir: &Path, key: &str, value: Option<Value>) -> Result<Payload, ChangeError> {
        let mut shared = Shared::default();
        if let Some(value) = value {
            if names_file(key) && value.as_str() == Some("") {
                return Err(ChangeError::EmptyPath);
            }
            shared.set(key, value)?;
        }
        let mut managed = BTreeMap::new();
        for file in shared.files.keys() {
            let path = Path::new(file.strip_prefix(COPIES).unwrap_or(file));
            if let Some(name) = managed_name(dir, path)? {
                managed.insert(file.clone(), format!("pki/{name}"));
            }
        }
        shared.files.retain(|file, _| !managed.contains_key(file));
        Ok(Payload(renamed(&shared, &managed)))
    }

    /// The size of its files.
    pub fn bytes(&self) -> usize {
        self.0.files.values().map(Vec::len).sum()
    }

    /// The value for this slot and no other.
    #[must_use]
    pub fn bound_to(&self, slot: &Slot) -> Payload {
        let mut shared = self.0.clone();
        shared.settings.insert(SEALED_FOR.into(), slot.name());
        Payload(shared)
    }

    /// Encrypts it as the keys in a backup are.
    ///
    /// # Errors
    /// If the system has no randomness.
    pub fn seal(&self, secret: &Secret) -> Result<Vec<u8>, ChangeError> {
        Ok(SealedKeys::seal(&self.0, secret)?.as_bytes().to_vec())
    }

    /// Decrypts it with the current or a former secret of the master in `dir`, and returns that secret too.
    ///
    /// # Errors
    /// If it is damaged or not for this slot, or the master lacks the secret.
    pub fn open(
        dir: &Path,
        slot: &Slot,
        sealed: Vec<u8>,
    ) -> Result<(Payload, Secret), ChangeError> {
        let sealed = SealedKeys::from_bytes(sealed)?;
        let (id, mut secret) = (sealed.secret_id(), Secret::ensure(dir)?);
        if secret.id() != id {
            let kept = Secret::kept(dir)?.into_iter().find(|kept| kept.id() == id);
            secret = kept.ok_or(ChangeError::UnknownSecret(id))?;
        }
        let payload = Payload(sealed.open(&secret)?);
        match payload.belongs_in(slot) {
            true => Ok((payload, secret)),
            false => Err(ChangeError::Replayed),
        }
    }

    fn belongs_in(&self, slot: &Slot) -> bool {
        let settings = &self.0.settings;
        match settings.get(SEALED_FOR) {
            Some(name) => *name == slot.name(),
            None => slot.key != NEEDS_SLOT && settings.keys().all(|key| *key == slot.key),
        }
    }

    /// The setting with all its files directly in the directory `home`.
    pub(super) fn placed_in(&self, home: &str) -> Shared {
        let mut names = BTreeMap::new();
        for file in self.0.files.keys() {
            let mut name = file.rsplit('/').next().unwrap_or(file).to_string();
            while names
                .values()
                .any(|taken| *taken == format!("{home}/{name}"))
            {
                name.insert(0, '_');
            }
            names.insert(file.clone(), format!("{home}/{name}"));
        }
        let manifests = self
            .0
            .settings
            .get(MANIFESTS_SETTING)
            .and_then(Value::as_str);
        names.extend(manifests.map(|dir| (dir.to_string(), home.to_string())));
        renamed(&self.0, &names)
    }
}

fn renamed(shared: &Shared, names: &BTreeMap<String, String>) -> Shared {
    let rename = |file: &String| names.get(file).unwrap_or(file).clone();
    let mut renamed = Shared::default();
    for (file, contents) in &shared.files {
        renamed.files.insert(rename(file), contents.clone());
    }
    for (file, named) in &shared.references {
        let named = named
            .iter()
            .map(|(written, target)| (written.clone(), rename(target)));
        renamed.references.insert(rename(file), named.collect());
    }
    for (key, value) in &shared.settings {
        let value = match value {
            Value::String(file) if names_file(key) => rename(file).into(),
            value => value.clone(),
        };
        renamed.settings.insert(key.clone(), value);
    }
    renamed
}
