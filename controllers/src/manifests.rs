//! A directory of manifests that is kept applied: what its files say, and nothing that they say no more.
//!
//! - `files`: what the directory says; `inventory`: what was applied; `objects`: what the cluster has
//! - `reader`: every master records its own copy; `copies`: those records; `plan`: what may be deleted
//! - `ingress`: the embedded manifest of the built-in ingress controller
//!
//! One master applies its copy, under a Lease of its own. Everything is applied again from time to time, which
//! repairs what others changed. An object is deleted only if a master saw its manifest and then saw it removed
//! (`docs/design/deletion.md`). What could not be done is in the log and in the inventory, and is tried again.

mod copies;
mod files;
pub mod ingress;
mod inventory;
mod objects;
mod plan;
mod reader;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use futures::future::BoxFuture;
use seams::{Backoff, Seams, Tasks};
use tokio::time::sleep;

use copies::Record;
pub use copies::{status_paths, warnings};
use files::Directory;
pub use files::objects as parse;
pub use ingress::BuiltInIngress;
use inventory::Item;
use objects::Objects;
use plan::{Holders, Verdict};
pub use reader::{LocalCopy, Master};

/// Between looks at the directory.
const LOOK: Duration = Duration::from_secs(1);
/// Between repairs: every object is applied, which writes nothing where nothing differs.
const REPAIR: Duration = Duration::from_secs(15);
/// Before what failed is tried again.
const RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// A directory that is kept applied.
pub struct Manifests {
    /// This master's copy, on which [`LocalCopy::follow`] must run.
    pub copy: LocalCopy,
    /// Whose writes are fenced.
    pub client: kube::Client,
    /// The outside world.
    pub seams: Seams,
}

/// The state of one leadership.
#[derive(Default)]
struct Term {
    /// The keys of the inventory's objects that this leader's files have had.
    applied: BTreeSet<String>,
}

/// The records of the current masters.
#[derive(Default)]
struct Copies {
    records: Vec<Record>,
    /// The ID of the leader's.
    own: Option<String>,
}

