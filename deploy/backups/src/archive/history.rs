//! The archived changes of chosen keys, such as to find when an object was deleted.

use std::time::Duration;

use deploy::backup::Secret;
use futures::StreamExt;
use raft_store::pb::mvccpb::KeyValue;
use raft_store::pb::mvccpb::event::EventType;
use tokio::time::{sleep, timeout};

use super::cipher::Cipher;
use super::replay::PREFETCH;
use super::supersession::{line_of, supersedes};
use super::{ArchiveError, Listing, Position, Result, Target, list_with};

/// Twice the time after which a master has archived a write.
const LAG_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A write or deletion of a key.
pub struct Change {
    /// When it happened.
    pub position: Position,
    /// The new version; for a deletion, only the key.
    pub entry: KeyValue,
    /// Whether the key was deleted.
    pub is_deletion: bool,
}

/// Visits the changes of wanted keys after a revision, oldest first, in the folders that the secret opens and that
/// continue it. Returns false if a gap or a damaged segment may hide some, or if they may belong to another history.
///
/// # Errors
/// If the target cannot be read.
pub async fn history(
    target: &Target,
    secret: &Secret,
    after: i64,
    is_wanted: impl Fn(&[u8]) -> bool,
    mut visit: impl AsyncFnMut(Change),
) -> Result<bool> {
    let all = list_with(target, Some(secret)).await?;
    // Timelines may overlap or leave a gap, so the position carries over from one to the next.
    let (mut reached, mut last_secret) = (after, None);
    let line = line_of(&all, after);
    // A side branch that nothing supersedes may be the cluster that serves.
    let mut is_complete = all.iter().all(|other| {
        line.iter()
            .any(|one| one.location == other.location || supersedes(one, other))
    });
    for listing in line
        .into_iter()
        .filter(|listing| !listing.backups.is_empty())
    {
        let Some(secret) = &listing.secret else {
            continue;
        };
        let cipher = Cipher::new(secret);
        if ends_by(listing, after, &cipher).await {
            continue;
        }
        // Only a new secret continues a history in another timeline. Otherwise a revision may recur with other changes.
        if last_secret.replace(secret) == Some(secret) {
            (reached, is_complete) = (after, false);
        }
        let base = listing.authenticated().rfind(|one| one.revision <= reached);
        let first = base.map_or(0, |base| base.segment);
        let numbers = listing.numbers.iter().copied();
        let numbers = futures::stream::iter(numbers.filter(|number| *number >= first));
        let mut segments = numbers
            .map(|number| listing.read_segment(number, &cipher))
            .buffered(PREFETCH);
        while let Some(segment) = segments.next().await {
            let (header, body) = match segment {
                Err(ArchiveError::Missing(_) | ArchiveError::Damaged { .. }) => {
                    is_complete = false;
                    continue;
                }
                segment => segment?,
            };
            is_complete &= header.first <= reached + 1;
            for event in body.events {
                let entry = event.kv.filter(|kv| kv.mod_revision > reached);
                let Some(entry) = entry.filter(|kv| is_wanted(&kv.key)) else {
                    continue;
                };
                let revision = entry.mod_revision;
                let mark = body.marks.iter().find(|mark| mark.revision >= revision);
                let time_micros = mark.map_or(header.time_micros, |mark| mark.time_micros);
                let change = Change {
                    position: Position::new(revision, time_micros),
                    entry,
                    is_deletion: event.r#type == EventType::Delete as i32,
                };
                visit(change).await;
            }
            reached = reached.max(header.last);
        }
    }
    Ok(is_complete)
}

/// Whether a timeline is known to have no revision after this one.
async fn ends_by(listing: &Listing, revision: i64, cipher: &Cipher) -> bool {
    if listing.end.is_none_or(|end| end.revision > revision) {
        return false;
    }
    // The listing's end comes from a header that anyone could have written.
    match listing.numbers.last() {
        Some(last) => listing.read_segment(*last, cipher).await.is_ok(),
        None => true,
    }
}

/// Waits briefly until the archive has a revision of the serving cluster. Returns whether it has.
pub async fn reaches(target: &Target, secret: &Secret, revision: i64) -> bool {
    let wait = async {
        while let Ok(all) = list_with(target, Some(secret)).await {
            let line = line_of(&all, revision);
            let last = line.into_iter().rfind(|listing| listing.secret.is_some());
            if last
                .and_then(|listing| listing.end)
                .is_some_and(|end| end.revision >= revision)
            {
                return true;
            }
            sleep(POLL_INTERVAL).await;
        }
        false
    };
    timeout(LAG_TIMEOUT, wait).await.unwrap_or(false)
}
