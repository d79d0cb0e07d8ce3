//! The half that runs on every master: reads its copy of the directory and keeps its record up to date.

use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use seams::{Backoff, Evidence, Seams, Tasks};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::copies::Record;
use super::files::{self, Directory, Identity, Stamp};
use super::objects::Objects;
use super::{LOOK, REPAIR, RETRY};

/// One master's copy of the directory. Clones share the latest reading.
#[derive(Clone)]
pub struct LocalCopy {
    pub(super) dir: PathBuf,
    pub(super) master: Master,
    /// Sent after the record was brought up to date, and at least every [`REPAIR`].
    pub(super) readings: watch::Sender<Option<Arc<Directory>>>,
}

/// The master that has a copy.
#[derive(Clone)]
pub struct Master {
    /// Its name.
    pub name: String,
    /// The ID of its store member.
    pub member: String,
    /// The ID of the store's cluster. A restore changes it, so that restored objects are not pruned again.
    pub cluster: u64,
    /// Returns the IDs of all current members.
    pub members: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
}

impl LocalCopy {
    /// A copy that has not been read yet.
    pub fn new(dir: PathBuf, master: Master) -> Self {
        Self {
            dir,
            master,
            readings: watch::Sender::new(None),
        }
    }

    /// Reads the directory whenever it changes. It never returns.
    pub fn follow<'a>(
        &'a self,
        client: &'a kube::Client,
        seams: &'a Seams,
        tasks: &'a Tasks,
        evidence: &'a Evidence,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut reader = Reader::new(self, client, seams, tasks);
            let mut backoff = Backoff::new(RETRY.0, REPAIR);
            let (mut seen, mut due) = (None, Instant::now());
            loop {
                let dir = self.dir.clone();
                let stamp = tasks.blocking(move || files::stamp(&dir)).await;
                let is_new = seen.as_ref() != Some(&stamp);
                if is_new || Instant::now() >= due {
                    let reading = reader.read((!is_new).then_some(&stamp));
                    let wait = match evidence.attempt(reading).await {
                        Ok(is_removal_pending) => {
                            backoff.reset();
                            if is_removal_pending { LOOK } else { REPAIR }
                        }
                        Err(_) => backoff.next(&*seams.rng),
                    };
                    (seen, due) = (Some(stamp), Instant::now() + wait);
                }
                sleep(seams.clock.until_tick(LOOK)).await;
            }
        })
    }
}

/// The state of [`LocalCopy::follow`].
pub(super) struct Reader<'a> {
    copy: &'a LocalCopy,
    client: &'a kube::Client,
    seams: &'a Seams,
    tasks: &'a Tasks,
    /// The directory that this process recorded last.
    recorded: Option<Identity>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        copy: &'a LocalCopy,
        client: &'a kube::Client,
        seams: &'a Seams,
        tasks: &'a Tasks,
    ) -> Self {
        Self {
            copy,
            client,
            seams,
            tasks,
            recorded: None,
        }
    }

    /// Reads and records the directory. `unchanged` is its stamp, if the previous poll had the same. Returns whether
    /// a removal waits for the directory to come to rest.
    pub(super) async fn read(&mut self, unchanged: Option<&Stamp>) -> Result<bool, String> {
        let dir = self.copy.dir.clone();
        let read = move || (files::identity(&dir), files::read(&dir));
        let (identity, directory) = self.tasks.blocking(read).await;
        let recorded = self.record(identity, &directory, unchanged).await;
        self.copy.readings.send_replace(Some(Arc::new(directory)));
        recorded
    }

    async fn record(
        &mut self,
        identity: Option<Identity>,
        directory: &Directory,
        unchanged: Option<&Stamp>,
    ) -> Result<bool, String> {
        let (objects, master) = (Objects::new(self.client), &self.copy.master);
        let name = Record::name(&master.member);
        let old = objects.record(&name).await?;
        let filled = directory
            .checksums
            .iter()
            .filter(|(_, sum)| sum.as_str() != files::EMPTY);
        let mut new = Record {
            id: format!("{:08x}", self.seams.rng.next_u64() >> 32),
            master: master.name.clone(),
            origin: identity
                .as_ref()
                .map(|one| self.origin(one))
                .unwrap_or_default(),
            files: directory.checksums.clone(),
            filled: filled.map(|(file, _)| file.clone()).collect(),
            objects: directory.keys(),
        };
        let mut is_pending = false;
        if let Some(old) = old
            .as_ref()
            .filter(|old| self.continues(old, identity.as_ref(), directory))
        {
            new.id.clone_from(&old.id);
            if identity.is_none() {
                new.origin.clone_from(&old.origin);
            }
            let may_exist =
                |file: &&String| !directory.is_complete || directory.checksums.contains_key(*file);
            new.filled
                .extend(old.filled.iter().filter(may_exist).cloned());
            let has_removal = directory.is_complete
                && identity.is_some()
                && new.truncated().next().is_none()
                && !old.objects.is_subset(&new.objects);
            is_pending = has_removal && !self.is_at_rest(unchanged).await;
            if is_pending || !has_removal {
                new.objects.extend(old.objects.iter().cloned());
            }
        }
        if old.as_ref() != Some(&new) {
            objects.write_record(&name, &new).await?;
        }
        self.recorded = identity.or(self.recorded.take());
        Ok(is_pending)
    }

    /// Whether a record is about this directory. Deployment tools replace the directory, or a link to it: that counts
    /// if this process saw both, on one file system, and the new one has manifests. An unmounted disk does not.
    fn continues(&self, old: &Record, identity: Option<&Identity>, directory: &Directory) -> bool {
        let Some(identity) = identity else {
            return true;
        };
        let is_replaced = |last: &Identity| {
            old.origin == self.origin(last)
                && last.device == identity.device
                && !directory.objects.is_empty()
        };
        old.origin == self.origin(identity) || self.recorded.as_ref().is_some_and(is_replaced)
    }

    fn origin(&self, identity: &Identity) -> String {
        let (cluster, dir) = (self.copy.master.cluster, self.copy.dir.display());
        format!(
            "{cluster:016x} {} {} {dir}",
            identity.inode, identity.created_nanos
        )
    }

    /// Whether the files still have a stamp from before they were read, and nobody is writing them.
    async fn is_at_rest(&self, stamp: Option<&Stamp>) -> bool {
        let Some(stamp) = stamp.cloned() else {
            return false;
        };
        let (dir, now) = (self.copy.dir.clone(), self.seams.clock.wall());
        let check = move || !files::is_being_written(&stamp, now) && files::stamp(&dir) == stamp;
        self.tasks.blocking(check).await
    }
}
