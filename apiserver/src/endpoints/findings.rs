//! `/debug/findings`: all that this server finds, for `trireme status`. `/debug/duties`: the evidence of its duties.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use apiserver_access::admission::PodSecurityReport;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::request::Query;
use apiserver_protocol::respond::{self, Reply};
use seams::{Finding, Weight};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::load::Load;
use super::webhook_problems;
use crate::instance::{Api, INSPECTION_TIMEOUT, Inspection};

/// The path of [`Page`].
pub const PATH: &str = "/debug/findings";
/// Its parameter for those who poll: the age in seconds up to which results of inspections will do.
pub const MAX_AGE: &str = "maxAgeSeconds";
/// Its flag that leaves out the inspections that need the store.
pub const LOCAL: &str = "local";
pub(super) const DUTIES_PATH: &str = "/debug/duties";

/// The findings of a server's duties and inspections.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Page {
    /// The name of the server, which a load balancer hides.
    pub server: String,
    /// Those about the whole cluster have no subject.
    pub findings: Vec<Finding>,
    /// Whether they include the inspections of the API's objects.
    pub covers_objects: bool,
    /// Whether they include those of the masters' records, which a standalone API server lacks.
    pub covers_records: bool,
    /// The causes of its load.
    pub load: Load,
}

pub(super) async fn answer(api: &Arc<Api>, query: &Query) -> Reply {
    let max_age: u16 = query.text(MAX_AGE).parse().unwrap_or_default();
    let (max_age, is_local) = (Duration::from_secs(max_age.into()), query.flag(LOCAL));
    let inspected = api.inspections.findings(api, max_age, is_local).await;
    let of_duties = api.tasks.duties().findings().into_iter();
    json(&Page {
        server: api.name.clone(),
        findings: of_duties
            .map(|one| one.of(&api.name))
            .chain(inspected)
            .collect(),
        covers_objects: !is_local,
        covers_records: !is_local && api.member.get().is_some(),
        load: Load::of(api),
    })
}

pub(super) fn answer_duties(api: &Api) -> Reply {
    json(&serde_json::json!({"server": api.name, "duties": api.tasks.duties().report()}))
}

fn json(page: &impl Serialize) -> Reply {
    let json = serde_json::to_string(page).expect("the page has only texts and numbers");
    respond::raw(200, "application/json", json)
}

/// Adds the inspections that every API server makes.
pub(crate) fn add_inspections(api: &Api) {
    let load = Inspection::new("the load", async |api: Arc<Api>| {
        let findings = Load::of(&api).findings().into_iter();
        Ok::<_, Infallible>(findings.map(|one| one.of(&api.name)).collect())
    });
    let webhooks = Inspection::new("the webhooks", async |api: Arc<Api>| {
        let problems = webhook_problems::lines(&api).await;
        Ok::<_, Infallible>(Finding::each("webhook", Weight::Warning, problems))
    });
    let pod_security = Inspection::new("Pod Security", pod_security);
    for inspection in [
        load.local(),
        webhooks.local(),
        pod_security.optional().costly(),
    ] {
        api.inspections.add(inspection);
    }
}

async fn pod_security(api: Arc<Api>) -> Outcome<Vec<Finding>> {
    let deadline = Instant::now() + INSPECTION_TIMEOUT;
    let notes = pod_security_notes(&api.admission.pod_security_report(deadline).await?);
    Ok(Finding::each("privileged-namespaces", Weight::Note, notes))
}

fn pod_security_notes(report: &PodSecurityReport) -> Vec<String> {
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
