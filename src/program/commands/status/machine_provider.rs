//! The problems of the machine provider, of fencing and of node pools.

use std::collections::BTreeSet;

use machines::status::Report;

use super::metrics::Page;

/// The warnings of all masters, each once.
pub(super) fn warnings(pages: &[Page]) -> Vec<String> {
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
                "{subject}: state unknown, since no master that reports it leads the controllers"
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
