//! The backups of each master, read from its metrics page.

use std::collections::BTreeSet;

use backups::archive;
use serde::Serialize;

use super::metrics::Page;
use crate::base::units::size;

#[derive(Serialize)]
pub(super) struct Report {
    server: String,
    #[serde(flatten)]
    pub(super) backups: archive::Report,
}

/// The reports of those servers that take backups.
pub(super) fn reports(pages: &[Page]) -> Vec<Report> {
    let reports = pages.iter().filter_map(|page| {
        Some(Report {
            server: page.server.clone(),
            backups: archive::Report::from_metrics(&page.text)?,
        })
    });
    once_per_master(reports.collect())
}

/// A master also answers through a load balancer, whose URL comes before its own.
fn once_per_master(mut reports: Vec<Report>) -> Vec<Report> {
    let mut seen = BTreeSet::new();
    reports.reverse();
    reports.retain(|one| one.backups.master.is_empty() || seen.insert(one.backups.master.clone()));
    reports.reverse();
    reports
}

pub(super) const HEAD: [&str; 5] = ["BACKUPS OF", "TARGET", "LAST GOOD", "SIZE", "ARCHIVE LAG"];

/// A row for the target, and one for the local copy.
pub(super) fn rows(Report { server, backups }: &Report) -> Vec<Vec<String>> {
    let mut rows = vec![row(server, backups.target.clone(), backups)];
    if let Some(copy) = &backups.local_copy {
        rows.push(row(server, format!("{} (local copy)", copy.target), copy));
    }
    rows
}

fn row(server: &str, target: String, backups: &archive::Report) -> Vec<String> {
    let lag = backups.archive_lag_seconds.map(|lag| span(lag as u64));
    let age = backups.age_seconds.map(|age| format!("{} ago", span(age)));
    let bytes = backups.bytes.map(|bytes| size(bytes as i64));
    vec![
        server.into(),
        target,
        age.unwrap_or_else(|| "none".into()),
        bytes.unwrap_or_else(|| "-".into()),
        lag.unwrap_or_else(|| "off".into()),
    ]
}

fn span(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_local_copy_is_told_from_the_target() {
        let report = serde_json::json!({
            "target": "s3://b", "warnings": ["down"],
            "localCopy": {"target": "/store-backups", "ageSeconds": 7, "warnings": ["full"]},
        });
        let report = Report {
            server: "m1".into(),
            backups: serde_json::from_value(report).unwrap(),
        };
        let rows = rows(&report);
        assert_eq!(rows[0][1..3], ["s3://b", "none"]);
        assert_eq!(rows[1][1..3], ["/store-backups (local copy)", "7 s ago"]);
    }

    #[test]
    fn a_master_behind_a_load_balancer_has_one_row() {
        let report = |(server, master): (&str, &str)| Report {
            server: server.into(),
            backups: archive::Report {
                master: master.into(),
                ..archive::Report::default()
            },
        };
        let answers = [
            ("balancer", "b"),
            ("1", "a"),
            ("2", "b"),
            ("3", ""),
            ("4", ""),
        ];
        let rows = once_per_master(answers.map(report).into());
        let servers: Vec<&str> = rows.iter().map(|row| row.server.as_str()).collect();
        assert_eq!(servers, ["1", "2", "3", "4"]);
    }
}
