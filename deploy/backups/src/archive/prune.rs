//! Deletes what has expired. Masters that share a target publish their settings there, and the longest apply.

use std::time::{Duration, Instant};

use super::context::Context;
use super::listing::{self, Listing};
use super::segment::KEYS_PERIOD;
use super::space::Usage;
use super::supersession::{Claim, Coverage, is_side_branch, supersedes};
use super::timeline::{Timeline, cluster_in, segment_name};
use super::{ArchiveError, Record, Result, Retention, clock, continuity, previous, tag};

const FOLDER: &str = "retention";
const BYTES_MAX: usize = 4 << 10;

/// Writes this master's settings to the target, unless they are there.
pub(super) async fn publish(context: &Context) -> Result<()> {
    let (folder, name) = (
        context.timeline.root.child(FOLDER),
        name(context.member.id()),
    );
    let json = tag::encode(
        &context.policy.retention(),
        &tag_context(context, &name),
        &context.secret,
    )?;
    if folder
        .get(&name, BYTES_MAX)
        .await
        .is_ok_and(|found| found == json)
    {
        return Ok(());
    }
    context.check_space(0, Usage::Backup).await?;
    folder.replace(&name, json).await
}

/// Applies retention. It deletes nothing if the settings of a master are unreadable or not authenticated.
pub(super) async fn run(context: &Context) -> Result<()> {
    let retention = longest_retention(context).await?;
    let timeline = &context.timeline;
    let backups = context.read_backups().await?;
    let newest = seams::lock(&context.clock).age_at(Instant::now());
    let ages = clock::ages(&backups.good, newest, context.policy.interval);
    let expired = retention.expired(&backups, &ages);
    for file in expired.files {
        delete_backup(timeline, file).await?;
    }
    let mut numbers = timeline.segment_numbers().await?;
    // Archivers continue from the last segments, and restores take the newest keys from them.
    numbers.truncate(numbers.len().saturating_sub(KEYS_PERIOD as usize));
    numbers.retain(|number| *number < expired.segments_below);
    let names = numbers.into_iter().map(segment_name);
    timeline.segments.delete(names).await?;
    timeline.backups.remove_abandoned(&context.tasks).await;
    timeline.segments.remove_abandoned(&context.tasks).await;
    match backups.good.last() {
        Some(record) => prune_superseded(context, retention, record, newest).await,
        None => Ok(()),
    }
}

/// The settings that keep what any master's keep.
async fn longest_retention(context: &Context) -> Result<Retention> {
    let (folder, mut retention) = (
        context.timeline.root.child(FOLDER),
        context.policy.retention(),
    );
    let members = context.member.members(false).await;
    for member in members.map_err(ArchiveError::failed("list the masters"))? {
        let name = name(member.id);
        let json = match folder.get(&name, BYTES_MAX).await {
            Err(ArchiveError::Missing(_)) => continue,
            json => json?,
        };
        if !tag::is_valid(&json, &tag_context(context, &name), &context.secret) {
            // Its master replaces it within a minute, unless that runs an earlier release.
            let file = folder.path(&name);
            return Err(ArchiveError::Settings(format!(
                "a master's settings in {file} are not authenticated: it may be down, or run an earlier release"
            )));
        }
        let theirs = serde_json::from_slice(&json).map_err(|error| folder.damaged(&name, error))?;
        retention = retention.union(theirs);
    }
    Ok(retention)
}

/// Deletes the superseded timelines that have expired. `newest` is the newest backup, and `since` its age.
async fn prune_superseded(
    context: &Context,
    retention: Retention,
    newest: &Record,
    since: Duration,
) -> Result<()> {
    let age = |claim: &Claim| Duration::from_millis(claim.age_millis).saturating_add(since);
    let mut claims = Vec::from_iter(newest.supersedes.iter().filter(|claim| claim.expires));
    claims.retain(|claim| retention.has_outlived(age(claim), usize::MAX));
    // An operator has yet to choose between two histories.
    if claims.is_empty() || context.member.takeover_status().split {
        return Ok(());
    }
    let all = listing::survey(&context.target, &context.secret)
        .await?
        .read;
    // The timelines that a copy has inherited are the business of its original, if that has gone on.
    let mut own = all.iter().filter(|one| one.folder() == context.name);
    let may_delete_inherited = own.any(|own| !is_side_branch(own, &all));
    let epoch = context.member.epoch();
    for old in &all {
        let is_own = cluster_in(old.folder()).is_some_and(|id| {
            id == epoch.cluster || epoch.superseded.iter().any(|old| old.cluster_id == id)
        });
        if !is_own && !may_delete_inherited {
            continue;
        }
        let Some(claim) = claims.iter().find(|claim| claim.timeline == old.folder()) else {
            continue;
        };
        let later = all.iter().filter(|one| {
            cluster_in(one.folder()) == Some(context.member.cluster_id())
                && one.secret.is_some()
                && supersedes(one, old)
        });
        let later_backups = later.flat_map(Listing::authenticated).count();
        let of_its_time = old.backups.iter().filter_map(|record| record.retention);
        let rule = of_its_time.fold(retention, Retention::extended_by);
        if claim.coverage(old) == Coverage::Exact && rule.has_outlived(age(claim), later_backups) {
            delete_timeline(context, old).await?;
        }
    }
    Ok(())
}

/// Deletes all but its broken backups, and the secrets that other timelines still need.
async fn delete_timeline(context: &Context, old: &Listing) -> Result<()> {
    let timeline = &old.timeline;
    let segments = old.numbers.iter().copied().map(segment_name);
    timeline
        .segments
        .delete(segments.chain([continuity::PROBE.into()]))
        .await?;
    let files = old.backups.iter().map(|record| &record.file);
    for file in files.chain(&old.unrecorded) {
        delete_backup(timeline, file.clone()).await?;
    }
    let (settings, secrets) = (
        timeline.root.child(FOLDER),
        timeline.root.child(previous::FOLDER),
    );
    let names = settings.list(|name, _| Some(name.to_string())).await?;
    settings.delete(names.into_iter()).await?;
    let folders = context.target.folders().await?;
    let mut names = secrets.list(|name, _| Some(name.to_string())).await?;
    names.retain(|name| !folders.contains(name));
    secrets.delete(names.into_iter()).await?;
    for folder in [
        &timeline.segments,
        &timeline.backups,
        &settings,
        &secrets,
        &timeline.root,
    ] {
        if let Some(dir) = folder.directory() {
            folder.remove_abandoned(&context.tasks).await;
            // It fails for a directory that is not empty, which is to stay.
            let _ = context
                .tasks
                .blocking(move || std::fs::remove_dir(dir))
                .await;
        }
    }
    Ok(())
}

async fn delete_backup(timeline: &Timeline, file: String) -> Result<()> {
    let path = timeline.backups.path(&file);
    timeline.delete_backup(file).await?;
    tracing::info!(file = path, "deleted an expired backup");
    Ok(())
}

fn tag_context(context: &Context, name: &str) -> String {
    format!("{}/{FOLDER}/{name}", context.name)
}

fn name(member: u64) -> String {
    format!("{member:016x}.json")
}
