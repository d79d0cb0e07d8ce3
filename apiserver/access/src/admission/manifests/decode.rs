//! Decodes, defaults and validates static manifests. They may not refer to objects of the API.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::codec::{strict_decoding_error, yaml};
use api::conform::{Unknown, conform};
use api::doc::{Doc, Kind, Node};
use api::field::{FieldError, aggregate};
use api::minor::Minor;
use api::{defaults, metadata, schema};
use apiserver_storage::{Object, object};
use apiserver_strategies::kinds::admissionregistration::{STATIC_SUFFIX, validate_manifest};
use apiserver_strategies::validation::names::dns_subdomain;
use apiserver_strategies::validation::{At, Errors, meta};

use super::{Files, ManifestError};
use crate::admission::configuration::GROUP;

const API_VERSION: &str = "admissionregistration.k8s.io/v1";

/// The objects in a plugin's files, in order of name.
pub(super) fn objects(plugin: &str, files: &Files) -> Result<Vec<Arc<Object>>, ManifestError> {
    let kinds = match plugin.strip_suffix("AdmissionWebhook") {
        Some(phase) => vec![format!("{phase}WebhookConfiguration")],
        None => vec![plugin.to_string(), format!("{plugin}Binding")],
    };
    let mut all = BTreeMap::new();
    for (path, contents) in files {
        let invalid = |why| ManifestError::Invalid(path.clone(), why);
        let parsed =
            yaml::parse_all_strict(contents).map_err(|error| invalid(error.to_string()))?;
        if parsed.is_empty() {
            return Err(invalid("the file is empty".to_string()));
        }
        for mut doc in parsed.into_iter().flat_map(flatten) {
            complete(&mut doc, &kinds).map_err(invalid)?;
            let name = metadata::text(&doc, "name").to_string();
            let kind = doc.root().text(&["kind"]).to_string();
            let errors = validate(&doc);
            if !errors.is_empty() {
                return Err(invalid(format!("{kind} {name:?}: {}", aggregate(&errors))));
            }
            if let Some((first, _)) = all.insert((name.clone(), kind), (path, doc)) {
                return Err(invalid(format!(
                    "the name {name:?} is already used in {}",
                    first.display()
                )));
            }
        }
    }
    for ((name, _), (path, doc)) in &all {
        let policy = doc.root().text(&["spec", "policyName"]);
        if !policy.is_empty() && !all.contains_key(&(policy.to_string(), plugin.to_string())) {
            let why = format!("the policy {policy:?} of binding {name:?} is not in this directory");
            return Err(ManifestError::Invalid((*path).clone(), why));
        }
    }
    let objects = all
        .values()
        .map(|(_, doc)| Object::new(0, object::write(doc)));
    Ok(objects.map(Arc::new).collect())
}

/// The items of a list, or else the document itself.
fn flatten(doc: Doc) -> Vec<Doc> {
    let root = doc.root();
    let items = root.get("items").filter(|items| items.kind() == Kind::List);
    let Some((kind, items)) = root.text(&["kind"]).strip_suffix("List").zip(items) else {
        return vec![doc];
    };
    let copy = |node: Node<'_>| {
        let mut item = Doc::new();
        let top = item.graft(node);
        item.set_root(top);
        // The items of a typed list need no type of their own.
        if node.kind() == Kind::Object && node.get("kind").is_none() {
            item.set(top, "kind", kind);
            item.set(top, "apiVersion", root.text(&["apiVersion"]));
        }
        item
    };
    items.children().map(copy).collect()
}

/// Decodes strictly, and sets the defaults.
fn complete(doc: &mut Doc, kinds: &[String]) -> Result<(), String> {
    let kind = doc.root().text(&["kind"]);
    let version = doc.root().text(&["apiVersion"]);
    let is_expected = version == API_VERSION && kinds.iter().any(|one| one == kind);
    let Some(schema) = schema::kind(GROUP, "v1", kind).filter(|_| is_expected) else {
        let kinds = kinds.join(" or ");
        return Err(format!(
            "expected {kinds} of {API_VERSION}, found kind {kind:?} of {version:?}"
        ));
    };
    let unknown = conform(doc, schema, Unknown::Drop).map_err(|error| error.to_string())?;
    if !unknown.is_empty() {
        return Err(strict_decoding_error(&unknown));
    }
    defaults::apply(doc, schema, "", Minor::NEWEST);
    Ok(())
}

fn validate(doc: &Doc) -> Vec<FieldError> {
    let root = At::root(doc);
    let mut errors = Errors::default();
    let name = root.path(&["metadata", "name"]);
    if !name.str().ends_with(STATIC_SUFFIX) {
        errors.invalid(name, format!("must end with {STATIC_SUFFIX:?}"));
    }
    let webhooks = root.get("webhooks").items();
    let services = webhooks.map(|webhook| webhook.path(&["clientConfig", "service"]));
    let parameters = ["paramKind", "paramRef"].map(|field| root.get("spec").get(field));
    for reference in services.chain(parameters).filter(|at| at.is_set()) {
        errors.forbidden(reference, "not supported for static manifests");
    }
    validate_manifest(&mut errors, root);
    let scope = meta::Scope {
        namespaced: false,
        standard_finalizers: false,
    };
    let mut all = meta::validate_create(doc, scope, dns_subdomain);
    all.extend(errors.into_vec());
    all
}
