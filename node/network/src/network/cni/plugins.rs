//! Checks the plugins of the networks that containerd has loaded. It calls a network ready once its file parses, even if
//! no pod can start with it.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use client::dynamic::{items, text};
use cni_files::Network;
use node_base::command::Program;
use seams::Tasks;
use serde_json::{Value, json};
use tokio::time::timeout;

const DEADLINE: Duration = Duration::from_secs(10);
const OUTPUT_MAX_BYTES: usize = 64 << 10;

/// The reason why no pod can start with a loaded network.
#[derive(Debug, thiserror::Error)]
pub enum PluginError {
    /// A plugin is not installed.
    #[error("the CNI plugin {name:?} of the network {network:?} is not in {directories}")]
    Missing {
        /// Its `type`.
        name: String,
        /// The network that names it.
        network: String,
        /// Where the runtime looks for it.
        directories: String,
    },
    /// The plugin at this path fails.
    #[error("the CNI plugin {0} does not run: {1}")]
    Broken(PathBuf, io::Error),
    /// The plugin at this path lacks the network's version.
    #[error("the CNI plugin {0} does not support version {1} of the specification")]
    Incompatible(PathBuf, String),
}

/// The inode of a file, and the time of its last change.
type Stamp = (u64, i64, i64);

/// The versions that each plugin supports. A plugin is asked again only when its file changes.
#[derive(Default)]
pub struct PluginCheck(BTreeMap<PathBuf, (Stamp, Value)>);

impl PluginCheck {
    /// `loaded` is the `cniconfig` of containerd's status, and null for other runtimes.
    pub async fn run(&mut self, tasks: &Tasks, loaded: &Value) -> Result<(), PluginError> {
        let own = loaded.clone();
        for (path, stamp, version) in tasks.blocking(move || locate(&own)).await? {
            if self.0.get(&path).is_none_or(|known| known.0 != stamp) {
                let versions = supported_versions(&path, &version).await;
                let versions =
                    versions.map_err(|error| PluginError::Broken(path.clone(), error))?;
                self.0.insert(path.clone(), (stamp, versions));
            }
            if !version.is_empty() && !items(&self.0[&path].1).iter().any(|it| *it == version) {
                return Err(PluginError::Incompatible(path, version));
            }
        }
        Ok(())
    }
}

/// The networks in the `cniconfig` of containerd's status.
pub fn loaded_networks(loaded: &Value) -> Vec<Network> {
    let networks = items(&loaded["Networks"]).iter();
    networks
        .map(|it| Network::parse(text(&it["Config"]["Source"])))
        .collect()
}

/// Each plugin's file, with the version that its network needs. It blocks.
fn locate(loaded: &Value) -> Result<Vec<(PathBuf, Stamp, String)>, PluginError> {
    let directories = Vec::from_iter(items(&loaded["PluginDirs"]).iter().map(text));
    let mut plugins = Vec::new();
    for network in loaded_networks(loaded) {
        for name in &network.plugins {
            let mut paths = directories
                .iter()
                .map(|directory| Path::new(directory).join(name));
            let found = paths.find_map(|path| Some((fs::metadata(&path).ok()?, path)));
            let (file, path) = found.ok_or_else(|| PluginError::Missing {
                name: name.into(),
                network: network.name.clone(),
                directories: directories.join(", "),
            })?;
            plugins.push((
                path,
                (file.ino(), file.ctime(), file.ctime_nsec()),
                network.version.clone(),
            ));
        }
    }
    Ok(plugins)
}

async fn supported_versions(plugin: &Path, version: &str) -> io::Result<Value> {
    let request = json!({ "cniVersion": version }).to_string();
    let program = Program::new(&plugin.to_string_lossy(), &[]).env("CNI_COMMAND", "VERSION");
    let mut stderr = Vec::new();
    let output = timeout(
        DEADLINE,
        program.exchange_secrets(request.as_bytes(), OUTPUT_MAX_BYTES, &mut stderr),
    )
    .await??;
    Ok(client::from_slice::<Value>(&output)?["supportedVersions"].clone())
}

#[cfg(test)]
mod tests {
    use node_base::config::Config;
    use node_base::files;

    use super::*;
    use crate::network::cni::conflist;

    #[tokio::test]
    async fn each_plugin_must_exist_run_and_know_the_version() {
        let directory = tempfile::tempdir().unwrap();
        let source = conflist(&Config::new("n1"), &[], 1500);
        let loaded = json!({ "PluginDirs": [directory.path()], "Networks": [{ "Config": { "Source": source } }] });
        let mut check = PluginCheck::default();
        for (name, version, mode, expected) in [
            (
                "ptp",
                "0.4.0",
                0o755,
                "\"host-local\" of the network \"trireme\" is not in",
            ),
            ("host-local", "0.4.0", 0o755, "\"portmap\" of the network"),
            ("portmap", "0.4.0", 0o644, "portmap does not run"),
            (
                "portmap",
                "0.3.1",
                0o755,
                "portmap does not support version 0.4.0",
            ),
            ("portmap", "0.4.0", 0o755, "all work"),
        ] {
            let script = format!(
                "#!/bin/sh\necho '{}'",
                json!({ "supportedVersions": [version] })
            );
            let new = directory.path().join("new");
            files::write(&new, script.as_bytes(), mode).unwrap();
            fs::rename(new, directory.path().join(name)).unwrap();
            let result = check.run(&seams::Seams::real().tasks(), &loaded).await;
            let found = result.map_or_else(|error| error.to_string(), |()| "all work".into());
            assert!(found.contains(expected), "{found}");
        }
    }
}