impl Manifests {
    /// Keeps it applied until the tasks end.
    pub fn run<'a>(&'a self, tasks: &'a Tasks) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let keep = async {
                let mut readings = self.copy.readings.subscribe();
                let mut backoff = Backoff::new(RETRY.0, RETRY.1);
                let (mut term, mut seen, mut told) = (Term::default(), None, Vec::new());
                loop {
                    let reading = readings.borrow_and_update().clone();
                    if let Some(directory) = reading {
                        let is_new = seen.as_ref() != Some(&directory.checksums);
                        let troubles = self.pass(&directory, &mut term).await;
                        if is_new || troubles.is_empty() {
                            backoff.reset();
                        }
                        tell(&self.copy.dir, &troubles, &told, is_new);
                        (seen, told) = (Some(directory.checksums.clone()), troubles);
                    }
                    tokio::select! {
                        _ = readings.changed() => {}
                        () = sleep(backoff.next(&*self.seams.rng)), if !told.is_empty() => {}
                    }
                }
            };
            tokio::select! {
                () = keep => {}
                () = tasks.cancelled() => {}
            }
        })
    }

    /// Applies everything, then deletes the objects whose manifests were removed. Returns the errors.
    async fn pass(&self, directory: &Directory, term: &mut Term) -> Vec<String> {
        let mut troubles = directory.troubles.clone();
        if let Err(why) = self.try_pass(directory, term, &mut troubles).await {
            troubles.push(why);
        }
        troubles
    }

    async fn try_pass(
        &self,
        directory: &Directory,
        term: &mut Term,
        troubles: &mut Vec<String>,
    ) -> Result<(), String> {
        let objects = Objects::new(&self.client);
        let stored = objects.inventory().await?;
        let copies = self.copies(&objects).await;
        let copies = copies.map_err(|why| troubles.push(why)).ok();
        let mut inventory = stored.clone();
        for one in &directory.objects {
            inventory.items.entry(one.item.clone()).or_default();
        }
        let wanted = directory.keys();
        let exact: BTreeSet<&Item> = directory.objects.iter().map(|one| &one.item).collect();
        inventory
            .items
            .retain(|item, _| exact.contains(item) || !wanted.contains(&item.key()));
        if let Some(copies) = &copies {
            for (item, holders) in inventory
                .items
                .iter_mut()
                .filter(|(item, _)| exact.contains(item))
            {
                // The own record may be newer than this reading. The next pass must see that removal.
                holders.retain(|id| copies.own.as_ref() == Some(id));
                holders.extend(plan::holders(&item.key(), &copies.records));
            }
        }
        term.applied.extend(wanted.iter().cloned());
        // What is about to be made is remembered first, so that nothing is made and forgotten.
        if inventory != stored {
            objects.remember(&inventory).await?;
        }
        let stored = inventory.clone();
        let mut applied = BTreeSet::new();
        for one in &directory.objects {
            match objects.apply(one).await {
                Ok(()) => drop(applied.insert(one.item.key())),
                Err(why) => troubles.push(format!("{}: {}: {why}", one.file, one.item)),
            }
        }
        // While a file or a record cannot be read nobody knows what it says.
        if let Some(copies) = copies.filter(|_| directory.is_complete && self.is_current(directory))
        {
            let pruning = Pruning {
                objects: &objects,
                copies: &copies,
                term,
                applied: &applied,
            };
            let absent = stored
                .items
                .iter()
                .rev()
                .filter(|(item, _)| !exact.contains(item));
            for (item, before) in absent {
                match pruning.prune(item, before, troubles).await {
                    Ok(Some(holders)) => drop(inventory.items.insert(item.clone(), holders)),
                    Ok(None) => drop(inventory.items.remove(item)),
                    Err(why) => troubles.push(format!("{item}: cannot be deleted: {why}")),
                }
            }
        }
        let left: BTreeSet<String> = inventory.items.keys().map(Item::key).collect();
        term.applied.retain(|key| left.contains(key));
        inventory.errors.clone_from(troubles);
        if inventory != stored {
            objects.remember(&inventory).await?;
        }
        Ok(())
    }

    /// Whether no file has changed since a reading: applying can take long, and a file may be back.
    fn is_current(&self, directory: &Directory) -> bool {
        let latest = self.copy.readings.borrow();
        latest
            .as_ref()
            .is_some_and(|latest| latest.checksums == directory.checksums)
    }

    /// Reads the records, and deletes those of masters that have left the cluster.
    async fn copies(&self, objects: &Objects<'_>) -> Result<Copies, String> {
        let (listed, master) = (objects.records().await?, &self.copy.master);
        // After the list, so that it includes every member that has written a record.
        let current: Vec<String> = (master.members)()
            .iter()
            .map(|id| Record::name(id))
            .collect();
        let mut copies = Copies::default();
        for (name, object) in listed {
            if current.contains(&name) {
                let record = Record::read(&object);
                let record =
                    record.map_err(|error| format!("cannot read the ConfigMap {name}: {error}"))?;
                if name == Record::name(&master.member) {
                    copies.own = Some(record.id.clone());
                }
                copies.records.push(record);
            } else if name.starts_with(&Record::name("")) {
                objects.delete_record(&name).await?;
            }
        }
        Ok(copies)
    }
}

/// What one pass knows when it deletes.
struct Pruning<'a> {
    objects: &'a Objects<'a>,
    copies: &'a Copies,
    term: &'a Term,
    /// The keys of the objects that this pass has applied without an error.
    applied: &'a BTreeSet<String>,
}

impl Pruning<'_> {
    /// Handles an object that the leader's files lack. Returns its holders, or `None` if it is gone.
    async fn prune(
        &self,
        item: &Item,
        before: &Holders,
        troubles: &mut Vec<String>,
    ) -> Result<Option<Holders>, String> {
        let (key, records) = (item.key(), &self.copies.records);
        let leader = self
            .copies
            .own
            .as_deref()
            .filter(|_| self.term.applied.contains(&key));
        let (why, holders) = match plan::verdict(&key, before, records, leader) {
            Verdict::Held(holders) => return Ok(Some(holders)),
            Verdict::Delete if !plan::may_be_mistyped(item, before, records, self.applied) => {
                return self.objects.delete(item).await.map(|()| None);
            }
            Verdict::Delete => (
                "another manifest has its name and is not applied",
                before.clone(),
            ),
            Verdict::Orphaned => (
                "no master has its manifest or saw it removed; put the file back, or delete the object",
                Holders::new(),
            ),
        };
        if !self.objects.exists(item).await? {
            return Ok(None);
        }
        troubles.push(format!("{item} is kept: {why}"));
        Ok(Some(holders))
    }
}

/// Says what changed, once.
fn tell(dir: &Path, troubles: &[String], told: &[String], is_new: bool) {
    let dir = dir.display();
    for trouble in troubles.iter().filter(|one| !told.contains(one)) {
        tracing::warn!(%dir, "manifests: {trouble}");
    }
    if troubles.is_empty() && (is_new || !told.is_empty()) {
        tracing::info!(%dir, "applied all manifests");
    }
}
