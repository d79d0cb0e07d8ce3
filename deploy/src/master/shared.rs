//! The settings and files that are equal on all masters.
//!
//! `join` receives them from another master and a restore from a backup, so the serialized form is a stored
//! format: add fields with a default, and never change one.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf, absolute};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{ENCRYPTION_FILE, MasterError, failed, kubeconfigs, references};
use crate::config::{self, Declared, Scope, ServerConfig};
use crate::files;
use crate::keys::credentials;
use crate::pki::API_NAMES;

/// The settings whose built-in default is unsafe, and stays only for clusters that predate them, with their safe values.
/// A cluster without inherited settings starts with these, and unsetting one returns to it.
const SAFE_VALUES: [(&str, &str); 1] = [("network-policy", "enforce")];

/// Copies of files from outside a master's directory are below this one, under their original paths.
pub(crate) const COPIES: &str = "files";
pub(super) const ENCRYPTION_SETTING: &str = "encryption-provider-config";
pub(super) const MANIFESTS_SETTING: &str = "manifests-dir";
/// No configuration file is larger; the bound keeps a wrong path from filling the memory.
pub(crate) const FILE_MAX_BYTES: u64 = 16 << 20;

/// The settings and files that are equal on all masters. It holds private keys.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Shared {
    /// Contents by path below the master's directory, as they were saved: decode them before parsing.
    #[serde(with = "base64_values")]
    pub files: BTreeMap<String, Vec<u8>>,
    /// For each file that names others: the path as it is written there, and the key in `files`.
    pub references: BTreeMap<String, BTreeMap<String, String>>,
    /// Settings by name. The value of one that names a file is the key in `files`.
    pub settings: BTreeMap<String, Value>,
    /// The API's stable URL, if there is one.
    pub control_plane: Option<String>,
    /// Additional names in the API's serving certificate.
    pub names: Vec<String>,
    /// The API URLs of the master that it was read from. No master inherits them; a restore probes them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub read_from: Vec<String>,
}

impl Shared {
    /// The settings of a cluster that inherits none. The user's own override them.
    pub fn with_safe_values() -> Shared {
        let settings = SAFE_VALUES.map(|(key, value)| (key.into(), value.into()));
        Shared {
            settings: settings.into_iter().collect(),
            ..Shared::default()
        }
    }

    /// Collects it from the master in `dir`.
    ///
    /// # Errors
    /// If the settings, or a file that they name, cannot be read.
    pub fn read(dir: &Path) -> Result<Shared, MasterError> {
        let dir = &normalized(dir)?;
        let sources = super::sources(dir)?;
        let own: ServerConfig = config::load(&sources)?;
        let mut shared = Shared {
            control_plane: control_plane(dir, &own)?,
            names: additional_names(dir, &own)?,
            read_from: own
                .api
                .advertise_api_urls
                .iter()
                .map(ToString::to_string)
                .collect(),
            ..Shared::default()
        };
        // The last applied change is read before the settings, so it is never newer than they are.
        for name in credentials::shared_files().chain([super::change::APPLIED_FILE.to_string()]) {
            let path = dir.join(&name);
            match fs::read(&path) {
                Ok(contents) => drop(shared.files.insert(name, contents)),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(failed("read", &path)(error)),
            }
        }
        for (key, value) in config::given::<ServerConfig>(&sources)? {
            if !is_local(&key) {
                shared.set_from(Some(dir), &key, value)?;
            }
        }
        Ok(shared)
    }

    /// The contents of the encryption configuration, if there is one.
    pub fn encryption(&self) -> Option<&[u8]> {
        let file = self.files.get(&format!("pki/{ENCRYPTION_FILE}"));
        file.map(Vec::as_slice)
    }

    /// Sets a setting. If it names a file, the value is a path on this machine, and the file is read.
    ///
    /// # Errors
    /// If that file cannot be read.
    pub fn set(&mut self, key: &str, value: Value) -> Result<(), MasterError> {
        self.set_from(None, key, value)
    }

