//! The claims that a master writes into a record; `supersession` reads them.
//!
//! A timeline's first backup claims the timelines that are in the target then, unless they are another cluster's with
//! another secret. Later backups repeat those claims, and renew them only for the cluster's own timelines
//! and those of the clusters that stop for it. A copy that its original has outlived withdraws its claims.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use raft_store::epoch::Epoch;
use seams::lock;

use super::context::Context;
use super::listing::{self, Listing};
use super::supersession::{Claim, Coverage, Extent, GRACE_SEGMENTS};
use super::timeline::{Names, Timeline, cluster_in, segment_name};
use super::{Record, Result};

/// Keeps a record below the size that every release reads.
const CLAIMS_MAX: usize = 200;
/// A timeline that has not grown for this long has no running writer.
const QUIET: Duration = Duration::from_secs(30);

/// The relation of another timeline to this cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Relation {
    /// This cluster's masters wrote it.
    Own,
    /// This cluster was restored or recovered from it. Its cluster may still run.
    Ancestor,
    /// Another cluster's with one of this cluster's secrets or its ID, such as a restored copy.
    Other,
    Unrelated,
}

/// `all` supplies the secrets that this cluster has had.
fn relation(context: &Context, epoch: &Epoch, listing: &Listing, all: &[Listing]) -> Relation {
    let Some(cluster_id) = cluster_in(listing.folder()) else {
        return Relation::Unrelated;
    };
    // A cluster ID recurs if a cluster is founded again, but the archive ID in the name does not.
    let secrets = all.iter().filter_map(|one| one.secret.as_ref());
    let has_archive_id = secrets.chain([&context.secret]).any(|secret| {
        let names = Names::new(cluster_id, &context.archive_id, &secret.id());
        names.generation(listing.folder()).is_some()
    });
    let has_id = cluster_id == epoch.cluster;
    let has_secret = listing.secret.is_some();
    let was_replaced = epoch
        .superseded
        .iter()
        .any(|old| old.cluster_id == cluster_id);
    if (has_id && has_archive_id) || (was_replaced && (has_archive_id || has_secret)) {
        Relation::Own
    } else if has_archive_id && epoch.ancestors.contains(&cluster_id) {
        Relation::Ancestor
    } else if has_id || has_secret || listing.backups.is_empty() {
        Relation::Other
    } else {
        Relation::Unrelated
    }
}

/// The claims of the next record.
pub(super) async fn collect(context: &Context) -> Result<Vec<Claim>> {
    let epoch = context.member.epoch();
    let survey = listing::survey(&context.target, &context.secret).await?;
    let others = survey
        .read
        .iter()
        .filter(|listing| listing.folder() != context.name);
    let others = others.map(|listing| (listing, relation(context, &epoch, listing, &survey.read)));
    let others = Vec::from_iter(others);
    let newest = context.read_backups().await?.good.pop();
    let earlier = match &newest {
        Some(record) => aged(record, lock(&context.clock).age_at(Instant::now())),
        None => inherited(&others, context.policy.interval, context.now()),
    };
    let defeated = context.member.defeated_clusters();
    let mut claims = Vec::new();
    for (listing, relation) in others {
        let before = earlier
            .iter()
            .find(|claim| claim.timeline == listing.folder());
        let is_defeated = cluster_in(listing.folder()).is_some_and(|id| defeated.contains(&id));
        claims.extend(claim(
            listing,
            relation,
            is_defeated,
            before,
            newest.is_none(),
        ));
    }
    claims.extend(
        earlier
            .into_iter()
            .filter(|claim| survey.unreadable.contains(&claim.timeline)),
    );
    if is_outlived(context) {
        let foreign = claims
            .iter_mut()
            .filter(|claim| is_foreign(claim, &context.name));
        foreign.for_each(Claim::withdraw);
    }
    claims.sort_by_key(|claim| (!claim.expires, claim.age_millis));
    claims.truncate(CLAIMS_MAX);
    Ok(claims)
}

/// Whether this cluster is a copy whose original has gone on. The original's folders need not show that: it may have
/// another target by now, or be unable to write.
pub(super) fn is_outlived(context: &Context) -> bool {
    context.member.original().is_some()
}

/// Whether a record supersedes a timeline of another cluster.
pub(super) fn has_foreign(record: &Record) -> bool {
    let mut claims = record.supersedes.iter();
    claims.any(|claim| is_foreign(claim, &record.timeline) && !claim.is_withdrawn())
}

fn is_foreign(claim: &Claim, own: &str) -> bool {
    cluster_in(&claim.timeline) != cluster_in(own)
}

