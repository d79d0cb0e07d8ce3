//! The namespaces that Pod Security would affect, and those that `trireme upgrade finalize` has made privileged.

use apiserver_access::admission::PodSecurityReport;

use super::leaders::first;
use crate::base::access::Cluster;
use crate::base::output::chain;

/// The notes. A server of an older release has no report.
pub(super) async fn ask(cluster: &Cluster) -> Vec<String> {
    let report = first(cluster, PodSecurityReport::PATH).await;
    let report = report.and_then(|json| Ok(json.map(serde_json::from_value).transpose()?));
    match report {
        Ok(report) => notes(&report.unwrap_or_default()),
        Err(error) => vec![format!("cannot check Pod Security: {}", chain(&error))],
    }
}

fn notes(report: &PodSecurityReport) -> Vec<String> {
    let (violating, labelled) = (report.violating.join(", "), report.labelled.join(", "));
    let mut lines = Vec::new();
    if report.awaits_finalize {
        let mut line = "Pod Security only warns until `trireme upgrade finalize`".to_string();
        if !violating.is_empty() {
            line += &format!(", which will label these namespaces as privileged: {violating}");
        }
        lines.push(line);
    } else if !violating.is_empty() {
        lines.push(format!(
            "Pod Security only warns, and would reject pods in these namespaces: {violating}"
        ));
    }
    if !labelled.is_empty() {
        lines.push(format!(
            "`trireme upgrade finalize` labelled these namespaces pod-security.kubernetes.io/enforce=privileged, so \
             whoever may create pods there can become root on a node: {labelled}"
        ));
    }
    lines
}
