//! What the archive knows beyond the chosen point: when an object existed, and how Jobs and pods ended.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use anyhow::Result;
use serde_json::Value;

use super::kinds::{Kind, NAMESPACE};
use super::snapshot::Backup;
use super::{Reporter, is_finished, is_terminating};
use crate::archive::{self, Change};
use crate::fate::is_killed;

/// Creations and deletions that are shown, the newest.
const EVENTS_MAX: usize = 6;

/// How a Job or pod that was running at the chosen point went on.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) enum Outcome {
    /// It may have finished.
    #[default]
    Unknown,
    /// It was deleted before it finished, with this last status.
    Interrupted(Value),
    /// It finished, with this status.
    Finished(Value),
}

/// Follows a running Job or pod through its later versions.
pub(super) struct Task {
    /// The last one before its deletion.
    status: Value,
    pub(super) outcome: Outcome,
}

impl Task {
    pub(super) fn new(status: Value) -> Task {
        Task {
            status,
            outcome: Outcome::Unknown,
        }
    }

    /// Takes the next version, or `None` for a deletion. A restored copy that finishes counts too.
    pub(super) fn observe(&mut self, object: Option<&Value>, is_namespace_terminating: bool) {
        match (
            &self.outcome,
            object.filter(|object| !is_killed(object, is_namespace_terminating)),
        ) {
            (Outcome::Unknown | Outcome::Interrupted(_), Some(object)) if is_finished(object) => {
                self.outcome = Outcome::Finished(object["status"].clone());
            }
            (Outcome::Unknown, Some(object)) => self.status = object["status"].clone(),
            (Outcome::Unknown, None) => self.outcome = Outcome::Interrupted(self.status.take()),
            _ => {}
        }
    }
}

/// Advice on the point at which a missing object can be found, to append to an error.
pub async fn advice(backup: &Backup, kind: &Kind, key: &str, reporter: &dyn Reporter) -> String {
    let Some((target, secret)) = &backup.archive else {
        return String::new();
    };
    let _progress = reporter.start("searching the archive");
    let (mut events, mut was_deleted) = (VecDeque::new(), false);
    let visit = async |change: Change| {
        let object = decode(backup, kind, key, &change).await;
        let is_deleted = change.is_deletion || object.as_ref().is_some_and(is_terminating);
        let (time, revision) = (change.position.time, change.position.revision);
        if is_deleted && !was_deleted {
            let before = revision - 1;
            events.push_back(format!(
                "\n  deleted at {time:.3}; the last point before that is --at {before}"
            ));
        } else if !is_deleted && change.entry.create_revision == revision {
            events.push_back(format!("\n  created at {time:.3}"));
        }
        // A whole restore brings an object back without a write.
        was_deleted = is_deleted && !change.is_deletion;
        if events.len() > EVENTS_MAX {
            events.pop_front();
        }
    };
    match archive::history(target, secret, 0, |one| one == key.as_bytes(), visit).await {
        Err(error) => format!(". The archive cannot be searched: {error}"),
        Ok(_) if events.is_empty() => {
            ". No deletion of it was found in the archive: check the name, or try the \
             revision of an earlier backup from `trireme backup list`"
                .into()
        }
        Ok(_) => format!(
            ". According to the archive it was{}",
            String::from_iter(events)
        ),
    }
}

/// The known outcomes of a namespace's running objects, which are given by key.
pub(super) async fn outcomes(
    backup: &Backup,
    namespace: &str,
    mut running: BTreeMap<String, (Arc<Kind>, Task)>,
) -> Result<BTreeMap<String, Outcome>> {
    let Some((target, secret)) = backup.archive.as_ref().filter(|_| !running.is_empty()) else {
        return Ok(BTreeMap::new());
    };
    let namespaces = backup.snapshot.kinds.find(NAMESPACE)?;
    let keys = running
        .keys()
        .cloned()
        .chain([namespaces.key("", namespace)]);
    let keys = BTreeSet::from_iter(keys.map(String::into_bytes));
    let (mut is_namespace_terminating, mut is_readable) = (false, true);
    let visit = async |change: Change| {
        let key = String::from_utf8_lossy(&change.entry.key).into_owned();
        let kind = running.get(&key).map_or(&namespaces, |(kind, _)| kind);
        let object = decode(backup, kind, &key, &change).await;
        is_readable &= object.is_some() || change.is_deletion;
        match running.get_mut(&key) {
            Some((_, task)) => task.observe(object.as_ref(), is_namespace_terminating),
            None => is_namespace_terminating = object.as_ref().is_some_and(is_terminating),
        }
    };
    let is_wanted = |key: &[u8]| keys.contains(key);
    let is_complete = archive::history(target, secret, backup.revision, is_wanted, visit).await?;
    if !(is_complete && is_readable) {
        running.retain(|_, (_, task)| matches!(task.outcome, Outcome::Finished(_)));
    }
    Ok(running
        .into_iter()
        .map(|(key, (_, task))| (key, task.outcome))
        .collect())
}

async fn decode(backup: &Backup, kind: &Kind, key: &str, change: &Change) -> Option<Value> {
    if change.is_deletion {
        return None;
    }
    let (value, revision) = (change.entry.value.to_vec(), change.position.revision);
    backup
        .snapshot
        .decode(kind, key, value, revision)
        .await
        .ok()
}
