//! The problems of the machine provider, of fencing and of node pools.

use std::collections::BTreeSet;

use client::remote::masters;
use machines::status::Report;

use super::leaders::first;
use super::metrics::{self, Page};
use crate::base::access::Cluster;

/// If the cluster has a provider, this also reads the masters that the kubeconfig does not name: any of them may lead.
pub(super) async fn ask(cluster: &Cluster, mut pages: Vec<Page>) -> Vec<String> {
    if pages
        .iter()
        .any(|page| Report::from_metrics(&page.text).is_some())
        && let Ok(Some(endpoints)) = first(cluster, masters::ENDPOINTS).await
    {
        let mut others = masters::urls(&endpoints);
        others.retain(|url| cluster.servers().iter().all(|known| known.url != *url));
        pages.extend(metrics::fetch(cluster, others.iter().map(String::as_str)).await);
    }
    warnings(&pages)
}

/// The warnings of all masters, each once.
fn warnings(pages: &[Page]) -> Vec<String> {
    if pages.is_empty() {
        return vec!["cannot read /metrics of any master: the state of backups and of any machine provider is unknown".into()];
    }
    let reports = pages
        .iter()
        .filter_map(|page| Some((&page.server, Report::from_metrics(&page.text)?)));
    let reports = Vec::from_iter(reports);
    let has_leader = reports.iter().any(|(_, report)| report.is_leader);
    let mut lines = BTreeSet::new();
    for (server, report) in reports {
        let subject = format!("machine provider {}", report.provider);
        if !has_leader {
            lines.insert(format!(
                "{subject}: state unknown, since no reachable master leads the controllers"
            ));
        }
        lines.extend(
            report
                .local_problem
                .map(|problem| format!("{subject}: on {server}: {problem}")),
        );
        lines.extend(report.warnings);
    }
    lines.into_iter().collect()
}
