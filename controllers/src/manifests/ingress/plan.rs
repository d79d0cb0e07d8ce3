//! Traefik's objects, given the settings, the cluster's IngressClasses and its CA bundle.

use k8s_openapi::api::networking::v1::IngressClass;
use kube::ResourceExt;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::IngressError;
use crate::manifests::files::{self, Manifest};
use crate::manifests::inventory::Item;

/// The label of all objects. Helm overwrites it when it adopts one.
pub(super) const OWNER_LABEL: (&str, &str) = ("app.kubernetes.io/managed-by", "trireme");
pub(super) const DEFAULT_ANNOTATION: &str = "ingressclass.kubernetes.io/is-default-class";
/// Restricts Traefik to one class. Without it, Traefik also serves Ingresses without a class, and every class that
/// names its controller.
pub(super) const CLASS_VARIABLE: &str = "TRAEFIK_PROVIDERS_KUBERNETESINGRESS_INGRESSCLASS";
/// The digest of the CA bundle on the pod template. Traefik reads the bundle only at its start, so a new one must
/// replace the pods.
const AUTHORITIES_ANNOTATION: &str = "trireme.io/authorities";
const CLASS: &str = "traefik";
const CONTROLLER: &str = "traefik.io/ingress-controller";

/// The objects in the order in which they are applied. The image is set after parsing, so it is never read as YAML.
pub(super) fn manifests(
    image: Option<&str>,
    classes: &[IngressClass],
    bundle: &str,
) -> Result<Vec<Manifest>, IngressError> {
    let is_default = classes.iter().all(allows_default);
    let is_restricted = !is_default || classes.iter().any(is_of_other_traefik);
    let complete = |mut object: Value| {
        let item = Item::of(&object).map_err(IngressError::Manifest)?;
        object["metadata"]["labels"][OWNER_LABEL.0] = OWNER_LABEL.1.into();
        if item.kind == "IngressClass" && is_default {
            object["metadata"]["annotations"][DEFAULT_ANNOTATION] = "true".into();
        }
        if let Some(metadata) = object.pointer_mut("/spec/template/metadata") {
            metadata["annotations"][AUTHORITIES_ANNOTATION] = digest_of(bundle).into();
        }
        if let Some(container) = object.pointer_mut("/spec/template/spec/containers/0") {
            if let Some(image) = image {
                container["image"] = image.into();
            }
            if is_restricted && let Some(variables) = container["env"].as_array_mut() {
                variables.push(json!({"name": CLASS_VARIABLE, "value": CLASS}));
            }
        }
        let file = "traefik.yaml".into();
        Ok(Manifest { file, item, object })
    };
    let objects = files::objects(include_bytes!("traefik.yaml")).map_err(IngressError::Manifest)?;
    objects.into_iter().map(complete).collect()
}

/// The DaemonSet with default settings.
pub(super) fn daemon_set() -> Result<Value, IngressError> {
    let mut all = manifests(None, &[], "")?.into_iter();
    let found = all.find(|manifest| manifest.item.kind == "DaemonSet");
    let found = found.ok_or_else(|| IngressError::Manifest("it has no DaemonSet".into()))?;
    Ok(found.object)
}

/// Gives the forwarding Service the ports and source ranges of Traefik's, so that what users add holds on all nodes.
/// It also ends with that Service.
pub(super) fn follow(forwarder: &mut Value, service: &Value) {
    let mut ports = service["spec"]["ports"].clone();
    let entries = ports.as_array_mut().into_iter().flatten();
    for port in entries.filter_map(Value::as_object_mut) {
        port.remove("nodePort");
    }
    forwarder["spec"]["ports"] = ports;
    if let Some(ranges) = service["spec"].get("loadBalancerSourceRanges") {
        forwarder["spec"]["loadBalancerSourceRanges"] = ranges.clone();
    }
    let (name, uid) = (&service["metadata"]["name"], &service["metadata"]["uid"]);
    let owner = json!({"apiVersion": "v1", "kind": "Service", "name": name, "uid": uid});
    forwarder["metadata"]["ownerReferences"] = json!([owner]);
}

/// Whether a pod of Traefik was created for this CA bundle.
pub fn has_bundle(pod: &Value, bundle: &str) -> bool {
    pod["metadata"]["annotations"][AUTHORITIES_ANNOTATION] == digest_of(bundle)
}

fn digest_of(bundle: &str) -> String {
    hex::encode(digest(&SHA256, bundle.as_bytes()))
}

/// False for another default class, and for ours if a user has marked it as no default.
fn allows_default(class: &IngressClass) -> bool {
    let mark = class.annotations().get(DEFAULT_ANNOTATION);
    match class.name_any() == CLASS {
        true => mark.is_none_or(|value| value == "true"),
        false => mark.is_none_or(|value| value != "true"),
    }
}

fn is_of_other_traefik(class: &IngressClass) -> bool {
    let controller = class
        .spec
        .as_ref()
        .and_then(|spec| spec.controller.as_deref());
    class.name_any() != CLASS && controller == Some(CONTROLLER)
}
