//! What upstream stores otherwise than it is served: in older versions, and without the types of objects
//! that stand in others.

use super::{Moves, Way, elements, find, move_all, put, take};
use crate::at::At;
use crate::doc::{Doc, Id, New};
use crate::schema::Type;

/// What an old definition says of all versions at once, and where each version says it.
const OF_ALL_VERSIONS: Moves = &[
    ("validation", "schema"),
    ("subresources", "subresources"),
    ("additionalPrinterColumns", "additionalPrinterColumns"),
    ("selectableFields", "selectableFields"),
];

/// Fields of an old definition that have another place in it now.
const MOVED: Moves = &[
    (
        "conversion.conversionReviewVersions",
        "conversion.webhook.conversionReviewVersions",
    ),
    (
        "conversion.webhookClientConfig",
        "conversion.webhook.clientConfig",
    ),
];

/// A label that no pod has.
const NO_POD_LABEL: &str = "pdb.kubernetes.io/deprecated-v1beta1-empty-selector-match";

/// Whether upstream once stored a kind in this version, whose fields [`from_upstream`] cannot convert.
pub fn is_unconvertible(api_version: &str, kind: &str) -> bool {
    matches!(
        (api_version, kind),
        ("autoscaling/v1", "HorizontalPodAutoscaler")
            | (
                "extensions/v1beta1" | "networking.k8s.io/v1beta1",
                "Ingress"
            )
            | (
                "resource.k8s.io/v1beta1",
                "ResourceClaim" | "ResourceClaimTemplate" | "ResourceSlice"
            )
    )
}

/// Whether an apiVersion is that of a type.
pub fn is_version_of(api_version: &str, schema: &Type) -> bool {
    let version = version(schema);
    version.is_empty() || api_version.rsplit('/').next() == Some(version)
}

/// Whether [`lacks_derived_fields`] can hold for an object of the type.
pub fn has_derived_fields(schema: &Type) -> bool {
    !schema.package.is_empty() && matches!(&*schema.name, "Service" | "PersistentVolumeClaim")
}

/// Whether an object is older than fields that upstream derives when it reads one.
pub fn lacks_derived_fields(doc: &Doc, schema: &Type) -> bool {
    let spec = || At::root(doc).get("spec");
    match &*schema.name {
        _ if !has_derived_fields(schema) => false,
        "Service" => spec().has("clusterIP") && !spec().has("ipFamilies"),
        "PersistentVolumeClaim" => spec().has("dataSource") && !spec().has("dataSourceRef"),
        _ => false,
    }
}

/// Makes what upstream stored an object of the type's version. It need not conform to it yet.
pub fn from_upstream(doc: &mut Doc, schema: &Type) {
    let top = doc.top();
    match &*schema.name {
        // A custom kind may have any name.
        _ if schema.package.is_empty() => {}
        "StatefulSet" => {
            for claim in elements(doc, top, "spec.volumeClaimTemplates") {
                doc.set(claim, "kind", "PersistentVolumeClaim");
                doc.set(claim, "apiVersion", "v1");
            }
        }
        "Service" if lacks_derived_fields(doc, schema) => single_stack(doc),
        "PersistentVolumeClaim" if lacks_derived_fields(doc, schema) => {
            if let Some(source) = find(doc, top, "spec.dataSource") {
                let copy = doc.copy(source);
                put(doc, top, "spec.dataSourceRef", copy);
            }
        }
        "PodDisruptionBudget" if doc.root().text(&["apiVersion"]) == "policy/v1beta1" => {
            budget(doc)
        }
        "CustomResourceDefinition" => {
            if let Some(spec) = find(doc, top, "spec") {
                definition(doc, spec);
            }
        }
        _ => {}
    }
    let api_version = doc.root().text(&["apiVersion"]);
    if !is_version_of(api_version, schema) {
        let group = api_version.rsplit_once('/').map(|(group, _)| group);
        let api_version = match group {
            Some(group) => format!("{group}/{}", version(schema)),
            None => version(schema).to_owned(),
        };
        doc.set(top, "apiVersion", &*api_version);
    }
}

