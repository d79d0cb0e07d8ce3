//! The storage system: a directory for each volume, the attachments, and the journal.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::{fs, io};

use seams::lock;

use super::{Entry, Event};

/// A directory in every volume, for mounts with `subPath`.
pub const SUB_PATH: &str = "sub";
/// A file in the volume's root and in [`SUB_PATH`], which holds the volume's name.
const CANARY: &str = "canary";

pub(super) type PublishContext = BTreeMap<String, String>;

/// The volumes that all drivers and the attacher share.
#[derive(Clone)]
pub struct Storage {
    dir: PathBuf,
    pub(super) expand: fn(&str, i64) -> io::Result<()>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    volumes: BTreeSet<String>,
    /// By volume and node.
    attachments: BTreeMap<(String, String), PublishContext>,
    journal: Vec<Entry>,
}

impl State {
    fn record(&mut self, volume: &str, node: &str, event: Event) {
        let (volume, node) = (volume.into(), node.into());
        self.journal.push(Entry {
            volume,
            node,
            event,
        });
    }
}

impl Storage {
    /// `dir` must have the same absolute path on all nodes.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            expand: |_, _| Ok(()),
            state: Arc::default(),
        }
    }

    /// Gives `NodeExpandVolume` an effect. The function gets the published path and the size in bytes.
    #[must_use]
    pub fn with_expansion(self, expand: fn(&str, i64) -> io::Result<()>) -> Self {
        Self { expand, ..self }
    }

    /// Creates a volume with its canary files.
    pub fn create(&self, volume: &str) -> io::Result<()> {
        fs::create_dir_all(self.path(volume).join(SUB_PATH))?;
        for canary in self.canaries(volume) {
            fs::write(canary, volume)?;
        }
        lock(&self.state).volumes.insert(volume.into());
        Ok(())
    }

    /// The directory of a volume. Its suffix identifies it in a mount table.
    pub fn path(&self, volume: &str) -> PathBuf {
        self.dir.join(format!("{volume}.scripted-volume"))
    }

    /// The journal so far, followed by an entry for each canary that is lost now.
    pub fn journal(&self) -> Vec<Entry> {
        let state = lock(&self.state);
        let mut journal = state.journal.clone();
        for volume in &state.volumes {
            for canary in self.canaries(volume) {
                if !fs::read_to_string(&canary).is_ok_and(|text| text == *volume) {
                    journal.push(Entry {
                        volume: volume.clone(),
                        node: String::new(),
                        event: Event::FileLost(canary.display().to_string()),
                    });
                }
            }
        }
        journal
    }

    /// Records that a node has lost power, after which its volumes may be detached without an unstage.
    pub fn record_power_cut(&self, node: &str) {
        let mut state = lock(&self.state);
        for volume in state.volumes.clone() {
            state.record(&volume, node, Event::PowerCut);
        }
    }

    pub(super) fn record(&self, volume: &str, node: &str, event: Event) {
        lock(&self.state).record(volume, node, event);
    }

    /// Attaches a volume, unless it is attached. Like a device path, the context differs with each attachment.
    pub(super) fn attach(&self, volume: &str, node: &str) -> PublishContext {
        let (mut state, key) = (lock(&self.state), (volume.to_owned(), node.to_owned()));
        if !state.attachments.contains_key(&key) {
            state.record(volume, node, Event::Attached);
        }
        let fresh = PublishContext::from([("device".into(), state.journal.len().to_string())]);
        state.attachments.entry(key).or_insert(fresh).clone()
    }

    pub(super) fn detach(&self, volume: &str, node: &str) {
        let (mut state, key) = (lock(&self.state), (volume.to_owned(), node.to_owned()));
        if state.attachments.remove(&key).is_some() {
            state.record(volume, node, Event::Detached);
        }
    }

    /// Records a context that is not the current attachment's.
    pub(super) fn verify_context(&self, volume: &str, node: &str, context: &PublishContext) {
        let (mut state, key) = (lock(&self.state), (volume.to_owned(), node.to_owned()));
        if state
            .attachments
            .get(&key)
            .is_some_and(|own| own != context)
        {
            state.record(volume, node, Event::WrongContext);
        }
    }

    fn canaries(&self, volume: &str) -> [PathBuf; 2] {
        ["", SUB_PATH].map(|dir| self.path(volume).join(dir).join(CANARY))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_contexts_and_lost_files_reach_the_journal() {
        let dir = tempfile::tempdir().unwrap();
        let storage = Storage::new(dir.path());
        storage.create("data").unwrap();
        let first = storage.attach("data", "a");
        assert_eq!(storage.attach("data", "a"), first);
        storage.verify_context("data", "a", &first);
        storage.detach("data", "a");
        storage.attach("data", "a");
        storage.verify_context("data", "a", &first);
        let [_, canary] = storage.canaries("data");
        fs::remove_file(&canary).unwrap();
        let lost = Event::FileLost(canary.display().to_string());
        assert_eq!(
            Vec::from_iter(storage.journal().into_iter().map(|entry| entry.event)),
            [
                Event::Attached,
                Event::Detached,
                Event::Attached,
                Event::WrongContext,
                lost
            ]
        );
    }
}
