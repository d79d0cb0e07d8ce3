//! Which timeline of a target is the latest. No IO.
//!
//! Each record names the timelines that its own supersedes, and where they ended then. A [`Claim`] lapses if its
//! timeline goes on, as that of an original does beside a restored copy. The latest timeline is the only one that no
//! other supersedes. A clock can only make a claim lapse, except for the timelines of release 0.3.0, which make none.

use jiff::SignedDuration;
use serde::{Deserialize, Serialize};

use super::Listing;
use super::timeline::cluster_in;

/// The segments that a cluster's own masters may add to a timeline before they follow to the next: a minute's worth.
pub(super) const GRACE_SEGMENTS: u64 = 32;
/// The same for a timeline that makes no claims.
const GRACE_TIME: SignedDuration = SignedDuration::from_secs(60);
/// The age of the writes that a restore of the latest point may lack.
const ARCHIVE_LAG: SignedDuration = SignedDuration::from_secs(5);

/// How far a timeline reaches, by the names of its objects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Extent {
    /// The number after that of its last segment.
    pub(super) next_segment: u64,
    /// The revision of its newest backup.
    pub(super) backup_revision: i64,
}

/// A record's statement that its timeline supersedes another. This is a stored format; fields are only added.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Claim {
    pub(super) timeline: String,
    #[serde(flatten)]
    pub(super) extent: Extent,
    /// Whether the same masters wrote it: before a new secret, a new generation or a restore in place.
    pub(super) is_own: bool,
    /// Whether retention applies to it.
    pub(super) expires: bool,
    /// How long it had had this extent when the record was written, by the monotonic clock.
    pub(super) age_millis: u64,
}

/// How well a claim fits its timeline as that is now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Coverage {
    Lapsed,
    /// It has grown by no more than masters write before they follow.
    WithinGrace,
    /// It has not grown.
    Exact,
}

impl Claim {
    /// Makes it lapse. It still marks its own timeline as a side branch.
    pub(super) fn withdraw(&mut self) {
        (self.extent, self.is_own) = (Extent::default(), false);
    }

    pub(super) fn is_withdrawn(&self) -> bool {
        self.extent == Extent::default()
    }

    pub(super) fn coverage(&self, listing: &Listing) -> Coverage {
        let segments = listing
            .extent()
            .next_segment
            .saturating_sub(self.extent.next_segment);
        let named = listing.named.iter();
        let backups = named
            .filter(|backup| backup.revision > self.extent.backup_revision)
            .count();
        if segments == 0 && backups == 0 {
            Coverage::Exact
        } else if self.is_own && segments <= GRACE_SEGMENTS && backups <= 1 {
            Coverage::WithinGrace
        } else {
            Coverage::Lapsed
        }
    }
}

/// Of two timelines that claim each other, the one that has seen the other's very end wins.
pub(super) fn supersedes(later: &Listing, earlier: &Listing) -> bool {
    coverage(later, earlier) > coverage(earlier, later)
}

fn coverage(later: &Listing, earlier: &Listing) -> Coverage {
    let Some(newest) = later.authenticated().next_back() else {
        return coverage_by_time(later, earlier);
    };
    let claim = newest
        .supersedes
        .iter()
        .find(|claim| claim.timeline == earlier.name);
    match claim.map_or(Coverage::Lapsed, |claim| claim.coverage(earlier)) {
        Coverage::WithinGrace if has_outrun(earlier, later) => Coverage::Lapsed,
        coverage => coverage,
    }
}

/// Whether the masters went on in the earlier timeline alone, as they do after a return to release 0.3.0.
fn has_outrun(earlier: &Listing, later: &Listing) -> bool {
    earlier.end.zip(later.end).is_some_and(|(earlier, later)| {
        earlier.revision > later.revision && earlier.time.duration_since(later.time) > ARCHIVE_LAG
    })
}

fn coverage_by_time(later: &Listing, earlier: &Listing) -> Coverage {
    if let (Some(start), Some(first), Some(end)) = (later.start(), earlier.start(), earlier.end)
        && start.time > first.time
        && end.time.duration_since(start.time) <= GRACE_TIME
    {
        return Coverage::WithinGrace;
    }
    Coverage::Lapsed
}

/// Whether it is the timeline of a restored copy whose original has gone on, as after a drill.
pub(super) fn is_side_branch(listing: &Listing, all: &[Listing]) -> bool {
    let claims = listing
        .authenticated()
        .next_back()
        .into_iter()
        .flat_map(|record| &record.supersedes);
    let mut of_ancestors = claims.filter(|claim| claim.expires && !claim.is_own);
    of_ancestors.any(|claim| {
        let mut claimed = all.iter().filter(|other| other.name == claim.timeline);
        claimed.any(|original| claim.coverage(original) == Coverage::Lapsed)
    })
}

/// The timelines whose changes follow a revision. A side branch counts only for a revision of its own cluster.
pub(super) fn line_of(all: &[Listing], revision: i64) -> Vec<&Listing> {
    let holds_revision = |listing: &&Listing| {
        listing
            .start()
            .is_some_and(|start| start.revision <= revision)
            && listing.end.is_none_or(|end| revision <= end.revision)
    };
    let homes = Vec::from_iter(
        all.iter()
            .filter(holds_revision)
            .map(|one| cluster_in(&one.name)),
    );
    let is_in_line = |listing: &&Listing| {
        listing.is_latest
            || homes.contains(&cluster_in(&listing.name))
            || !is_side_branch(listing, all)
    };
    all.iter().filter(is_in_line).collect()
}

/// Sorts timelines so that each follows those that it supersedes, and marks the latest.
pub(super) fn arrange(all: Vec<Listing>) -> Vec<Listing> {
    let depths = all.iter().map(|later| {
        all.iter()
            .filter(|earlier| supersedes(later, earlier))
            .count()
    });
    let mut sorted = Vec::from_iter(Vec::from_iter(depths).into_iter().zip(all));
    sorted.sort_by_key(|(depth, listing)| (*depth, listing.start().map(|start| start.time)));
    let mut all = Vec::from_iter(sorted.into_iter().map(|(_, listing)| listing));
    if let [latest] = not_superseded(&candidates(&all))[..] {
        let location = latest.location.clone();
        for listing in &mut all {
            listing.is_latest = listing.location == location;
        }
    }
    all
}

/// The timelines with backups, except those that the secret shows to be another cluster's.
pub(super) fn candidates(all: &[Listing]) -> Vec<&Listing> {
    let mut all = Vec::from_iter(all);
    all.retain(|listing| !listing.backups.is_empty() || !listing.broken_backups.is_empty());
    let opened = Vec::from_iter(
        all.iter()
            .copied()
            .filter(|listing| listing.secret.is_some()),
    );
    // One with a newer secret stays, so that an earlier secret is refused and does not yield an older point.
    all.retain(|listing| {
        let may_continue = |own: &&Listing| {
            cluster_in(&own.name) == cluster_in(&listing.name) || supersedes(listing, own)
        };
        opened.is_empty() || listing.backups.is_empty() || opened.iter().any(may_continue)
    });
    all
}

/// Those that none of the others supersedes.
pub(super) fn not_superseded<'a>(listings: &[&'a Listing]) -> Vec<&'a Listing> {
    let mut left = listings.to_vec();
    left.retain(|earlier| !listings.iter().any(|later| supersedes(later, earlier)));
    left
}
