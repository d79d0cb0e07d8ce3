//! Reduces an object to the part that a perturbation must not change.
//!
//! Random values need no rule, since the references differ in them. The rules cover values that two references may
//! share by chance, and those that reflect the path to a state.

use std::str::FromStr;
use std::sync::LazyLock;

use regex::Regex;
use serde_json::{Map, Value, json};

use super::volumes;
use crate::kubernetes::resource::{self, PODS};

pub(super) const LEASES: &str = "leases.coordination.k8s.io";
/// Resources that are never compared.
pub(super) const UNOBSERVED: [&str; 5] = [
    "events",
    "events.events.k8s.io",
    "ipaddresses.networking.k8s.io",
    "kopfpeerings.kopf.dev",
    "clusterkopfpeerings.kopf.dev",
];
/// Marks a ConfigMap or Endpoints object as the lock of an election in older releases of client-go.
const LEADER_ANNOTATION: &str = "control-plane.alpha.kubernetes.io/leader";
const CA_BUNDLES: [&str; 3] = [
    "kube-root-ca.crt",
    "extension-apiserver-authentication",
    "trireme-node-serving-ca",
];
/// The groups in which built-in controllers derive the status from other objects.
const DERIVED_STATUS: [&str; 3] = ["apps", "policy", "flowcontrol.apiserver.k8s.io"];
/// Fields of any depth that count or identify changes.
const VERSION_FIELDS: [&str; 8] = [
    "resourceVersion",
    "generation",
    "observedGeneration",
    "creationTimestamp",
    "managedFields",
    "controller-revision-hash",
    "pod-template-hash",
    "pod-template-generation",
];
/// Annotations in which built-in controllers record their progress.
const PROGRESS_PREFIXES: [&str; 5] = [
    "deployment.kubernetes.io/",
    "deprecated.daemonset.",
    "pv.kubernetes.io/",
    "volume.kubernetes.io/",
    "volume.beta.kubernetes.io/storage-provisioner",
];

static PLACEHOLDERS: LazyLock<[(Regex, &str); 4]> = LazyLock::new(|| {
    let time = r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d([.,]\d+)?(Z|[+-]\d\d:?\d\d)?";
    [
        (time, "<time>"),
        (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "<uid>"),
        (r"\b10\.244\.\d+\.\d+", "<pod-ip>"),
        (r"^node-\d+$", "<node>"),
    ]
    .map(|(pattern, placeholder)| {
        let pattern = Regex::new(&format!("(?-u){pattern}"));
        (pattern.expect("the patterns are valid"), placeholder)
    })
});

/// A field that the user excludes, as `[RESOURCE[/NAME]:]PATH`. The path `*` is the whole object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ignore {
    resource: Option<String>,
    path: String,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "expected a field such as status.attempts or secrets:data.token, or RESOURCE[/NAME]:* without a namespace"
)]
pub(crate) struct InvalidIgnore;

impl FromStr for Ignore {
    type Err = InvalidIgnore;

    fn from_str(text: &str) -> Result<Self, InvalidIgnore> {
        let (resource, path) = match text.split_once(':') {
            Some((resource, path)) => (Some(resource), path),
            None => (None, text),
        };
        let path = path.trim_start_matches('.');
        let is_malformed =
            resource.is_some_and(|one| one.is_empty() || one.matches('/').count() > 1);
        let is_whole = resource.is_some() && path == "*";
        if path.is_empty() || is_malformed || (path.contains(['*', '[']) && !is_whole) {
            return Err(InvalidIgnore);
        }
        Ok(Ignore {
            resource: resource.map(str::to_lowercase),
            path: path.to_owned(),
        })
    }
}

impl Ignore {
    fn applies_to(&self, resource: &str, name: &str) -> bool {
        let scope = self.resource.as_deref().unwrap_or(resource);
        let (named, object) = scope.split_once('/').unwrap_or((scope, name));
        object == name && (named == resource || Some(named) == resource.split('.').next())
    }
}

/// The name of a resource as kubectl has it: `pods`, `deployments.apps`.
pub(super) fn qualified(plural: &str, group: &str) -> String {
    match group {
        "" => plural.to_owned(),
        group => format!("{plural}.{group}"),
    }
}

/// The comparable part of an object; `None` if it has none.
pub(super) fn normalize(resource: &str, mut object: Value, ignored: &[Ignore]) -> Option<Value> {
    let ignored = ignored
        .iter()
        .filter(|one| one.applies_to(resource, resource::name(&object)));
    let ignored = Vec::from_iter(ignored.map(|one| one.path.as_str()));
    if ignored.contains(&"*") || is_bookkeeping(resource, &object) {
        return None;
    }
    if resource == PODS.plural {
        reduce_pod(&mut object);
    }
    let observed = object["status"]["observedGeneration"].as_i64();
    if observed.is_some() && observed < object["metadata"]["generation"].as_i64() {
        object["status"]["observedGenerationIsOld"] = true.into();
    }
    let fields = object.as_object_mut()?;
    // The items of a list lack these.
    fields.remove("apiVersion");
    fields.remove("kind");
    let (_, group) = resource.split_once('.').unwrap_or_default();
    if resource == "nodes" || DERIVED_STATUS.contains(&group) {
        fields.remove("status");
    }
    clean(object, "", &ignored)
}

