//! The backups of each master, read from its metrics page.

use deploy::archive;
use futures::future::join_all;
use http::Request;
use serde::Serialize;
use tokio::time::timeout;

use super::PATIENCE;
use crate::access::Cluster;
use crate::output::size;

#[derive(Serialize)]
pub(super) struct Report {
    server: String,
    #[serde(flatten)]
    backups: archive::Report,
}

/// The reports of those servers that take backups. One that does not answer is reported as a master.
pub(super) async fn ask(cluster: &Cluster, urls: impl Iterator<Item = &str>) -> Vec<Report> {
    let reports = urls.map(async |url| {
        let client = cluster.of_one(url, PATIENCE).ok()?;
        let request = Request::get("/metrics").body(Vec::new()).ok()?;
        let page = timeout(PATIENCE, client.request_text(request)).await;
        Some(Report {
            server: url.to_string(),
            backups: archive::Report::from_metrics(&page.ok()?.ok()?)?,
        })
    });
    join_all(reports).await.into_iter().flatten().collect()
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
    warnings.map(|warning| format!("warning: {}: {warning}", report.server))
}

fn span(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3600),
    }
}
