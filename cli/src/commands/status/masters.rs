//! The API servers, each asked whether it lives and is ready, and the certificate that it shows.

use std::time::Duration;

use anyhow::Result;
use client::remote::masters;
use deploy::kubeconfig::Server;
use deploy::pki::Validity;
use futures::future::join_all;
use http::Request;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::certificates;
use super::leaders::first;
use super::{PATIENCE, late};
use crate::base::access::Cluster;
use crate::base::authorities::Certificate;

/// For checks: a server without its store says so after two seconds.
const CHECKS_PATIENCE: Duration = Duration::from_secs(3);
/// Failing checks that one line names.
const NAMED_MAX: usize = 3;

/// What one API server says of itself.
pub(super) struct Report {
    server: Server,
    /// Its `/livez`, or why it does not answer.
    live: Result<Checks, String>,
    /// Its `/readyz`.
    ready: Result<Checks, String>,
    certificate: Result<Validity, String>,
}

/// A verbose health page.
#[derive(Debug, Default)]
struct Checks {
    /// The names of the checks that fail.
    failing: Vec<String>,
    /// Their reasons, where the server gives them, such as a missing encryption key.
    reasons: Vec<String>,
    /// Faults that fail no check, such as a task that panicked.
    warnings: Vec<String>,
    /// The probe succeeds. It may despite failing checks, if no other server is healthier.
    has_passed: bool,
}

impl Checks {
    fn parse(page: &str) -> Self {
        let mut checks = Self {
            has_passed: page.ends_with(" check passed\n"),
            ..Self::default()
        };
        for line in page.lines() {
            if let Some(failure) = line.strip_prefix("[-]") {
                let (name, reason) = failure.split_once(" failed: ").unwrap_or((failure, ""));
                checks.failing.push(name.to_string());
                if !matches!(reason, "" | "reason withheld") {
                    checks.reasons.push(reason.to_string());
                }
            }
            checks
                .warnings
                .extend(line.strip_prefix("warn: ").map(str::to_string));
        }
        checks
    }

    /// The failing checks. Dozens of start-up checks fail together, so only the first few are named.
    fn summary(&self) -> String {
        let named = self.failing[..self.failing.len().min(NAMED_MAX)].join(", ");
        match self.failing.len().saturating_sub(NAMED_MAX) {
            0 => named,
            more => format!("{named} and {more} more"),
        }
    }
}

/// Asks all API servers: those of the kubeconfig, and those that the cluster knows.
pub(super) async fn ask(cluster: &Cluster) -> Vec<Report> {
    let (mut reports, listed) = tokio::join!(all(cluster, cluster.servers()), listed(cluster));
    let is_new = |one: &Server| cluster.servers().iter().all(|known| known.url != one.url);
    let others: Vec<Server> = listed.into_iter().filter(is_new).collect();
    reports.extend(all(cluster, &others).await);
    reports
}

async fn all(cluster: &Cluster, servers: &[Server]) -> Vec<Report> {
    join_all(servers.iter().map(|server| of(cluster, server))).await
}

async fn of(cluster: &Cluster, server: &Server) -> Report {
    let certificate = certificates::shown(&server.url, &*cluster.seams.net).await;
    let (live, ready) = match &certificate {
        // Who shows no certificate answers nothing else.
        Err(why) => (Err(why.clone()), Err(why.clone())),
        Ok(_) => tokio::join!(
            check(cluster, &server.url, "livez"),
            check(cluster, &server.url, "readyz")
        ),
    };
    Report {
        server: server.clone(),
        live,
        ready,
        certificate,
    }
}

/// The checks of a path that fail.
async fn check(cluster: &Cluster, url: &str, path: &str) -> Result<Checks, String> {
    let asked = async {
        let client = cluster.of_one(url, PATIENCE)?;
        let request = Request::get(format!("/{path}?verbose")).body(Body::empty())?;
        let response = client.send(request).await?;
        let status = response.status();
        let text = response.into_body().collect_bytes().await?;
        anyhow::Ok((status, String::from_utf8_lossy(&text).into_owned()))
    };
    match timeout(CHECKS_PATIENCE, asked).await {
        Err(_) => Err(late(CHECKS_PATIENCE)),
        Ok(Err(error)) => Err(crate::base::output::chain(&error)),
        Ok(Ok((status, text))) => match Checks::parse(&text) {
            checks if checks.failing.is_empty() && !status.is_success() => {
                Err(format!("/{path} answers {status}"))
            }
            checks => Ok(checks),
        },
    }
}

/// Servers that the cluster knows of; none if nobody tells.
pub(super) async fn listed(cluster: &Cluster) -> Vec<Server> {
    let urls = match first(cluster, masters::ENDPOINTS).await {
        Ok(Some(endpoints)) => masters::urls(&endpoints),
        _ => Vec::new(),
    };
    let server = |url: String| Server {
        name: url.clone(),
        url,
    };
    urls.into_iter().map(server).collect()
}