fn claim(
    listing: &Listing,
    relation: Relation,
    is_defeated: bool,
    before: Option<&Claim>,
    is_first_backup: bool,
) -> Option<Claim> {
    let is_own = relation == Relation::Own;
    let is_renewed = is_own || is_defeated;
    if let Some(before) = before
        && (!is_renewed || (before.is_own == is_own && before.coverage(listing) == Coverage::Exact))
    {
        return Some(before.clone());
    }
    let expires = is_own || relation == Relation::Ancestor;
    // A timeline that an ancestor begins later shows that it has gone on.
    (is_renewed || (is_first_backup && relation != Relation::Unrelated)).then(|| Claim {
        timeline: listing.folder().to_string(),
        extent: listing.extent(),
        is_own,
        expires,
        age_millis: 0,
    })
}

/// The claims that a new timeline takes over: all of its own predecessor's, or else those of its ancestor that expire.
fn inherited(others: &[(&Listing, Relation)], interval: Duration, now: Timestamp) -> Vec<Claim> {
    for wanted in [Relation::Own, Relation::Ancestor] {
        let related = others
            .iter()
            .filter(|(listing, relation)| *relation == wanted && listing.secret.is_some());
        let Some(record) = related
            .flat_map(|(listing, _)| listing.authenticated())
            .next_back()
        else {
            continue;
        };
        // The date is trusted as far as at a restart; see `clock`.
        let by_date = Duration::try_from(now.duration_since(record.time));
        let mut claims = aged(record, by_date.unwrap_or_default().min(interval / 4));
        let is_exact = |claim: &Claim| {
            let mut claimed = others
                .iter()
                .filter(|(listing, _)| listing.folder() == claim.timeline);
            claimed.any(|(listing, _)| claim.coverage(listing) == Coverage::Exact)
        };
        claims.retain(|claim| !claim.is_withdrawn());
        claims.retain(|claim| wanted == Relation::Own || (claim.expires && is_exact(claim)));
        return claims;
    }
    Vec::new()
}

fn aged(record: &Record, by: Duration) -> Vec<Claim> {
    let mut claims = record.supersedes.clone();
    for claim in &mut claims {
        claim.age_millis = claim.age_millis.saturating_add(by.as_millis() as u64);
    }
    claims
}

/// Makes a backup due when one of the cluster's own timelines has ended beyond its claim, as the losing side of a split
/// does. Until that backup, neither timeline is the latest.
#[derive(Default)]
pub(super) struct Renewal {
    /// The timelines without a valid claim, and since when they have had these extents.
    unclaimed: Option<(Vec<(String, Extent)>, Instant)>,
    /// Those of the last backup. If it did not claim them, another one would not either.
    renewed: Vec<(String, Extent)>,
}

impl Renewal {
    /// The next poll repeats a check that fails, and so does the next scheduled backup.
    pub(super) async fn is_due(
        &mut self,
        context: &Context,
        newest: Option<&Record>,
        now: Instant,
    ) -> bool {
        let claims = newest.map_or(&[][..], |record| &record.supersedes);
        let Ok(found) = unclaimed(context, claims).await else {
            return false;
        };
        let same = self.unclaimed.take().filter(|(known, _)| *known == found);
        let (found, since) = self.unclaimed.insert(same.unwrap_or((found, now)));
        !found.is_empty() && now - *since >= QUIET && *found != self.renewed
    }

    /// Notes that a backup was taken.
    pub(super) fn complete(&mut self) {
        self.renewed = self
            .unclaimed
            .take()
            .map(|(found, _)| found)
            .unwrap_or_default();
    }
}

/// The timelines of the cluster itself, and of the clusters that stop for it, that have no claim or have outgrown it.
async fn unclaimed(context: &Context, claims: &[Claim]) -> Result<Vec<(String, Extent)>> {
    let (names, mut found) = (context.names(&context.secret), Vec::new());
    let defeated = context.member.defeated_clusters();
    let mut folders = context.target.folders().await?;
    folders.sort();
    for name in folders.into_iter().filter(|name| *name != context.name) {
        let timeline = Timeline::new(context.target.child(&name));
        let is_defeated = cluster_in(&name).is_some_and(|id| defeated.contains(&id));
        let is_unclaimed = match claims.iter().find(|claim| claim.timeline == name) {
            Some(claim) if claim.is_own => {
                let beyond = segment_name(claim.extent.next_segment + GRACE_SEGMENTS);
                timeline.segments.size(&beyond).await?.is_some()
            }
            Some(claim) if is_defeated => {
                claim.coverage(&Listing::read(timeline.clone()).await?) != Coverage::Exact
            }
            _ => is_defeated || names.generation(&name).is_some(),
        };
        if is_unclaimed {
            found.push((name, Listing::read(timeline).await?.extent()));
        }
    }
    Ok(found)
}
