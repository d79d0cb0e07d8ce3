//! When a checkpoint is written, and what goes into it.

use std::sync::Arc;
use std::time::Duration;

use seams::{Clock, Open, Tasks};
use tokio::time::{Instant, sleep};

use super::file::{Frame, FrameFile};
use super::{Checkpoint, CheckpointError, FILE};
use crate::cache::fill::Entry;
use crate::compression::Dictionaries;
use crate::keys::LEASES;
use crate::object::SavedObject;
use crate::{Cache, Source};

const UNFINISHED_FILE: &str = "checkpoint.tmp";
const POLL_INTERVAL: Duration = Duration::from_secs(15);
/// Below the default compaction interval, after which the store may lack the hash that validates a checkpoint.
const AGE_MAX: Duration = Duration::from_secs(180);
/// Fewer objects are read from the store while it elects a leader.
pub(super) const OBJECTS_MIN: usize = 5000;
/// Objects in a frame, by their uncompressed size.
const FRAME_BYTES: usize = 4 << 20;
/// Well above the free space at which the store hands over its leadership.
const FREE_BYTES_MIN: u64 = 1 << 30;

/// The last attempt to write a checkpoint.
pub(super) struct Attempt {
    at: Instant,
    prefixes: Vec<String>,
    /// The changes that those resources had received.
    changes: u64,
}

impl Checkpoint {
    /// Never returns.
    pub(in crate::cache) async fn maintain(
        self: &Arc<Self>,
        cache: &Cache,
        clock: &dyn Clock,
        tasks: &Tasks,
    ) {
        let mut last = None;
        // The start needs the CPU.
        sleep(POLL_INTERVAL).await;
        loop {
            self.update(cache, &mut last, tasks).await;
            sleep(clock.until_tick(POLL_INTERVAL)).await;
        }
    }

    /// Writes the file if that is due, and deletes one that must not stay.
    pub(super) async fn update(
        self: &Arc<Self>,
        cache: &Cache,
        last: &mut Option<Attempt>,
        tasks: &Tasks,
    ) {
        let has_confidential = last.as_ref().is_some_and(|last| {
            last.prefixes
                .iter()
                .any(|prefix| self.is_confidential(prefix))
        });
        let revision = cache.applied();
        if revision == 0 {
            // The fill may wait for a repair of the store, which needs the space.
            if has_confidential || self.blocking(tasks, Self::check_space).await.is_err() {
                self.blocking(tasks, Self::remove).await;
            }
            return;
        }
        let sources = self.select(cache);
        let collections = sources.iter().map(|source| &source.collection);
        let objects: usize = collections.clone().map(|one| one.tree().len()).sum();
        let now = Attempt {
            at: Instant::now(),
            prefixes: sources.iter().map(|source| source.prefix.clone()).collect(),
            changes: collections.map(|one| one.received()).sum(),
        };
        let is_due = last.as_ref().is_none_or(|last| {
            // An object costs far less to save than to change, which bounds the share of the CPU.
            now.changes.abs_diff(last.changes) > objects as u64 / 2
                || now.at - last.at >= AGE_MAX
                || has_confidential
        });
        if objects < OBJECTS_MIN {
            *last = None;
            return self.blocking(tasks, Self::remove).await;
        }
        let result = if is_due {
            *last = Some(now);
            self.write(sources, revision, tasks).await
        } else {
            self.blocking(tasks, Self::check_space).await
        };
        if let Err(error) = result {
            if is_due {
                tracing::warn!(%error, "cannot write the watch cache checkpoint; the next start will be slower");
            }
            self.blocking(tasks, Self::remove).await;
        }
    }

    /// The large resources that may be saved. Leases would be out of date at once.
    fn select(&self, cache: &Cache) -> Vec<Arc<Source>> {
        let is_saved = |source: &&Arc<Source>| {
            source.is_compressed(source.collection.tree().len())
                && source.prefix != LEASES
                && !self.is_confidential(&source.prefix)
        };
        let sources = cache.sources.load();
        sources.values().filter(is_saved).cloned().collect()
    }

    /// Saves the objects that have not changed since a revision.
    pub(super) async fn write(
        self: &Arc<Self>,
        sources: Vec<Arc<Source>>,
        revision: u64,
        tasks: &Tasks,
    ) -> Result<(), CheckpointError> {
        let mut file = self
            .blocking(tasks, move |this| this.begin(revision))
            .await?;
        for source in sources {
            let mut from = String::new();
            loop {
                let started = Instant::now();
                let entries = next_entries(&source, &from, revision);
                let Some((last, _)) = entries.last() else {
                    break;
                };
                from = format!("{last}\0");
                let source = source.clone();
                let append = move |this: &Self| this.append(file, &source, &entries);
                file = self.blocking(tasks, append).await?;
                // The store has the disk to itself for at least half of the time.
                sleep(started.elapsed()).await;
            }
        }
        self.blocking(tasks, move |this| this.finish(file)).await
    }

    fn begin(&self, revision: u64) -> Result<FrameFile, CheckpointError> {
        let header = self.header(i64::try_from(revision).unwrap_or(i64::MAX))?;
        self.disk.create_dir_all(&self.dir)?;
        self.check_space()?;
        let mut file =
            FrameFile::open(&*self.disk, &self.dir.join(UNFINISHED_FILE), Open::REPLACE)?;
        file.append(&header)?;
        Ok(file)
    }

    fn append(
        &self,
        mut file: FrameFile,
        source: &Source,
        entries: &[Entry],
    ) -> Result<FrameFile, CheckpointError> {
        let prefix = source.prefix.clone();
        // The configuration may have changed since the resource was selected.
        if self.is_confidential(&prefix) {
            return Err(CheckpointError::Encrypted(prefix));
        }
        self.check_space()?;
        let labels = source.collection.labels;
        let mut dictionaries = Dictionaries::default();
        let save = |(key, object): &Entry| SavedObject::new(key, object, labels, &mut dictionaries);
        let objects = entries.iter().map(save).collect();
        file.append(&Frame { prefix, objects })?;
        Ok(file)
    }

    fn finish(&self, mut file: FrameFile) -> Result<(), CheckpointError> {
        file.append(&Frame::default())?;
        self.disk
            .rename(&self.dir.join(UNFINISHED_FILE), &self.dir.join(FILE))?;
        Ok(self.disk.sync_dir(&self.dir)?)
    }

    fn check_space(&self) -> Result<(), CheckpointError> {
        match self.disk.free_bytes(&self.dir)? {
            FREE_BYTES_MIN.. => Ok(()),
            _ => Err(CheckpointError::NoSpace),
        }
    }

    async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        tasks: &Tasks,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        let this = self.clone();
        tasks.blocking(move || work(&this)).await
    }
}

/// The objects of one frame, from a key on. Each frame takes the current tree, so a slow disk keeps no old one alive.
fn next_entries(source: &Source, from: &str, revision: u64) -> Vec<Entry> {
    let tree = source.collection.tree();
    let mut entries = Vec::new();
    let mut bytes = 0;
    for (key, object) in crate::collection::from(&tree, "", from) {
        if object.revision <= revision && object.is_readable() {
            entries.push((key.clone(), object.clone()));
            bytes += object.size();
        }
        if bytes >= FRAME_BYTES {
            break;
        }
    }
    entries
}
