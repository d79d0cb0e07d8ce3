//! A master's shared settings in a form that can be compared: canonical values, and digests in place of files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::rules;
use crate::backup::Secret;
use crate::config::{self, ConfigError, Declared, ServerConfig, Sources};
use crate::keys::credentials;
use crate::master::shared::{
    ENCRYPTION_SETTING, MANIFESTS_SETTING, beside, is_local, manifests, names_file, normalized,
    read_bounded,
};
use crate::master::{MasterError, references, unwritable};
use crate::pki::front_proxy;
use crate::pki::ledger::Ledger;

/// Real chains have four files. The bound ends a cycle.
const DEPTH_MAX: usize = 8;

/// One setting of one master. It is part of a stored format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Setting {
    /// The effective value; empty if there is none.
    pub value: String,
    /// Whether the value is not just the default.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_set: bool,
    /// For a file: identifies its contents and those of the files that it names, wherever they are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
}

/// The shared settings of a master at one time.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    settings: BTreeMap<String, Setting>,
    /// The settings whose files may change without a restart.
    reloaded: BTreeSet<String>,
    /// The files and directories that the settings name.
    pub paths: BTreeSet<PathBuf>,
    /// The size of the files.
    pub bytes: usize,
    /// Why one of them cannot be read.
    pub problem: Option<String>,
}

impl Setting {
    /// Equal for masters that behave alike.
    pub fn identity(&self) -> &str {
        self.digest.as_deref().unwrap_or(&self.value)
    }
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.digest {
            Some(digest) => write!(f, "contents {digest}"),
            None if self.value.is_empty() => f.write_str("none"),
            None => write!(f, "{:?}", self.value),
        }
    }
}

impl Snapshot {
    /// Loads the settings of the master in `dir`, and reads their files.
    pub(super) fn take(
        dir: &Path,
        sources: &Sources,
    ) -> Result<(ServerConfig, Snapshot), ConfigError> {
        let config: ServerConfig = config::load(sources)?;
        let given = config::given::<ServerConfig>(sources)?;
        let mut snapshot = Snapshot::default();
        for (key, value) in config::listed(&config) {
            if is_local(&key) {
                continue;
            }
            let is_file = names_file(&key) && !value.is_empty();
            let digest = is_file.then(|| snapshot.digest(dir, &key, Path::new(&value)));
            let digest = digest.transpose().unwrap_or_else(|error| {
                snapshot.problem = Some(format!("{key}: {}", seams::error_chain(&error)));
                None
            });
            let is_set = given.contains_key(key.as_str());
            snapshot.settings.insert(
                key,
                Setting {
                    value,
                    is_set,
                    digest,
                },
            );
        }
        Ok((config, snapshot))
    }

    /// Whether this is a shared setting that is not just the default.
    pub fn is_set(&self, key: &str) -> bool {
        self.settings.get(key).is_some_and(|setting| setting.is_set)
    }

    /// Whether a master behaves differently with the value that the setting has in `other`.
    pub fn differs_in(&self, key: &str, other: &Snapshot) -> bool {
        let [own, other] = [self, other].map(|it| it.settings.get(key).map(Setting::identity));
        own != other
    }

    /// The settings for the store. The digests are keyed, so that a copy of the store gives no way to guess a token.
    pub fn published(&self, secret: &Secret) -> BTreeMap<String, Setting> {
        let mut settings = self.settings.clone();
        for digest in settings.values_mut().filter_map(|one| one.digest.as_mut()) {
            *digest = hex::encode(&secret.derive(&format!("settings digest {digest}"))[..8]);
        }
        settings
    }

    /// The settings for which a master that started with `running` must restart.
    pub fn needing_restart(&self, running: &Snapshot) -> Vec<String> {
        let has_changed = |(key, now): &(&String, &Setting)| {
            running.settings.get(*key).is_none_or(|then| {
                then.value != now.value
                    || (then.digest != now.digest && !self.reloaded.contains(*key))
            })
        };
        let changed = self.settings.iter().filter(has_changed).map(|(key, _)| key);
        // `secrets enable` adds this one to a running master.
        changed
            .filter(|key| *key != ENCRYPTION_SETTING && !rules::is_live(key))
            .cloned()
            .collect()
    }

    fn digest(&mut self, dir: &Path, key: &str, path: &Path) -> Result<String, MasterError> {
        let path = normalized(path)?;
        self.paths.insert(path.clone());
        let managed = managed_name(dir, &path)?;
        if managed.is_some() || ServerConfig::setting(key).is_some_and(|it| it.is_reloaded) {
            self.reloaded.insert(key.into());
        }
        // Masters may have different front proxies.
        if managed.is_some_and(|name| {
            credentials::is_shared(name) && !name.starts_with(front_proxy::AUTHORITY)
        }) {
            return Ok(hash(&self.read(&path)?));
        }
        if key != MANIFESTS_SETTING {
            return self.file_digest(dir, &path, 0);
        }
        let mut listing = Vec::new();
        for file in manifests(&path)? {
            self.paths.insert(file.clone());
            listing.extend(file.file_name().unwrap_or_default().as_encoded_bytes());
            listing.extend(hash(&self.read(&file)?).bytes());
        }
        Ok(hash(&listing))
    }

    fn read(&mut self, path: &Path) -> Result<Vec<u8>, MasterError> {
        read_bounded(path).inspect(|contents| self.bytes += contents.len())
    }

    fn file_digest(
        &mut self,
        dir: &Path,
        path: &Path,
        depth: usize,
    ) -> Result<String, MasterError> {
        if let Some(name) = managed_name(dir, path)? {
            return Ok(name.into());
        }
        if depth > DEPTH_MAX {
            let cycle = std::io::Error::other("the files name each other in a cycle");
            return Err(crate::master::failed("read", path)(cycle));
        }
        self.paths.insert(path.into());
        let (contents, mut named) = (self.read(path)?, BTreeMap::new());
        for written in BTreeSet::from_iter(references::find(&contents)) {
            let digest = self.file_digest(dir, &beside(path, &written)?, depth + 1)?;
            named.insert(written, digest);
        }
        Ok(hash(
            &references::replace(&contents, &named).map_err(unwritable)?,
        ))
    }
}

/// The file's name, if every master has it in `pki` and renews or rotates it there.
pub(super) fn managed_name<'a>(dir: &Path, path: &'a Path) -> Result<Option<&'a str>, MasterError> {
    let (pki, real) = (dir.join("pki"), |path: &Path| fs::canonicalize(path).ok());
    let name = path.file_name().and_then(|name| name.to_str());
    let Some(name) = name.filter(|_| path.parent().and_then(real) == real(&pki)) else {
        return Ok(None);
    };
    let stem = name.trim_end_matches(".crt").trim_end_matches(".key");
    let is_managed = credentials::is_shared(name) || Ledger::open(&pki)?.request(stem).is_some();
    Ok(is_managed.then_some(name))
}

fn hash(bytes: &[u8]) -> String {
    hex::encode(digest(&SHA256, bytes))
}
