//! The `Available` condition of an APIService, with upstream's reasons and messages.

use api::at::At;
use api::doc::Doc;
use api::metadata;
use api::values::time::Precision;
use apiserver_access::outbound::service::{ServicePort, Unresolved};
use apiserver_protocol::error::Outcome;
use apiserver_strategies::kinds::conditions;

use crate::aggregation::{Backend, GROUP, RESOURCE};
use crate::instance::Api;
use crate::registry::Own;
use crate::registry::change::Replace;

/// The result of a probe.
pub(super) enum Verdict {
    Passed,
    /// The APIService no longer names a Service.
    Local,
    Unresolved(Unresolved),
    /// The request failed, with this message.
    Failed(String),
}

impl Verdict {
    pub(super) fn status_and_reason(&self) -> (&'static str, &'static str) {
        match self {
            Self::Passed => ("True", "Passed"),
            Self::Local => ("True", "Local"),
            Self::Unresolved(Unresolved::NoService(_)) => ("False", "ServiceNotFound"),
            Self::Unresolved(Unresolved::NoPort(..)) => ("False", "ServicePortError"),
            Self::Unresolved(_) => ("False", "MissingEndpoints"),
            Self::Failed(_) => ("False", "FailedDiscoveryCheck"),
        }
    }

    pub(super) fn message(&self, backend: &Backend) -> String {
        let ServicePort {
            namespace,
            name,
            port,
        } = &backend.spec.service;
        let service = format!("service/{name} in {namespace:?}");
        match self {
            Self::Passed => "all checks passed".to_string(),
            Self::Local => "Local APIServices are always available".to_string(),
            Self::Unresolved(Unresolved::NoService(_)) => format!("{service} is not present"),
            Self::Unresolved(Unresolved::NoPort(..)) => {
                format!("{service} is not listening on port {port}")
            }
            Self::Unresolved(_) => {
                format!("endpointslices for {service} have no addresses for port {port}")
            }
            Self::Failed(message) => message.clone(),
        }
    }
}

/// Updates the condition, unless the APIService has been replaced since the probe.
pub(super) async fn write(api: &Api, backend: &Backend, verdict: &Verdict) -> Outcome<()> {
    let name = backend.name();
    let Some(live) = api.objects().try_get(GROUP, RESOURCE, "", &name)? else {
        return Ok(());
    };
    let mut doc = live.doc();
    let is_local = !At::root(&doc).path(&["spec", "service"]).is_set();
    if metadata::text(&doc, "uid") != backend.spec.uid
        || is_local != matches!(verdict, Verdict::Local)
    {
        return Ok(());
    }
    let now = api.moment().text(Precision::Seconds);
    if !set(&mut doc, verdict, &verdict.message(backend), &now) {
        return Ok(());
    }
    let own = Own::new(api, "update", (GROUP, "v1", RESOURCE), ("", &name))?.part("status");
    match own.call(api)?.update(&Replace(doc)).await {
        // Another server wrote the same result first, as a rule; the next probe corrects it otherwise.
        Err(status) if !matches!(status.reason, "Conflict" | "NotFound") => Err(status),
        _ => Ok(()),
    }
}

/// Sets the condition, and returns whether it changed. A new message alone is no change: servers word the same
/// failure differently.
fn set(doc: &mut Doc, verdict: &Verdict, message: &str, now: &str) -> bool {
    let (status, reason) = verdict.status_and_reason();
    let condition = conditions::of_type(doc, "Available");
    let has = |doc: &Doc, key, value| doc.node(condition).text(&[key]) == value;
    if !has(doc, "status", status) {
        doc.set(condition, "status", status);
        doc.set(condition, "lastTransitionTime", now);
    } else if has(doc, "reason", reason) {
        return false;
    }
    doc.set(condition, "reason", reason);
    doc.set(condition, "message", message);
    true
}
