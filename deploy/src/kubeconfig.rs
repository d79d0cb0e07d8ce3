//! Kubeconfigs: written anew, merged into the file that somebody has already, and asked for servers.
//! Their meaning is `api::kubeconfig`'s matter; editing keeps the fields that it does not know.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::codec::yaml::Scalars;
pub use api::kubeconfig::Server;
use api::kubeconfig::{Kubeconfig, master_entry};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use thiserror::Error;

use crate::files;
use crate::yaml::{self, Mapping};

/// Why a kubeconfig could not be written.
#[derive(Debug, Error)]
pub enum KubeconfigError {
    /// What is there is not a kubeconfig.
    #[error("{path} is not a kubeconfig: {message}")]
    Content {
        /// The file.
        path: String,
        /// What is wrong.
        message: String,
    },
    /// The file could not be read or written.
    #[error("cannot {action} {path}")]
    File {
        /// What was tried.
        action: &'static str,
        /// The file.
        path: String,
        /// Why it failed.
        source: io::Error,
    },
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> KubeconfigError {
    let path = path.display().to_string();
    move |source| KubeconfigError::File {
        action,
        path,
        source,
    }
}

/// The servers of a context's cluster, or of the current one's: the server that it names, then the
/// other masters, if Trireme wrote entries for them.
///
/// # Errors
/// If the file cannot be read or has no such context.
pub fn servers(path: &Path, context: Option<&str>) -> Result<Vec<Server>, KubeconfigError> {
    let bytes = fs::read(path).map_err(failed("read", path))?;
    let file = Kubeconfig::parse(&bytes, Path::new(""));
    let servers = file.and_then(|file| file.servers(context));
    servers.map_err(|error| KubeconfigError::Content {
        path: path.display().to_string(),
        message: error.to_string(),
    })
}

/// Makes these the [`servers`] of the current context. Other clusters stay as they are.
///
/// # Errors
/// As [`merge`] and [`servers`].
pub fn set_servers(path: &Path, urls: &[String]) -> Result<(), KubeconfigError> {
    set_servers_of(path, None, urls)
}

/// [`set_servers`] for a context, or the current one.
pub(crate) fn set_servers_of(
    path: &Path,
    context: Option<&str>,
    urls: &[String],
) -> Result<(), KubeconfigError> {
    let before = servers(path, context)?;
    let (Some((own, masters)), Some((first, others))) = (before.split_first(), urls.split_first())
    else {
        return Ok(());
    };
    edit(path, |file| {
        let Some(Value::Array(all)) = file.get_mut("clusters") else {
            return;
        };
        // The masters of a local cluster have contexts, and stay.
        for master in masters
            .iter()
            .filter(|master| master.name.ends_with(&master.url))
        {
            all.retain(|entry| !is_named(entry, &master.name));
        }
        let Some(entry) = all.iter_mut().find(|entry| is_named(entry, &own.name)) else {
            return;
        };
        entry["cluster"]["server"] = first.as_str().into();
        let template = entry.clone();
        for url in others {
            let (mut entry, name) = (template.clone(), master_entry(&own.name, url));
            all.retain(|entry| !is_named(entry, &name));
            entry["cluster"]["server"] = url.as_str().into();
            entry["name"] = name.into();
            all.push(entry);
        }
    })
}

/// Replaces the authorities of the current context's [`servers`], in a file that only this process writes. A lock
/// that a crash left there is removed.
///
/// # Errors
/// As [`merge`] and [`servers`].
pub fn set_authority(path: &Path, pem: &[u8]) -> Result<(), KubeconfigError> {
    set_authority_of(path, None, pem)
}

/// [`set_authority`] for a context, or the current one.
pub(crate) fn set_authority_of(
    path: &Path,
    context: Option<&str>,
    pem: &[u8],
) -> Result<(), KubeconfigError> {
    Lock::remove_if_stale(&fs::canonicalize(path).map_err(failed("read", path))?);
    let names: Vec<String> = servers(path, context)?
        .into_iter()
        .map(|one| one.name)
        .collect();
    let change = |file: &mut Mapping| {
        put_authority(file, pem, |entry| {
            names.iter().any(|name| is_named(entry, name))
        })
    };
    let current = fs::read(path).map_err(failed("read", path))?;
    match mapping_of(&current).is_some_and(|mut file| !change(&mut file)) {
        true => Ok(()),
        false => edit(path, |file| _ = change(file)),
    }
}

/// The text of a kubeconfig with other authorities for all its clusters; `None` if it is no kubeconfig or has them.
pub fn with_authority(kubeconfig: &str, pem: &[u8]) -> Option<String> {
    let mut file = mapping_of(kubeconfig.as_bytes())?;
    put_authority(&mut file, pem, |_| true).then(|| yaml::encode(&file).ok())?
}

fn mapping_of(bytes: &[u8]) -> Option<Mapping> {
    match yaml::value(bytes, Scalars::Kubernetes) {
        Ok(Value::Object(file)) => Some(file),
        _ => None,
    }
}

/// Returns whether a cluster has changed.
fn put_authority(file: &mut Mapping, pem: &[u8], is_meant: impl Fn(&Value) -> bool) -> bool {
    let (data, mut changed) = (Value::from(STANDARD.encode(pem)), false);
    let entries = file.get_mut("clusters").and_then(Value::as_array_mut);
    for entry in entries
        .into_iter()
        .flatten()
        .filter(|entry| is_meant(entry))
    {
        if let Some(cluster) = entry.get_mut("cluster").and_then(Value::as_object_mut) {
            cluster.remove("certificate-authority");
            let before = cluster.insert("certificate-authority-data".into(), data.clone());
            changed |= before.as_ref() != Some(&data);
        }
    }
    changed
}

fn is_named(entry: &Value, name: &str) -> bool {
    entry.get("name").and_then(Value::as_str) == Some(name)
}

/// Writes entries to a file, which keeps its others; the first one becomes the current context.
///
/// # Errors
/// If the file that is there is not a kubeconfig, is being written by kubectl, or cannot be written.
pub fn merge(entries: &[Entry], path: &Path) -> Result<(), KubeconfigError> {
    edit(path, |file| {
        for entry in entries {
            entry.put_into(file);
        }
        if let Some(first) = entries.first() {
            file.insert("current-context".into(), first.name.as_str().into());
        }
    })
}

/// Takes clusters, users and contexts of these names out of a file, if it is there.
///
/// # Errors
/// As [`merge`].
pub fn remove(names: &[String], path: &Path) -> Result<(), KubeconfigError> {
    if !path.exists() {
        return Ok(());
    }
    let is_ours = |entry: &Value| names.iter().any(|name| is_named(entry, name));
    edit(path, |file| {
        for list in LISTS {
            if let Some(Value::Array(all)) = file.get_mut(list) {
                all.retain(|entry| !is_ours(entry));
            }
        }
        let current = file.get("current-context").and_then(Value::as_str);
        if current.is_some_and(|current| names.iter().any(|name| name == current)) {
            file.insert("current-context".into(), "".into());
        }
    })
}

/// The lists of named entries.
const LISTS: [&str; 3] = ["clusters", "users", "contexts"];

/// Changes a file as a whole, under the lock that kubectl takes as well.
fn edit(path: &Path, change: impl FnOnce(&mut Mapping)) -> Result<(), KubeconfigError> {
    // The file may be a link, which stays one.
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_path_buf());
    if let Some(parent) = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty() && !parent.exists())
    {
        files::private_dir(parent).map_err(failed("create the directory of", &path))?;
    }
    let _lock = Lock::take(&path)?;
    let before = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(failed("read", &path)(error)),
    };
    let wrong = |message: String| KubeconfigError::Content {
        path: path.display().to_string(),
        message,
    };
    let mut file = match yaml::value(&before, Scalars::Kubernetes).map_err(wrong)? {
        Value::Null => Mapping::new(),
        Value::Object(file) => file,
        _ => return Err(wrong("it is not a mapping".into())),
    };
    change(&mut file);
    let text = yaml::encode(&file).map_err(|error| wrong(error.to_string()))?;
    files::replace(&path, text.as_bytes(), files::SECRET).map_err(failed("write", &path))
}

