//! Deletes what has expired. Masters that share a target publish their settings there, and the longest apply.

use std::time::Instant;

use super::context::Context;
use super::segment::KEYS_PERIOD;
use super::space::Usage;
use super::timeline::{record_name, segment_name};
use super::{ArchiveError, Result, Retention, clock};

const FOLDER: &str = "retention";
const BYTES_MAX: usize = 4 << 10;

/// Writes this master's settings to the target, unless they are there.
pub(super) async fn publish(context: &Context) -> Result<()> {
    let (id, own) = (context.member.id(), context.policy.retention());
    if published(context, id)
        .await
        .is_ok_and(|found| found == Some(own))
    {
        return Ok(());
    }
    context.check_space(0, Usage::Backup).await?;
    let json = serde_json::to_vec(&own).map_err(ArchiveError::failed("encode the retention"))?;
    let folder = context.timeline.root.child(FOLDER);
    folder.replace(&name(id), json).await
}

/// Applies retention. It deletes nothing if the settings of a master are unreadable.
pub(super) async fn run(context: &Context) -> Result<()> {
    let (timeline, mut retention) = (&context.timeline, context.policy.retention());
    let members = context.member.members(false).await;
    for member in members.map_err(ArchiveError::failed("list the masters"))? {
        if let Some(theirs) = published(context, member.id).await? {
            retention = retention.union(theirs);
        }
    }
    let backups = context.read_backups().await?;
    let newest = seams::lock(&context.clock).age_at(Instant::now());
    let ages = clock::ages(&backups.good, newest, context.policy.interval);
    let expired = retention.expired(&backups, &ages);
    for file in expired.files {
        let path = timeline.backups.path(&file);
        // No record outlives its file.
        for name in [record_name(&file), file] {
            timeline.backups.delete(std::iter::once(name)).await?;
        }
        tracing::info!(file = path, "deleted an expired backup");
    }
    let mut numbers = timeline.segment_numbers().await?;
    // Archivers continue from the last segments, and restores take the newest keys from them.
    numbers.truncate(numbers.len().saturating_sub(KEYS_PERIOD as usize));
    numbers.retain(|number| *number < expired.segments_below);
    let names = numbers.into_iter().map(segment_name);
    timeline.segments.delete(names).await?;
    timeline.backups.remove_abandoned(&context.tasks).await;
    timeline.segments.remove_abandoned(&context.tasks).await;
    Ok(())
}

async fn published(context: &Context, member: u64) -> Result<Option<Retention>> {
    let (folder, name) = (context.timeline.root.child(FOLDER), name(member));
    match folder.get(&name, BYTES_MAX).await {
        Err(ArchiveError::Missing(_)) => Ok(None),
        json => serde_json::from_slice(&json?).map_err(|error| folder.damaged(&name, error)),
    }
}

fn name(member: u64) -> String {
    format!("{member:016x}.json")
}