/// In `v1beta1` an empty selector matches no pod, and one that excludes [`NO_POD_LABEL`] stands for all.
fn budget(doc: &mut Doc) {
    let selector = At::root(doc).path(&["spec", "selector"]);
    if !selector.is_set() || !selector.get("matchLabels").is_empty() {
        return;
    }
    let terms = selector.get("matchExpressions").items();
    let terms = Vec::from_iter(terms.map(|it| (it.get("key").str(), it.get("operator").str())));
    match terms[..] {
        [] => {
            let list = doc.set_path(&["spec", "selector", "matchExpressions"], New::List);
            let term = doc.push(list, New::Object);
            doc.set(term, "key", NO_POD_LABEL);
            doc.set(term, "operator", "Exists");
        }
        [(NO_POD_LABEL, "DoesNotExist")] => _ = doc.set_path(&["spec", "selector"], New::Object),
        _ => {}
    }
}

/// Completes a Service from before dual stack. The families of a headless one depend on the cluster.
fn single_stack(doc: &mut Doc) {
    let address = doc.root().text(&["spec", "clusterIP"]).to_string();
    if address.is_empty() || At::root(doc).path(&["spec", "clusterIPs"]).len() > 1 {
        return;
    }
    let addresses = doc.set_path(&["spec", "clusterIPs"], New::List);
    doc.push(addresses, &*address);
    if address != "None" {
        let family = if address.contains(':') {
            "IPv6"
        } else {
            "IPv4"
        };
        let families = doc.set_path(&["spec", "ipFamilies"], New::List);
        doc.push(families, family);
        doc.set_path(&["spec", "ipFamilyPolicy"], "SingleStack");
    }
}

/// `v1` of `apps/v1`.
fn version(schema: &Type) -> &str {
    schema.package.rsplit('/').next().unwrap_or_default()
}