    /// As [`Shared::set`]; a file in `dir` keeps its place there.
    pub(crate) fn set_from(
        &mut self,
        dir: Option<&Path>,
        key: &str,
        mut value: Value,
    ) -> Result<(), MasterError> {
        if let Some(path) = value.as_str().filter(|_| names_file(key)) {
            let path = normalized(Path::new(path))?;
            if key == ENCRYPTION_SETTING {
                let name = format!("pki/{ENCRYPTION_FILE}");
                self.files.insert(name, read_bounded(&path)?);
                return Ok(());
            }
            value = Value::String(match key {
                MANIFESTS_SETTING => self.add_manifests(dir, &path)?,
                _ => self.add_file(dir, &path)?,
            });
        }
        self.settings.insert(key.to_string(), value);
        Ok(())
    }

    /// Adds a file and those that it names. Returns its key.
    fn add_file(&mut self, dir: Option<&Path>, path: &Path) -> Result<String, MasterError> {
        let key = key_of(dir, path);
        if self.files.contains_key(&key) {
            return Ok(key);
        }
        let contents = read_bounded(path)?;
        let named = references::find(&contents);
        self.files.insert(key.clone(), contents);
        for written in named {
            let target = self.add_file(dir, &beside(path, &written)?)?;
            let references = self.references.entry(key.clone()).or_default();
            references.insert(written, target);
        }
        Ok(key)
    }

    /// A master whose directory of manifests was empty would delete their objects when it became the leader.
    fn add_manifests(&mut self, dir: Option<&Path>, path: &Path) -> Result<String, MasterError> {
        for file in manifests(path)? {
            self.files.insert(key_of(dir, &file), read_bounded(&file)?);
        }
        Ok(key_of(dir, path))
    }

    /// The settings of a master whose files are in `dir`.
    pub(super) fn settings_in(&self, dir: &Path) -> Result<BTreeMap<String, Value>, MasterError> {
        let mut settings = self.settings.clone();
        config::migrate(&mut settings);
        for (key, value) in &mut settings {
            if let Some(name) = value.as_str().filter(|_| names_file(key)) {
                *value = Value::String(below(dir, name)?.display().to_string());
            }
        }
        Ok(settings)
    }

    /// Writes the files below `dir`, and adds to `created` those that were not there. It overwrites nothing.
    pub(super) fn install(
        &self,
        dir: &Path,
        created: &mut Vec<PathBuf>,
    ) -> Result<(), MasterError> {
        if let Some(name) = self.settings.get(MANIFESTS_SETTING).and_then(Value::as_str) {
            let path = below(dir, name)?;
            files::private_dir(&path).map_err(failed("create", &path))?;
        }
        for (name, contents) in &self.files {
            let path = below(dir, name)?;
            let mut moved = BTreeMap::new();
            for (written, target) in self.references.get(name).into_iter().flatten() {
                let target = below(dir, target)?;
                if beside(&path, written)? != target {
                    moved.insert(written.clone(), target.display().to_string());
                }
            }
            let contents = references::replace(contents, &moved).map_err(super::unwritable)?;
            let mode = match name.ends_with(".crt") {
                true => files::PUBLIC,
                false => files::SECRET,
            };
            let written = files::private_dir(path.parent().unwrap_or(dir))
                .and_then(|()| files::create(&path, &contents, mode));
            match written {
                Ok(()) => created.push(path),
                Err(error) if error.kind() != ErrorKind::AlreadyExists => {
                    return Err(failed("create", &path)(error));
                }
                Err(_) if read_bounded(&path)? == contents => {}
                Err(_) => return Err(MasterError::Differs(path)),
            }
        }
        Ok(())
    }
}

/// Keeps keys out of logs.
impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared")
            .field("files", &self.files.keys())
            .field("settings", &self.settings.keys())
            .finish_non_exhaustive()
    }
}

/// The value that replaces a setting when it is unset, if its built-in default is unsafe.
pub fn safe_value(key: &str) -> Option<Value> {
    let (_, value) = SAFE_VALUES.iter().find(|(safe, _)| *safe == key)?;
    Some(Value::from(*value))
}

/// Whether a setting describes one machine. All others are shared.
pub(crate) fn is_local(key: &str) -> bool {
    ServerConfig::setting(key).is_some_and(|setting| setting.scope == Scope::Local)
}