/// `FILE.lock`, which goes with this.
struct Lock(PathBuf);

impl Lock {
    /// Far longer than any writer holds it.
    const STALE_AFTER: Duration = Duration::from_secs(10);

    fn path(file: &Path) -> PathBuf {
        let mut path = file.as_os_str().to_owned();
        path.push(".lock");
        path.into()
    }

    fn remove_if_stale(file: &Path) {
        let modified = Lock::path(file).metadata().and_then(|lock| lock.modified());
        if modified.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > Lock::STALE_AFTER)) {
            // If it stays, taking it reports the error.
            let _ = fs::remove_file(Lock::path(file));
        }
    }

    fn take(file: &Path) -> Result<Lock, KubeconfigError> {
        let path = Lock::path(file);
        let made = OpenOptions::new().write(true).create_new(true).open(&path);
        made.map_err(failed(
            "lock (remove the lock file if no other process is writing)",
            &path,
        ))?;
        Ok(Lock(path))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Whoever comes next is told to remove it.
        let _ = fs::remove_file(&self.0);
    }
}

/// One way into a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The name of cluster, user and context.
    pub name: String,
    /// Where the API is.
    pub server: String,
    /// The authorities of its certificate, as PEM.
    pub authority: Vec<u8>,
    /// Who one is there.
    pub user: Credentials,
}