pub(super) fn url(report: &Report) -> &str {
    &report.server.url
}

/// Whether the server says anything at all.
pub(super) fn answers(report: &Report) -> bool {
    report.live.is_ok()
}

/// Whether the server passes `/readyz`, degraded or not.
pub(super) fn is_ready(report: &Report) -> bool {
    let checks = report.ready.as_ref();
    checks.is_ok_and(|checks| checks.has_passed || checks.failing.is_empty())
}

/// Whether the server's store serves it, however slowly; `None` if it does not tell.
pub(super) fn reaches_store(report: &Report) -> Option<bool> {
    let checks = report.ready.as_ref().ok()?;
    Some(checks.has_passed || !checks.failing.iter().any(|name| name.starts_with("etcd")))
}

pub(super) const HEAD: [&str; 4] = ["API SERVER", "URL", "LIVE", "READY"];

pub(super) fn row(report: &Report) -> Vec<String> {
    let verdict = |checks: &Result<Checks, String>| match checks {
        Ok(checks) if checks.failing.is_empty() => "yes".to_string(),
        Ok(checks) if checks.has_passed => format!("degraded: {}", checks.summary()),
        Ok(checks) => format!("no: {}", checks.summary()),
        Err(_) => "unreachable".to_string(),
    };
    vec![
        report.server.name.clone(),
        report.server.url.clone(),
        verdict(&report.live),
        verdict(&report.ready),
    ]
}

pub(super) fn document(report: &Report) -> Value {
    let checks = |checks: &Result<Checks, String>| match checks {
        Ok(checks) => json!({
            "ok": checks.has_passed || checks.failing.is_empty(),
            "failing": checks.failing,
            "reasons": checks.reasons,
            "warnings": checks.warnings,
        }),
        Err(why) => json!({ "ok": false, "failing": [], "error": why }),
    };
    json!({
        "name": report.server.name,
        "url": report.server.url,
        "livez": checks(&report.live),
        "readyz": checks(&report.ready),
    })
}

pub(super) fn troubles(report: &Report) -> Vec<String> {
    let url = &report.server.url;
    let of = |(path, checks): (&str, &Result<Checks, String>)| match checks {
        Ok(checks) if checks.failing.is_empty() => None,
        Ok(checks) => {
            let verdict = if checks.has_passed {
                "is degraded"
            } else {
                "fails"
            };
            let mut trouble = format!("{url}: /{path} {verdict}: {}", checks.summary());
            trouble.extend(checks.reasons.iter().flat_map(|reason| ["; ", reason]));
            Some(trouble)
        }
        Err(why) => Some(format!("{url}: {why}")),
    };
    let both = [("livez", &report.live), ("readyz", &report.ready)];
    let mut troubles: Vec<String> = both.into_iter().filter_map(of).collect();
    troubles.dedup();
    troubles
}

/// Faults that leave the server healthy.
pub(super) fn warnings(report: &Report) -> impl Iterator<Item = String> + '_ {
    let warnings = report.ready.iter().flat_map(|checks| &checks.warnings);
    warnings.map(|warning| format!("{}: {warning}", report.server.url))
}

/// The certificates that were shown.
pub(super) fn certificates(reports: &[Report]) -> impl Iterator<Item = Certificate> + '_ {
    reports.iter().filter_map(|report| {
        Some(Certificate {
            of: format!("API server {}", report.server.url),
            validity: *report.certificate.as_ref().ok()?,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_checks_are_named() {
        let text = "[+]ping ok\n[-]etcd failed: reason withheld\n[-]shutdown failed: x\nwarn: y\nreadyz check failed\n";
        let report = Report {
            server: Server {
                name: "a".into(),
                url: "https://a:1".into(),
            },
            live: Ok(Checks::default()),
            ready: Ok(Checks::parse(text)),
            certificate: Err("none".into()),
        };
        assert_eq!(row(&report)[2..], ["yes", "no: etcd, shutdown"]);
        let said = ["https://a:1: /readyz fails: etcd, shutdown; x"];
        assert!(warnings(&report).eq(["https://a:1: y"]));
        assert_eq!(troubles(&report), said);
        assert_eq!(document(&report)["readyz"]["failing"][0], "etcd");
        let ready = Ok(Checks::parse("[-]tasks failed: x\nreadyz check passed\n"));
        let report = Report { ready, ..report };
        assert_eq!(row(&report)[3], "degraded: tasks");
        assert_eq!(
            troubles(&report),
            ["https://a:1: /readyz is degraded: tasks; x"]
        );
        assert_eq!(document(&report)["readyz"]["ok"], true);
        assert_eq!(certificates(&[report]).count(), 0);
    }
}
