//! Which objects to list for the explanation of a subject that is not being deleted.

use client::path::escape;
use serde_json::Value;

use super::facts::{Object, items, text};
use super::rollout;

/// A list in the subject's namespace.
pub(super) struct Query {
    pub(super) api_version: &'static str,
    pub(super) kind: &'static str,
    /// `&`-prefixed parameters.
    pub(super) parameters: String,
}

pub(super) fn queries(subject: &Object) -> Vec<Query> {
    let query = |api_version, kind, parameters| Query {
        api_version,
        kind,
        parameters,
    };
    let labelled = |selector: &str| format!("&labelSelector={}", escape(selector));
    let selected = |api_version, kind| {
        Some(query(
            api_version,
            kind,
            labelled(&label_selector(subject)?),
        ))
    };
    let pods = selected("v1", "Pod").into_iter();
    match subject.group_kind() {
        ("apps", "Deployment") => pods.chain(selected("apps/v1", "ReplicaSet")).collect(),
        _ if rollout::applies(subject) => pods.collect(),
        ("batch", "Job") | ("policy", "PodDisruptionBudget") => pods.collect(),
        ("batch", "CronJob") => vec![
            query("batch/v1", "Job", String::new()),
            query("v1", "Pod", labelled("batch.kubernetes.io/job-name")),
        ],
        ("", "Service") => {
            let own = labelled(&format!("kubernetes.io/service-name={}", subject.name()));
            pods.chain([query("discovery.k8s.io/v1", "EndpointSlice", own)])
                .collect()
        }
        ("", "PersistentVolumeClaim") if subject.status()["phase"] == "Pending" => {
            match text(&subject.spec()["volumeName"]) {
                "" => vec![
                    query("storage.k8s.io/v1", "StorageClass", String::new()),
                    query("v1", "Pod", "&fieldSelector=status.phase%3DPending".into()),
                ],
                name => vec![query(
                    "v1",
                    "PersistentVolume",
                    format!("&fieldSelector=metadata.name%3D{}", escape(name)),
                )],
            }
        }
        _ => Vec::new(),
    }
}

/// `spec.selector` in the syntax of a query; `None` if it selects nothing.
pub(super) fn label_selector(subject: &Object) -> Option<String> {
    let selector = &subject.spec()["selector"];
    let equalities = |labels: &Value| {
        let labels = labels.as_object().into_iter().flatten();
        Vec::from_iter(labels.map(|(key, value)| format!("{key}={}", text(value))))
    };
    // Services and ReplicationControllers have a plain map.
    if subject.resource.group.is_empty() {
        return Some(equalities(selector).join(",")).filter(|terms| !terms.is_empty());
    }
    let mut terms = equalities(&selector["matchLabels"]);
    terms.extend(items(&selector["matchExpressions"]).iter().map(|term| {
        let (key, values) = (
            text(&term["key"]),
            Vec::from_iter(items(&term["values"]).iter().map(text)),
        );
        match text(&term["operator"]) {
            "Exists" => key.to_string(),
            "DoesNotExist" => format!("!{key}"),
            operator => format!("{key} {} ({})", operator.to_lowercase(), values.join(",")),
        }
    }));
    selector.is_object().then(|| terms.join(","))
}