/// Whether the object belongs to an election, or is derived from others by a built-in controller.
fn is_bookkeeping(resource: &str, object: &Value) -> bool {
    let metadata = &object["metadata"];
    let labels = &metadata["labels"];
    match resource {
        _ if metadata["annotations"][LEADER_ANNOTATION].is_string() => true,
        LEASES => object["spec"]["leaseDurationSeconds"].is_number(),
        "configmaps" => CA_BUNDLES.iter().any(|name| metadata["name"] == *name),
        "services" => labels["provider"] == "kubernetes",
        "endpoints" => labels["endpoints.kubernetes.io/managed-by"] == "endpoint-controller",
        "persistentvolumes" => labels[volumes::LABEL].is_string(),
        "endpointslices.discovery.k8s.io" | "replicasets.apps" | "controllerrevisions.apps" => {
            has_built_in_owner(object)
        }
        _ => UNOBSERVED.contains(&resource),
    }
}

fn has_built_in_owner(object: &Value) -> bool {
    let version = object["metadata"]["ownerReferences"][0]["apiVersion"].as_str();
    matches!(version, Some("v1" | "apps/v1"))
}

/// Keeps only the phase and the readiness of a pod's status.
fn reduce_pod(pod: &mut Value) {
    let Some(status) = pod.get_mut("status") else {
        return;
    };
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    let is_ready = conditions.any(|one| one["type"] == "Ready" && one["status"] == "True");
    *status = json!({"phase": status["phase"], "ready": is_ready});
}

/// The path of a field. Lists do not appear in paths.
pub(super) fn child_path(parent: &str, field: &str) -> String {
    match parent {
        "" => field.to_owned(),
        parent => format!("{parent}.{field}"),
    }
}

/// An empty list or map counts as absent.
fn clean(value: Value, path: &str, ignored: &[&str]) -> Option<Value> {
    match value {
        _ if ignored.contains(&path) => None,
        Value::Null => None,
        Value::String(text) => Some(with_placeholders(text).into()),
        Value::Array(items) => {
            let items = items.into_iter();
            let items = Vec::from_iter(items.filter_map(|item| clean(item, path, ignored)));
            (!items.is_empty()).then(|| items.into())
        }
        Value::Object(fields) => {
            let fields = fields.into_iter().filter(|(name, _)| is_compared(name));
            let fields = Map::from_iter(fields.filter_map(|(name, value)| {
                let value = clean(value, &child_path(path, &name), ignored)?;
                Some((name, value))
            }));
            (!fields.is_empty()).then(|| fields.into())
        }
        Value::Bool(_) | Value::Number(_) => Some(value),
    }
}

fn is_compared(field: &str) -> bool {
    !VERSION_FIELDS.contains(&field) && !PROGRESS_PREFIXES.iter().any(|one| field.starts_with(one))
}

fn with_placeholders(mut text: String) -> String {
    for (pattern, placeholder) in &*PLACEHOLDERS {
        if pattern.is_match(&text) {
            text = pattern.replace_all(&text, *placeholder).into_owned();
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_ids_and_empty_values_are_removed() {
        let object = json!({
            "kind": "Widget",
            "metadata": {"name": "w", "generation": 3, "finalizers": [], "deletionTimestamp": "2027-01-02T03:04:05Z"},
            "status": {"node": "node-2", "peers": ["10.244.1.7:80", "10.0.0.1"], "size": 0},
        });
        let expected = json!({
            "metadata": {"name": "w", "deletionTimestamp": "<time>"},
            "status": {"node": "<node>", "peers": ["<pod-ip>:80", "10.0.0.1"], "size": 0},
        });
        assert_eq!(normalize("widgets.x.io", object, &[]), Some(expected));
    }

    #[test]
    fn ignored_fields_are_removed_from_the_named_resource() {
        let without = |ignore: &str| {
            let object = json!({"a": [{"b": 1, "c": 2}]});
            normalize("widgets.x.io", object, &[ignore.parse().unwrap()])
        };
        for ignore in ["a.b", ".a.b", "widgets:a.b", "widgets.x.io:a.b"] {
            assert_eq!(without(ignore), Some(json!({"a": [{"c": 2}]})), "{ignore}");
        }
        assert_eq!(without("pods:a.b"), Some(json!({"a": [{"b": 1, "c": 2}]})));
        assert_eq!(without("widgets:*"), None);
        assert_ne!(without("widgets/other:*"), None);
        for invalid in ["", "*", "pods:", ":a", "a[0].b", "a.*"] {
            assert!(invalid.parse::<Ignore>().is_err(), "{invalid}");
        }
    }
}
