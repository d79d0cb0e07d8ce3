//! What happens to an applied object that is not in the leader's files.

use std::collections::BTreeSet;

use super::copies::Record;
use super::inventory::Item;

/// The IDs of records.
pub(super) type Holders = BTreeSet<String>;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Its manifest was seen and then removed.
    Delete,
    /// These copies have it.
    Held(Holders),
    /// No copy has it, and none has seen its removal.
    Orphaned,
}

/// The copies that have an object.
pub(super) fn holders(key: &str, records: &[Record]) -> Holders {
    let holding = records.iter().filter(|record| record.objects.contains(key));
    holding.map(|record| record.id.clone()).collect()
}

/// `before` are the holders of the previous pass. `leader` is the ID of the leader's record, if it has applied the
/// object in this term: only then does its removal outweigh other copies, so a failover alone deletes nothing.
pub(super) fn verdict(
    key: &str,
    before: &Holders,
    records: &[Record],
    leader: Option<&str>,
) -> Verdict {
    let now = holders(key, records);
    let has_removed = |id: &str| before.contains(id) && !now.contains(id);
    if leader.is_some_and(has_removed) {
        Verdict::Delete
    } else if !now.is_empty() {
        Verdict::Held(now)
    } else if records.iter().any(|record| has_removed(&record.id)) {
        Verdict::Delete
    } else {
        Verdict::Orphaned
    }
}

/// Whether a copy that no longer has an object has one of the same name that was not applied. A typo in `kind`,
/// `apiVersion` or `namespace` looks like that.
pub(super) fn may_be_mistyped(
    item: &Item,
    before: &Holders,
    records: &[Record],
    applied: &BTreeSet<String>,
) -> bool {
    let (key, name) = (item.key(), format!("/{}", item.name));
    let removers = records
        .iter()
        .filter(|record| before.contains(&record.id) && !record.objects.contains(&key));
    let mut others = removers.flat_map(|record| record.objects.difference(applied));
    others.any(|other| other.ends_with(&name))
}
