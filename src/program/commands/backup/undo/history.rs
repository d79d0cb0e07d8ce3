//! What the archive knows beyond the chosen point: when an object existed, and how Jobs and pods ended.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use anyhow::Result;
use serde_json::Value;
use services::archive::{self, Change};

use super::kinds::Kind;
use super::source::Backup;
use super::summary::{is_finished, is_terminating};
use crate::base::progress::Progress;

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

/// Advice on the point at which a missing object can be found, to append to an error.
pub(super) async fn advice(backup: &Backup, kind: &Kind, key: &str) -> String {
    let Some((target, secret)) = &backup.archive else {
        return String::new();
    };
    let _progress = Progress::start("searching the archive");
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

/// The known outcomes of running objects, which are given by key with their kind and status.
pub(super) async fn outcomes(
    backup: &Backup,
    running: BTreeMap<String, (Arc<Kind>, Value)>,
) -> Result<BTreeMap<String, Outcome>> {
    let (mut outcomes, mut statuses) = (BTreeMap::new(), BTreeMap::new());
    let Some((target, secret)) = backup.archive.as_ref().filter(|_| !running.is_empty()) else {
        return Ok(outcomes);
    };
    let visit = async |change: Change| {
        let key = String::from_utf8_lossy(&change.entry.key).into_owned();
        let Some((kind, first)) = running.get(&key).filter(|_| !outcomes.contains_key(&key)) else {
            return;
        };
        let outcome = match decode(backup, kind, &key, &change).await {
            None if !change.is_deletion => Outcome::Unknown,
            // A deletion ends a pod too, so only the states before it count.
            Some(mut object) if !is_terminating(&object) => {
                if !is_finished(&object) {
                    statuses.insert(key, object["status"].take());
                    return;
                }
                Outcome::Finished(object["status"].take())
            }
            _ => Outcome::Interrupted(statuses.remove(&key).unwrap_or_else(|| first.clone())),
        };
        outcomes.insert(key, outcome);
    };
    let is_wanted = |key: &[u8]| str::from_utf8(key).is_ok_and(|key| running.contains_key(key));
    if !archive::history(target, secret, backup.revision, is_wanted, visit).await? {
        outcomes.retain(|_, outcome| matches!(outcome, Outcome::Finished(_)));
    }
    Ok(outcomes)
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