/// The specification of a definition in `v1beta1`, or in `v1`, which this leaves as it is.
fn definition(doc: &mut Doc, spec: Id) {
    if doc.root().text(&["apiVersion"]).ends_with("/v1beta1")
        && find(doc, spec, "preserveUnknownFields").is_none()
    {
        doc.set(spec, "preserveUnknownFields", true);
    }
    if let Some(name) = take(doc, spec, "version")
        && elements(doc, spec, "versions").is_empty()
    {
        let versions = doc.list(spec, "versions");
        let only = doc.push(versions, New::Object);
        doc.put(only, "name", name);
        doc.set(only, "served", true);
        doc.set(only, "storage", true);
    }
    let versions = elements(doc, spec, "versions");
    for (of_all, of_each) in OF_ALL_VERSIONS {
        let Some(said) = take(doc, spec, of_all) else {
            continue;
        };
        for version in &versions {
            let said = doc.copy(said);
            doc.put(*version, of_each, said);
        }
    }
    for version in versions {
        for column in elements(doc, version, "additionalPrinterColumns") {
            if let Some(path) = take(doc, column, "JSONPath") {
                doc.put(column, "jsonPath", path);
            }
        }
    }
    move_all(doc, spec, MOVED, Way::There);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conform::{Unknown, conform};
    use crate::schema;

    fn read(stored: &str, group: &str, kind: &str) -> String {
        let schema = schema::kind(group, "v1", kind).unwrap();
        let mut doc = Doc::literal(stored);
        from_upstream(&mut doc, schema);
        conform(&mut doc, schema, Unknown::Keep).unwrap();
        doc.to_string()
    }

    #[test]
    fn old_definitions_say_of_each_version_what_they_said_of_all() {
        let old = r#"{"kind":"CustomResourceDefinition","apiVersion":"apiextensions.k8s.io/v1beta1","metadata":{"name":"ws.e.com"},"spec":{"group":"e.com","version":"v1","names":{"plural":"ws","kind":"W"},"scope":"Namespaced","validation":{"openAPIV3Schema":{"type":"object"}},"subresources":{"status":{}},"versions":[{"name":"v1","served":true,"storage":true},{"name":"v2","served":true,"storage":false}],"additionalPrinterColumns":[{"name":"N","type":"integer","JSONPath":".n"}],"conversion":{"strategy":"Webhook","webhookClientConfig":{"url":"https://h"},"conversionReviewVersions":["v1"]},"preserveUnknownFields":false},"status":{"conditions":[],"acceptedNames":{"plural":"ws","kind":"W"},"storedVersions":["v1"]}}"#;
        let of_each = r#""schema":{"openAPIV3Schema":{"type":"object"}},"subresources":{"status":{}},"additionalPrinterColumns":[{"name":"N","type":"integer","jsonPath":".n"}]"#;
        let new = format!(
            r#"{{"kind":"CustomResourceDefinition","apiVersion":"apiextensions.k8s.io/v1","metadata":{{"name":"ws.e.com"}},"spec":{{"group":"e.com","names":{{"plural":"ws","kind":"W"}},"scope":"Namespaced","versions":[{{"name":"v1","served":true,"storage":true,{of_each}}},{{"name":"v2","served":true,"storage":false,{of_each}}}],"conversion":{{"strategy":"Webhook","webhook":{{"clientConfig":{{"url":"https://h"}},"conversionReviewVersions":["v1"]}}}}}},"status":{{"conditions":[],"acceptedNames":{{"plural":"ws","kind":"W"}},"storedVersions":["v1"]}}}}"#
        );
        let read = |stored| read(stored, "apiextensions.k8s.io", "CustomResourceDefinition");
        assert_eq!(read(old), new);
        assert_eq!(read(&new), new, "what is new stays");
    }

    #[test]
    fn a_definition_without_versions_has_one() {
        let old = r#"{"kind":"CustomResourceDefinition","apiVersion":"apiextensions.k8s.io/v1beta1","spec":{"version":"v1"}}"#;
        let read = read(old, "apiextensions.k8s.io", "CustomResourceDefinition");
        let versions = r#""versions":[{"name":"v1","served":true,"storage":true}]"#;
        assert!(read.contains(versions), "{read}");
        assert!(read.contains(r#""preserveUnknownFields":true"#), "{read}");
    }

    #[test]
    fn an_old_budget_selects_the_same_pods() {
        let term = |operator| {
            format!(
                r#"{{"matchExpressions":[{{"key":"{NO_POD_LABEL}","operator":"{operator}"}}]}}"#
            )
        };
        let budget = |version, selector: &str| {
            format!(r#"{{"apiVersion":"policy/{version}","spec":{{"selector":{selector}}}}}"#)
        };
        let labels = r#"{"matchLabels":{"a":"b"}}"#;
        for (version, stored, served) in [
            ("v1beta1", "{}", &*term("Exists")),
            ("v1beta1", &term("DoesNotExist"), "{}"),
            ("v1beta1", labels, labels),
            ("v1", "{}", "{}"),
        ] {
            let read = read(&budget(version, stored), "policy", "PodDisruptionBudget");
            assert!(read.contains(&format!(r#""selector":{served}"#)), "{read}");
        }
    }

    #[test]
    fn a_version_of_equal_shape_is_renamed() {
        let old = r#"{"kind":"DeviceClass","apiVersion":"resource.k8s.io/v1beta2","metadata":{"name":"gpu"},"spec":{}}"#;
        let new = old.replace("v1beta2", "v1");
        assert_eq!(read(old, "resource.k8s.io", "DeviceClass"), new);
    }

    #[test]
    fn claims_in_templates_say_what_they_are() {
        let stored = r#"{"kind":"StatefulSet","apiVersion":"apps/v1","spec":{"volumeClaimTemplates":[{"metadata":{"name":"d"}}]}}"#;
        let read = read(stored, "apps", "StatefulSet");
        let claim = r#"[{"kind":"PersistentVolumeClaim","apiVersion":"v1","metadata":{"name":"d"}"#;
        assert!(read.contains(claim), "{read}");
    }
}