/// Who one is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Credentials {
    /// The holder of a certificate: certificate and key as PEM.
    Certificate(Vec<u8>, Vec<u8>),
    /// The holder of the certificate and the key in this file, which may be replaced.
    File(PathBuf),
    /// Nobody in particular.
    Nobody,
}

impl Entry {
    /// A file with this entry alone.
    pub fn text(&self) -> String {
        let mut file = Mapping::new();
        self.put_into(&mut file);
        yaml::encode(&file).unwrap_or_default()
    }

    /// Writes the entry to a file; one that is there keeps its other entries, and this one becomes
    /// the current one.
    ///
    /// # Errors
    /// If the file that is there is not a kubeconfig, or cannot be written.
    pub fn merge_into(&self, path: &Path) -> Result<(), KubeconfigError> {
        merge(std::slice::from_ref(self), path)
    }

    /// Replaces the entry's cluster and user in a file that has its context, and changes no context.
    pub(crate) fn update_in(&self, path: &Path) -> Result<(), KubeconfigError> {
        edit(path, |file| {
            let kept = ["contexts", "current-context"].map(|key| (key, file.get(key).cloned()));
            self.put_into(file);
            for (key, value) in kept {
                if let Some(value) = value {
                    file.insert(key.into(), value);
                }
            }
        })
    }

    fn put_into(&self, file: &mut Mapping) {
        file.entry("apiVersion").or_insert("v1".into());
        file.entry("kind").or_insert("Config".into());
        let cluster = mapping([
            ("server", self.server.as_str().into()),
            (
                "certificate-authority-data",
                STANDARD.encode(&self.authority).into(),
            ),
        ]);
        let user = match &self.user {
            Credentials::Certificate(certificate, key) => mapping([
                (
                    "client-certificate-data",
                    STANDARD.encode(certificate).into(),
                ),
                ("client-key-data", x509::key::kubeconfig_data(key).into()),
            ]),
            Credentials::File(path) => {
                let path = path.display().to_string();
                mapping([
                    ("client-certificate", path.as_str().into()),
                    ("client-key", path.as_str().into()),
                ])
            }
            Credentials::Nobody => Mapping::new(),
        };
        let context = mapping([
            ("cluster", self.name.as_str().into()),
            ("user", self.name.as_str().into()),
        ]);
        for (list, what, value) in [
            ("clusters", "cluster", cluster),
            ("users", "user", user),
            ("contexts", "context", context),
        ] {
            self.put(file, list, what, value);
        }
        file.insert("current-context".into(), self.name.as_str().into());
    }

    /// Puts one value into a list of named values, in the place of the one of its name.
    fn put(&self, file: &mut Mapping, list: &str, what: &str, value: Mapping) {
        let entry = mapping([("name", self.name.as_str().into()), (what, value.into())]);
        let all = file.entry(list).or_insert(Value::Null);
        if !all.is_array() {
            *all = Value::Array(Vec::new());
        }
        if let Value::Array(all) = all {
            match all.iter_mut().find(|one| is_named(one, &self.name)) {
                Some(place) => *place = entry.into(),
                None => all.push(entry.into()),
            }
        }
    }
}

fn mapping<const N: usize>(pairs: [(&str, Value); N]) -> Mapping {
    let pairs = pairs.into_iter();
    pairs.map(|(key, value)| (key.into(), value)).collect()
}

#[cfg(test)]
mod tests {
    use rcgen::{KeyPair, PublicKeyData};
    use rustls::pki_types::PrivateKeyDer;
    use rustls::pki_types::pem::PemObject;

    use super::*;

    #[test]
    fn only_ec_keys_change_their_form() {
        for (algorithm, is_sec1) in [
            (&rcgen::PKCS_ECDSA_P256_SHA256, true),
            (&rcgen::PKCS_ECDSA_P384_SHA384, true),
            (&rcgen::PKCS_ED25519, false),
        ] {
            let key = KeyPair::generate_for(algorithm).unwrap();
            let data = x509::key::kubeconfig_data(key.serialize_pem().as_bytes());
            let pem = STANDARD.decode(&data).unwrap();
            assert_eq!(x509::key::kubeconfig_data(&pem), data);
            let der = PrivateKeyDer::from_pem_slice(&pem).unwrap();
            assert_eq!(matches!(der, PrivateKeyDer::Sec1(_)), is_sec1);
            let loaded = rustls::crypto::ring::sign::any_supported_type(&der).unwrap();
            assert_eq!(*loaded.public_key().unwrap(), key.subject_public_key_info());
        }
    }

