//! The file with the private key, and with the state that must hold after a reboot without a master.
//! It exists while encryption is on, and only root can read it.

use std::io;
use std::path::PathBuf;

use client::pod_encryption::Mode;
use node_base::config::Config;
use node_base::state_file::StateFile;
use seams::Tasks;
use serde::{Deserialize, Serialize};

use super::Ranges;
use super::peers::Key;

const VERSION: u32 = 1;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Saved {
    version: u32,
    node: String,
    pub(super) private_key: Option<Key>,
    pub(super) mode: Mode,
    pub(super) ranges: Ranges,
}

impl Saved {
    /// It also replaces a lost file, so it has the strictest mode.
    pub(super) fn new(config: &Config) -> Self {
        Self {
            version: VERSION,
            node: config.name.clone(),
            private_key: None,
            mode: Mode::All,
            ranges: Ranges::default(),
        }
    }
}

pub(super) fn path(config: &Config) -> PathBuf {
    config.root_dir.join("pki/wireguard.json")
}

pub(super) async fn load(config: &Config, tasks: &Tasks) -> io::Result<Option<Saved>> {
    let node = config.name.clone();
    let file = StateFile::new(path(config));
    tasks.blocking(move || read(&file, node)).await
}

/// A clone of another node's disk does not get that node's key.
pub(super) fn read(file: &StateFile<Saved>, node: String) -> io::Result<Option<Saved>> {
    match file.read()? {
        Some(saved) if saved.version != VERSION => Err(file.invalid()),
        Some(saved) if saved.node != node => Ok(Some(Saved {
            node,
            private_key: None,
            ..saved
        })),
        saved => Ok(saved),
    }
}

pub(super) async fn store(config: &Config, tasks: &Tasks, saved: Saved) -> io::Result<()> {
    let file = StateFile::new(path(config));
    tasks.blocking(move || file.write_synced(&saved)).await
}

pub(super) async fn remove(config: &Config, tasks: &Tasks) -> io::Result<()> {
    let file = StateFile::<Saved>::new(path(config));
    tasks.blocking(move || file.remove()).await
}
