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
    backups: archive::Report,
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

pub(super) fn row(Report { server, backups }: &Report) -> Vec<String> {
    let lag = backups.archive_lag_seconds.map(|lag| span(lag as u64));
    let age = backups.age_seconds.map(|age| format!("{} ago", span(age)));
    let bytes = backups.bytes.map(|bytes| size(bytes as i64));
    vec![
        server.clone(),
        backups.target.clone(),
        age.unwrap_or_else(|| "none".into()),
        bytes.unwrap_or_else(|| "-".into()),
        lag.unwrap_or_else(|| "off".into()),
    ]
}

/// Problems of backups, which do not make the control plane unhealthy.
pub(super) fn warnings(report: &Report) -> impl Iterator<Item = String> + '_ {
    let warnings = report.backups.warnings.iter();
    warnings.map(|warning| format!("{}: {warning}", report.server))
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