/// Whether the value of a setting is the path of an input file or directory.
pub(crate) fn names_file(key: &str) -> bool {
    let suffixes = ["-file", "-config", "-certificate-authority"];
    // `runtime-config` is a list of API versions.
    key == MANIFESTS_SETTING
        || (key != "runtime-config" && suffixes.iter().any(|suffix| key.ends_with(suffix)))
}

/// The API's URL, unless that is the master itself.
fn control_plane(dir: &Path, own: &ServerConfig) -> Result<Option<String>, MasterError> {
    let server = Some(kubeconfigs::api_url(dir, own)?);
    let urls = &own.api.advertise_api_urls;
    Ok(server.filter(|server| urls.iter().all(|url| url.to_string() != *server)))
}

/// The names in the API's certificate that neither every master has nor belong to this one.
fn additional_names(dir: &Path, own: &ServerConfig) -> Result<Vec<String>, MasterError> {
    let pki = dir.join("pki");
    if !pki.join("api.crt").exists() {
        return Ok(Vec::new());
    }
    let mut names = super::authorities::alternative_names(&pki.join("api.crt"))?;
    let hosts = own.api.advertise_api_urls.iter().map(|url| &*url.host);
    let usual = hosts.chain(API_NAMES).chain(super::LOOPBACK_NAMES);
    let usual: Vec<&str> = usual.chain([&*own.store.name]).collect();
    names.retain(|name| !usual.contains(&name.as_str()));
    Ok(names)
}

/// The manifests in a directory, by name.
pub(super) fn manifests(dir: &Path) -> Result<Vec<PathBuf>, MasterError> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).map_err(failed("read", dir))? {
        let file = entry.map_err(failed("read", dir))?.path();
        if api::codec::is_manifest(&file) && file.is_file() {
            files.push(file);
        }
    }
    files.sort();
    Ok(files)
}

pub(crate) fn read_bounded(path: &Path) -> Result<Vec<u8>, MasterError> {
    files::read_bounded(path, FILE_MAX_BYTES).map_err(failed("read", path))
}

/// The key in [`Shared::files`] of a normalized path.
fn key_of(dir: Option<&Path>, path: &Path) -> String {
    match dir.and_then(|dir| path.strip_prefix(dir).ok()) {
        Some(inside) if inside != Path::new("") => inside.display().to_string(),
        _ => format!("{COPIES}{}", path.display()),
    }
}

/// The path of a key. Keys come from other machines, and must not lead out of the directory.
fn below(dir: &Path, key: &str) -> Result<PathBuf, MasterError> {
    let mut parts = Path::new(key).components();
    match !key.is_empty() && parts.all(|part| matches!(part, Component::Normal(_))) {
        true => Ok(dir.join(key)),
        false => Err(MasterError::Settings(format!("{key:?} is not a file name"))),
    }
}

/// The path that is written in a file; a relative one starts at the file's directory.
pub(super) fn beside(file: &Path, written: &str) -> Result<PathBuf, MasterError> {
    normalized(&file.parent().unwrap_or(file).join(written))
}

/// The absolute path without `.` and `..`.
pub(crate) fn normalized(path: &Path) -> Result<PathBuf, MasterError> {
    let mut normal = PathBuf::new();
    for part in absolute(path).map_err(failed("find", path))?.components() {
        match part {
            Component::ParentDir => drop(normal.pop()),
            part => normal.push(part),
        }
    }
    Ok(normal)
}

mod base64_values {
    use std::collections::BTreeMap;

    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    type Files = BTreeMap<String, Vec<u8>>;

    pub(super) fn serialize<S: Serializer>(files: &Files, out: S) -> Result<S::Ok, S::Error> {
        let encoded = files
            .iter()
            .map(|(name, file)| (name, STANDARD.encode(file)));
        out.collect_map(encoded)
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Files, D::Error> {
        let encoded = BTreeMap::<String, String>::deserialize(from)?.into_iter();
        encoded
            .map(|(name, file)| Ok((name, STANDARD.decode(file).map_err(D::Error::custom)?)))
            .collect()
    }
}
