//! Validation of static pods, which no API server has seen: the rules that the agent relies on
//! (names become paths), and the ban on references to API objects.

use std::collections::BTreeSet;

use api::name::{dns_1123_label, dns_1123_subdomain};
use client::View;
use k8s_openapi::api::core::v1::{Container, Pod, Volume};
use node_base::spec::PodExt;

use crate::resources::amounts::all_containers;

pub(super) fn validate(pod: &Pod) -> Result<(), String> {
    let spec = pod.pod_spec();
    check_name("metadata.name", pod.name(), dns_1123_subdomain)?;
    check_name("metadata.namespace", pod.namespace(), dns_1123_label)?;
    for (field, name) in [
        ("spec.hostname", &spec.hostname),
        ("spec.subdomain", &spec.subdomain),
    ] {
        if let Some(name) = name {
            check_name(field, name, dns_1123_label)?;
        }
    }
    if spec.containers.is_empty() {
        return Err("spec.containers is required".into());
    }
    if spec.ephemeral_containers.iter().flatten().next().is_some() {
        return Err("spec.ephemeralContainers cannot be set".into());
    }
    if !matches!(
        spec.restart_policy.as_deref(),
        Some("Always" | "OnFailure" | "Never")
    ) {
        return Err("spec.restartPolicy must be Always, OnFailure or Never".into());
    }
    let volumes = unique_names("volume", spec.volumes.iter().flatten().map(|one| &one.name))?;
    unique_names("container", all_containers(pod).map(|one| &one.name))?;
    for container in all_containers(pod) {
        let checked = check_container(container, &volumes);
        checked.map_err(|error| format!("container {}: {error}", container.name))?;
    }
    match referenced_resource(pod) {
        Some(resource) => Err(format!("static pods may not reference {resource}")),
        None => Ok(()),
    }
}

fn check_name(field: &str, name: &str, rule: fn(&str) -> Vec<String>) -> Result<(), String> {
    match rule(name).first() {
        Some(problem) => Err(format!("{field} {name:?}: {problem}")),
        None => Ok(()),
    }
}

fn unique_names<'a>(
    kind: &str,
    names: impl Iterator<Item = &'a String>,
) -> Result<BTreeSet<&'a String>, String> {
    let mut seen = BTreeSet::new();
    for name in names {
        check_name(&format!("{kind} name"), name, dns_1123_label)?;
        if !seen.insert(name) {
            return Err(format!("duplicate {kind} name {name:?}"));
        }
    }
    Ok(seen)
}

fn check_container(container: &Container, volumes: &BTreeSet<&String>) -> Result<(), String> {
    if container.image.as_deref().unwrap_or_default().is_empty() {
        return Err("image is required".into());
    }
    for mount in container.volume_mounts.iter().flatten() {
        if !volumes.contains(&mount.name) {
            return Err(format!("volume {:?} not found", mount.name));
        }
        if mount.mount_path.is_empty() {
            return Err(format!("volume {:?} has no mountPath", mount.name));
        }
    }
    for port in container.ports.iter().flatten() {
        let host_port = port.host_port.unwrap_or(0);
        if !(1..=65535).contains(&port.container_port) || !(0..=65535).contains(&host_port) {
            return Err("ports must be between 1 and 65535".into());
        }
    }
    Ok(())
}

/// The first kind of API object that the pod needs.
fn referenced_resource(pod: &Pod) -> Option<&'static str> {
    let spec = pod.pod_spec();
    let account = spec.service_account_name.as_deref().unwrap_or_default();
    first_of([
        (!account.is_empty(), "serviceaccounts"),
        (
            spec.image_pull_secrets.iter().flatten().next().is_some(),
            "secrets",
        ),
        (
            spec.resource_claims.iter().flatten().next().is_some(),
            "resourceclaims",
        ),
    ])
    .or_else(|| all_containers(pod).find_map(referenced_by_env))
    .or_else(|| spec.volumes.iter().flatten().find_map(referenced_by_volume))
}

fn referenced_by_env(container: &Container) -> Option<&'static str> {
    let sources = container.env_from.iter().flatten();
    let sources = sources.map(|one| (one.secret_ref.is_some(), one.config_map_ref.is_some()));
    let values = container
        .env
        .iter()
        .flatten()
        .filter_map(|one| one.value_from.as_ref());
    let values = values.map(|one| {
        (
            one.secret_key_ref.is_some(),
            one.config_map_key_ref.is_some(),
        )
    });
    let mut references = sources.chain(values);
    references.find_map(|(secret, map)| first_of([(secret, "secrets"), (map, "configmaps")]))
}

fn referenced_by_volume(volume: &Volume) -> Option<&'static str> {
    let is_claim = volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some();
    let projected = volume.projected.iter();
    let mut projections = projected.flat_map(|one| one.sources.iter().flatten());
    first_of([
        (volume.config_map.is_some(), "configmaps"),
        (
            volume.secret.is_some() || volume.azure_file.is_some(),
            "secrets",
        ),
        (volume.csi.is_some(), "csidrivers"),
        (volume.glusterfs.is_some(), "endpoints"),
        (is_claim, "persistentvolumeclaims"),
    ])
    .or_else(|| {
        projections.find_map(|source| {
            first_of([
                (source.config_map.is_some(), "configmaps"),
                (source.secret.is_some(), "secrets"),
                (source.service_account_token.is_some(), "serviceaccounts"),
                (source.cluster_trust_bundle.is_some(), "clustertrustbundles"),
                (source.pod_certificate.is_some(), "podcertificates"),
            ])
        })
    })
}

fn first_of<const N: usize>(options: [(bool, &'static str); N]) -> Option<&'static str> {
    options
        .into_iter()
        .find_map(|(is_used, name)| is_used.then_some(name))
}
