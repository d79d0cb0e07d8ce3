//! K3: a restored cluster continues above every revision that the old one issued, keeps the content of the versions
//! that it restored, expires watches from old revisions, and so lets informers converge.

use std::collections::HashMap;

use serde::Deserialize as _;

use super::watches::check_informers;
use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::log::{Change, ChangeKind};
use crate::kubernetes::resource::{self, CONFIG_MAPS};
use crate::kubernetes::workloads::restore::{NAME, STALE_WATCH, StaleWatch};

/// Checks every restore of a run.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = Report::new("K3 restore");
    report.count("restores", evidence.epochs.len() as i64 - 1);
    if evidence.epochs.len() == 1 {
        report.unknown("the cluster was not restored");
    }
    evidence.require(&[CONFIG_MAPS], &mut report);
    check_revisions(evidence, &mut report);
    check_versions(evidence, &mut report);
    check_stale_watches(evidence, &mut report);
    check_informers(evidence, NAME, &mut report);
    report
}

/// The revision of every list is the cluster's current one, so it must exceed those of earlier epochs.
fn check_revisions(evidence: &Evidence, report: &mut Report) {
    let mut issued = 0;
    for (epoch, log) in evidence.epochs.iter().enumerate() {
        let first = log.coverage.values().map(|coverage| coverage.from).min();
        if let Some(first) = first.filter(|first| *first <= issued) {
            let message = format!(
                "after restore {epoch} the cluster was at revision {first}, but {issued} had been issued before"
            );
            report.invalid("revision-reused", &[], message);
        }
        let operations = evidence
            .operations
            .iter()
            .filter(|operation| operation.epoch == Some(epoch));
        let seen = operations.filter_map(|operation| operation.revision);
        issued = seen
            .chain(log.coverage.values().map(|coverage| coverage.to))
            .fold(issued, i64::max);
    }
}

/// A revision that an earlier epoch's log covers must name the same change in every later one.
fn check_versions(evidence: &Evidence, report: &mut Report) {
    let mut known: HashMap<(i64, &str), &Change> = HashMap::new();
    for (epoch, log) in evidence.epochs.iter().enumerate() {
        let versions = || {
            log.of(&[CONFIG_MAPS])
                .filter(|change| change.kind != ChangeKind::Deleted)
        };
        for change in versions() {
            let Change { revision, name, .. } = change;
            let was_issued = || {
                evidence.epochs[..epoch]
                    .iter()
                    .any(|old| old.covers(CONFIG_MAPS, revision - 1, *revision))
            };
            match known.get(&(*revision, resource::uid(&change.object))) {
                Some(old) if old.object == change.object => report.count("restored", 1),
                Some(_) => {
                    let message = format!(
                        "{name} at revision {revision} has another content after restore {epoch}"
                    );
                    report.invalid("version-changed", &[], message);
                }
                None if was_issued() => {
                    let message = format!(
                        "after restore {epoch}, {name} was written at revision {revision}, which had been issued before"
                    );
                    report.invalid("revision-reused", &[], message);
                }
                None => {}
            }
        }
        known.extend(
            versions().map(|change| ((change.revision, resource::uid(&change.object)), change)),
        );
    }
}

fn check_stale_watches(evidence: &Evidence, report: &mut Report) {
    report.count("stale-watches", 0);
    for record in evidence.notes(STALE_WATCH) {
        match StaleWatch::deserialize(&record.value) {
            Ok(StaleWatch {
                is_expired: true, ..
            }) => report.count("stale-watches", 1),
            Ok(StaleWatch { server, from, .. }) => {
                let message = format!(
                    "server {server} accepted a watch from revision {from} of the old cluster instead of answering 410"
                );
                report.invalid("watch-not-expired", &[record.index], message);
            }
            Err(_) => report.unknown(format!("record {} is malformed", record.index)),
        }
    }
    if report.counts["stale-watches"] == 0 {
        report.unknown("no restored server answered a watch from an old revision");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::checkers::Verdict;
    use crate::kubernetes::canned::Canned;
    use crate::kubernetes::workloads::config_maps::config_map;
    use crate::kubernetes::workloads::informer::{FINAL_CACHE, FinalCache};

    /// Two writes are lost in a restore that moves the revision by `bump` from that of the backup.
    fn judge(bump: i64, content: &str, is_expired: bool) -> Report {
        let mut canned = Canned::new();
        let backup = canned.put(CONFIG_MAPS, config_map(NAME, "a", 1));
        canned.put(CONFIG_MAPS, config_map(NAME, "a", 2));
        let from = canned.put(CONFIG_MAPS, config_map(NAME, "a", 3));
        canned.restore_with(|canned| {
            canned.revision = backup - 1;
            canned.put(CONFIG_MAPS, config_map(NAME, "a", content));
            canned.revision += bump;
        });
        canned.put(CONFIG_MAPS, config_map(NAME, "b", 4));
        canned.note(
            STALE_WATCH,
            json!(StaleWatch {
                server: 0,
                from,
                is_expired
            }),
        );
        canned.note_of(NAME, FINAL_CACHE, json!(FinalCache::default()));
        check(&canned.evidence())
    }

    #[test]
    fn a_restore_above_all_revisions_is_valid() {
        let report = judge(3, "1", true);
        assert_eq!(
            (report.verdict, report.counts["restored"]),
            (Verdict::Valid, 1),
            "{report}"
        );
    }

    #[test]
    fn reused_revisions_changed_versions_and_silent_watches_are_found() {
        assert_eq!(judge(0, "1", true).anomaly_count, 2);
        assert!(judge(2, "1", true).has("revision-reused"));
        assert!(judge(3, "other", true).has("version-changed"));
        assert!(judge(3, "1", false).has("watch-not-expired"));
    }

    #[test]
    fn a_run_without_a_restore_is_unknown() {
        assert_eq!(
            check(&Canned::new().evidence()).unknown.unwrap(),
            "the cluster was not restored"
        );
    }
}
