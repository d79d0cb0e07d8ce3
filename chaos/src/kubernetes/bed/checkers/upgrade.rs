//! A good package reaches every machine, a broken one stays on none, and no write to the API fails meanwhile.

use crate::checkers::Report;
use crate::kubernetes::bed::events::{Entry, Event, Upgrade};
use crate::kubernetes::checkers::folding::require_count;

pub(super) fn check(entries: &[Entry]) -> Report {
    let mut report = Report::new("upgrade");
    for Entry { index, event, .. } in entries {
        match event {
            Event::ApiWrite { error: None } => report.count("writes", 1),
            Event::ApiWrite { error: Some(error) } => {
                report.invalid(
                    "failed-write",
                    &[*index],
                    format!("a write to the API failed: {error}"),
                );
            }
            Event::Upgraded(upgrade) => check_outcome(*index, upgrade, &mut report),
            _ => {}
        }
    }
    require_count(&mut report, "writes", "nothing was written");
    require_count(
        &mut report,
        "rollbacks",
        "no machine tried a broken package",
    );
    require_count(&mut report, "upgraded", "no machine was upgraded");
    report
}

fn check_outcome(index: u64, upgrade: &Upgrade, report: &mut Report) {
    let kind = if upgrade.is_broken { "broken" } else { "good" };
    if upgrade.exit_code != Some(upgrade.is_broken.into()) {
        let last = upgrade.output.lines().last().unwrap_or_default();
        report.invalid(
            "wrong-exit-code",
            &[index],
            format!("the upgrade to the {kind} package ended with: {last}"),
        );
    }
    for (host, versions @ [installed, running]) in &upgrade.versions {
        if versions.iter().all(|one| one.contains(&upgrade.expected)) {
            report.count("upgraded", (!upgrade.is_broken).into());
        } else {
            let message =
                format!("after the {kind} package, {host} has {installed:?} and runs {running:?}");
            report.invalid("wrong-release", &[index], message);
        }
    }
    let is_rollback = upgrade.is_broken && upgrade.output.contains("rolled back");
    report.count("rollbacks", is_rollback.into());
}

#[cfg(test)]
mod tests {
    use super::super::tests::{assert_anomalies, history};
    use super::*;
    use crate::checkers::Verdict;

    /// `corrupt` gets the broken and the good upgrade.
    fn checked(error: Option<&str>, corrupt: impl FnOnce(&mut [Upgrade; 2])) -> Report {
        let mut upgrades = [(true, "old", "a rolled back"), (false, "new", "done")].map(
            |(is_broken, version, output)| Upgrade {
                is_broken,
                exit_code: Some(is_broken.into()),
                output: output.into(),
                expected: version.into(),
                versions: [("a".to_owned(), [version; 2].map(String::from))].into(),
            },
        );
        corrupt(&mut upgrades);
        let mut events = Vec::from(upgrades.map(Event::Upgraded));
        events.push(Event::ApiWrite {
            error: error.map(String::from),
        });
        check(&history(events))
    }

    #[test]
    fn each_corruption_is_found() {
        assert_anomalies(&checked(None, |_| {}), &[]);
        assert_anomalies(&checked(Some("503"), |_| {}), &["failed-write"]);
        for (which, code) in [(0, 0), (1, 1)] {
            let report = checked(None, |both| both[which].exit_code = Some(code));
            assert_anomalies(&report, &["wrong-exit-code"]);
            let mixed = [("a".to_owned(), ["new", "old"].map(String::from))];
            let report = checked(None, |both| both[which].versions = mixed.into());
            assert_anomalies(&report, &["wrong-release"]);
        }
    }

    #[test]
    fn a_broken_package_that_no_machine_tried_is_unknown() {
        let report = checked(None, |both| both[0].output = "wrong checksum".into());
        assert_eq!(report.verdict, Verdict::Unknown);
    }
}
