//! A node gets tokens of its pods' service accounts, for audiences that the pods name.

use std::sync::Arc;

use api::doc::Doc;
use api::in_tree::Plugin;
use api::metadata;
use apiserver_protocol::error::Outcome;
use apiserver_storage::Object;
use apiserver_strategies::validation::At;

use super::{Write, runs_on};
use crate::admission::Operation;
use crate::authorization::Attributes;

pub(super) async fn judge(write: &Write<'_, '_>) -> Outcome<()> {
    let attempt = write.attempt;
    let Some(request) = write.new.filter(|_| attempt.operation == Operation::Create) else {
        return Ok(());
    };
    let spec = At::root(request).get("spec");
    let bound = spec.get("boundObjectRef");
    let is = |key, value: &str| bound.get(key).str() == value;
    if !is("apiVersion", "v1") || !is("kind", "Pod") || bound.get("name").is_empty() {
        return write.refuse("node requested token not bound to a pod");
    }
    let uid = bound.get("uid").str();
    if uid.is_empty() {
        return write.refuse("node requested token with a pod binding without a uid");
    }
    let pod = write.find_pod(bound.get("name").str()).await?;
    if uid != metadata::text(&pod, "uid") {
        return write.refuse(format!(
            "the UID in the bound object reference ({uid}) does not match the UID in record. The object \
             might have been deleted and then recreated"
        ));
    }
    if runs_on(&pod) != write.node {
        return write.refuse("node requested token bound to a pod scheduled on a different node");
    }
    let mut audiences = spec.get("audiences").items();
    let (audience, None) = (audiences.next().map_or("", At::str), audiences.next()) else {
        return write.refuse("node may only request 0 or 1 audiences");
    };
    let named = names_audience(write, &pod, audience);
    if matches!(named, Ok(true)) || is_allowed(write, audience).await {
        return Ok(());
    }
    // The audience may be in an object that cannot be read.
    for (group, resource, namespace) in [
        ("", "persistentvolumeclaims", attempt.namespace()),
        ("", "persistentvolumes", ""),
        ("storage.k8s.io", "csidrivers", ""),
    ] {
        attempt.objects().try_list(group, resource, namespace)?;
    }
    if let Err(Missing { kind, name }) = named {
        return write.refuse(format!(
            "error validating audience {audience:?}: {kind} {name:?} not found"
        ));
    }
    write.refuse(format!(
        "audience {audience:?} not found in pod spec volume, {} is not authorized to request tokens \
         for this audience",
        attempt.request.user.name
    ))
}

async fn is_allowed(write: &Write<'_, '_>, audience: &str) -> bool {
    let attempt = write.attempt;
    let wanted = Attributes {
        version: "v1",
        namespace: write.attempt.namespace(),
        name: &write.attempt.name,
        ..Attributes::resource(
            attempt.request.user,
            "request-serviceaccounts-token-audience",
            "",
            audience,
        )
    };
    attempt
        .server
        .authorizer
        .authorize(&wanted)
        .await
        .is_allowed()
}

/// An object on the way from a volume to its driver that does not exist.
struct Missing {
    kind: &'static str,
    name: String,
}

fn require(found: Option<Arc<Object>>, kind: &'static str, name: &str) -> Result<Doc, Missing> {
    let name = name.to_string();
    Ok(found.ok_or(Missing { kind, name })?.doc())
}

/// Whether a volume of a pod asks for tokens with an audience: itself, or by its driver.
fn names_audience(write: &Write<'_, '_>, pod: &Doc, audience: &str) -> Result<bool, Missing> {
    let mut result = Ok(false);
    for volume in At::root(pod).path(&["spec", "volumes"]).items() {
        let mut sources = volume.path(&["projected", "sources"]).items();
        let is_projected = sources.any(|source| {
            let token = source.get("serviceAccountToken");
            token.is_set() && token.get("audience").str() == audience
        });
        let by_driver = driver_of(write, pod, volume).and_then(|driver| {
            driver.map_or(Ok(false), |driver| driver_names(write, &driver, audience))
        });
        if is_projected || matches!(by_driver, Ok(true)) {
            return Ok(true);
        }
        result = result.and(by_driver);
    }
    result
}

/// The driver of a volume, by way of its claim if it has one.
fn driver_of(write: &Write<'_, '_>, pod: &Doc, volume: At<'_>) -> Result<Option<String>, Missing> {
    let objects = write.attempt.objects();
    let claim = volume.path(&["persistentVolumeClaim", "claimName"]).str();
    let name = volume.get("name").str();
    let claim = match (
        volume.path(&["ephemeral", "volumeClaimTemplate"]).is_set(),
        claim,
    ) {
        (true, _) => format!("{}-{name}", metadata::text(pod, "name")),
        (_, "") => return Ok(driver_within(volume)),
        (_, claim) => claim.to_string(),
    };
    let namespace = write.attempt.namespace();
    let found = objects.get("", "persistentvolumeclaims", namespace, &claim);
    let claim = require(found, "persistentvolumeclaim", &claim)?;
    let volume = claim.root().text(&["spec", "volumeName"]);
    let found = objects.get("", "persistentvolumes", "", volume);
    let volume = require(found, "persistentvolume", volume)?;
    Ok(driver_within(At::root(&volume).get("spec")))
}

/// The driver that a volume names, or that took over the plugin which it names.
fn driver_within(volume: At<'_>) -> Option<String> {
    let driver = volume.path(&["csi", "driver"]).str();
    if !driver.is_empty() {
        return Some(driver.to_string());
    }
    let mut plugins = Plugin::ALL.into_iter();
    let migrated = plugins.find(|plugin| volume.get(plugin.field()).is_set());
    migrated.map(|plugin| plugin.driver().to_string())
}

fn driver_names(write: &Write<'_, '_>, driver: &str, audience: &str) -> Result<bool, Missing> {
    let objects = write.attempt.objects();
    let found = objects.get("storage.k8s.io", "csidrivers", "", driver);
    let driver = require(found, "csidriver.storage.k8s.io", driver)?;
    let mut requests = At::root(&driver).path(&["spec", "tokenRequests"]).items();
    Ok(requests.any(|request| request.get("audience").str() == audience))
}
