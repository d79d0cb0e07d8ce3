//! The archived changes of chosen keys, such as to find when an object was deleted.

use std::time::Duration;

use deploy::backup::Secret;
use futures::StreamExt;
use raft_store::pb::mvccpb::KeyValue;
use raft_store::pb::mvccpb::event::EventType;
use tokio::time::{sleep, timeout};

use super::cipher::Cipher;
use super::replay::PREFETCH;
use super::timeline::segment_name;
use super::{ArchiveError, Position, Result, Target, list, previous, segment};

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

/// Visits the changes of wanted keys after a revision, oldest first, in every folder that the secret opens. Returns
/// false if a gap or a damaged segment may hide some.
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
    let all = list(target).await?;
    let replaced = previous::find(&all, secret).await?;
    // Timelines may overlap or leave a gap, so the position carries over from one to the next.
    let (mut reached, mut is_complete) = (after, true);
    for listing in &all {
        if listing.end.is_some_and(|end| end.revision <= reached) {
            continue;
        }
        let earlier = replaced
            .iter()
            .find(|one| one.listing.location == listing.location);
        let cipher = Cipher::new(earlier.map_or(secret, |one| &one.secret));
        let base = listing.backups.iter().rfind(|one| one.revision <= reached);
        let first = base.map_or(0, |base| base.segment);
        let base = base.or(listing.backups.first());
        let Some(base) = base.filter(|base| cipher.check_id(&base.secret_id).is_ok()) else {
            continue;
        };
        let folder = &listing.timeline.segments;
        let get = |number| async move {
            let name = segment_name(number);
            (number, folder.get(&name, segment::BYTES_MAX).await)
        };
        let numbers = listing.numbers.iter().copied();
        let numbers = futures::stream::iter(numbers.filter(|number| *number >= first));
        let mut segments = numbers.map(get).buffered(PREFETCH);
        while let Some((number, bytes)) = segments.next().await {
            let decoded = match bytes {
                Ok(bytes) => segment::decode(number, &bytes, &base.timeline, &cipher).ok(),
                Err(ArchiveError::Missing(_) | ArchiveError::Damaged { .. }) => None,
                Err(error) => return Err(error),
            };
            let Some((header, body)) = decoded else {
                is_complete = false;
                continue;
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

/// Waits briefly until the archive has a revision of the serving cluster. Returns whether it has.
pub async fn reaches(target: &Target, revision: i64) -> bool {
    let wait = async {
        while let Ok(all) = list(target).await {
            if all
                .iter()
                .filter_map(|one| one.end)
                .any(|end| end.revision >= revision)
            {
                return true;
            }
            sleep(POLL_INTERVAL).await;
        }
        false
    };
    timeout(LAG_TIMEOUT, wait).await.unwrap_or(false)
}