    fn entry(name: &str, server: &str) -> Entry {
        Entry {
            name: name.into(),
            server: server.into(),
            authority: b"ca".to_vec(),
            user: Credentials::Certificate(b"cert".to_vec(), b"key".to_vec()),
        }
    }

    #[test]
    fn others_entries_stay_and_ours_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("sub/config");
        entry("other", "https://o:1").merge_into(&path).unwrap();
        entry("ours", "https://a:1").merge_into(&path).unwrap();
        entry("ours", "https://b:1").merge_into(&path).unwrap();
        let file: Value = yaml::decode(&std::fs::read(&path).unwrap()).unwrap();
        let clusters = file["clusters"].as_array().unwrap();
        let servers: Vec<_> = clusters
            .iter()
            .map(|one| one["cluster"]["server"].as_str().unwrap())
            .collect();
        assert_eq!(servers, ["https://o:1", "https://b:1"]);
        assert_eq!(file["current-context"].as_str(), Some("ours"));
        assert_eq!(file["users"][1]["user"]["client-key-data"], "a2V5");
        std::fs::write(&path, "- no kubeconfig").unwrap();
        assert!(entry("x", "y").merge_into(&path).is_err());
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "- no kubeconfig");
    }

    #[test]
    fn masters_come_and_go() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        entry("node", "https://a:1").merge_into(&path).unwrap();
        for urls in [&["https://a:1", "https://b:1"][..], &["https://c:1"]] {
            let urls: Vec<String> = urls.iter().map(ToString::to_string).collect();
            set_servers(&path, &urls).unwrap();
            let found = servers(&path, None).unwrap().into_iter();
            assert_eq!(found.map(|one| one.url).collect::<Vec<_>>(), urls);
        }
    }

    #[test]
    fn masters_of_an_earlier_release_are_replaced_and_other_clusters_stay() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        let cluster = |name: &str, url: &str| {
            format!(
                "- {{name: '{name}', cluster: {{server: '{url}', certificate-authority: ca}}}}\n"
            )
        };
        let start = "\u{feff}current-context: trireme\n\
            contexts: [{name: trireme, context: {cluster: trireme, namespace: 'no'}}]\nclusters:\n";
        let urls = || Vec::from_iter(servers(&path, None).unwrap().into_iter().map(|one| one.url));
        let new = ["https://c".to_string(), "https://d".to_string()];
        for (name, masters, stays) in [("https://b", 2, false), ("prod", 1, true)] {
            let clusters = cluster("trireme", "https://a") + &cluster(name, "https://b");
            fs::write(&path, format!("{start}{clusters}")).unwrap();
            assert_eq!(urls().len(), masters);
            set_servers(&path, &new).unwrap();
            assert_eq!(urls(), new);
            assert_eq!(
                fs::read_to_string(&path).unwrap().contains("https://b"),
                stays
            );
        }
    }

    #[test]
    fn what_was_merged_is_taken_out_again() {
        let dir = tempfile::tempdir().unwrap();
        let (path, link) = (dir.path().join("real"), dir.path().join("config"));
        std::fs::write(&path, "").unwrap();
        std::os::unix::fs::symlink(&path, &link).unwrap();
        let of = |name: &str| entry(name, &format!("https://{name}:1"));
        of("other").merge_into(&link).unwrap();
        merge(&[of("trireme-dev"), of("trireme-dev-master-1")], &link).unwrap();
        assert!(std::fs::symlink_metadata(&link).unwrap().is_symlink());
        let urls = |context| {
            let servers = servers(&link, context).unwrap().into_iter();
            servers.map(|server| server.url).collect::<Vec<_>>()
        };
        // All have the same authority, but `other` is another cluster.
        assert_eq!(
            urls(None),
            ["https://trireme-dev:1", "https://trireme-dev-master-1:1"]
        );
        assert_eq!(
            urls(Some("trireme-dev-master-1"))[0],
            "https://trireme-dev-master-1:1"
        );
        assert!(servers(&link, Some("none")).is_err());
        remove(
            &["trireme-dev".into(), "trireme-dev-master-1".into()],
            &link,
        )
        .unwrap();
        assert_eq!(urls(Some("other")), ["https://other:1"]);
        assert!(servers(&link, None).is_err());
        std::fs::write(dir.path().join("real.lock"), "").unwrap();
        let refused = of("trireme-dev").merge_into(&link).unwrap_err().to_string();
        assert!(refused.contains("real.lock"), "{refused}");
    }
}
