//! The downward API: a pod's own fields and resources as text, for variables and volume files.

use std::collections::BTreeMap;
use std::net::IpAddr;

use api::values::go::quote;
use client::View;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceFieldSelector};
use node_base::context::Amounts;
use node_base::spec::PodExt;

use crate::resources::amounts::{all_containers, amount, amount_of, limits, requests};

/// A selector that selects nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DownwardError {
    #[error("unsupported fieldPath: {0}")]
    Field(String),
    #[error("unsupported container resource : {0}")]
    Resource(String),
    #[error("container {0} not found")]
    Container(String),
}

/// The value of a `fieldRef` in a volume.
pub(crate) fn metadata_field(pod: &Pod, path: &str) -> Result<String, DownwardError> {
    let map = |name| match name {
        "metadata.labels" => Ok(&pod.metadata.labels),
        "metadata.annotations" => Ok(&pod.metadata.annotations),
        _ => Err(DownwardError::Field(path.into())),
    };
    let subscripted = path.strip_suffix("']");
    if let Some((name, key)) = subscripted.and_then(|rest| rest.split_once("['")) {
        let value = map(name)?.as_ref().and_then(|map| map.get(key));
        return Ok(value.cloned().unwrap_or_default());
    }
    Ok(match path {
        "metadata.name" => pod.name().into(),
        "metadata.namespace" => pod.namespace().into(),
        "metadata.uid" => pod.uid().into(),
        name => format_map(map(name)?),
    })
}

fn format_map(map: &Option<BTreeMap<String, String>>) -> String {
    let entries = map.iter().flatten();
    let lines = entries.map(|(key, value)| format!("{key}={}", quote(value)));
    lines.collect::<Vec<_>>().join("\n")
}

/// The value of a `fieldRef` in the environment.
pub(crate) fn field(
    pod: &Pod,
    path: &str,
    node_ips: &[IpAddr],
    pod_ips: &[IpAddr],
) -> Result<String, DownwardError> {
    let spec = pod.pod_spec();
    // The primary address is the one of the node's primary family.
    let mut pod_ips = pod_ips.to_vec();
    pod_ips.sort_by_key(|ip| Some(ip.is_ipv4()) != node_ips.first().map(IpAddr::is_ipv4));
    let list = |ips: &[IpAddr], count| {
        let texts = ips.iter().take(count).map(IpAddr::to_string);
        texts.collect::<Vec<_>>().join(",")
    };
    Ok(match path {
        "spec.nodeName" | "spec.host" => spec.node_name.clone().unwrap_or_default(),
        "spec.serviceAccountName" => spec.service_account_name.clone().unwrap_or_default(),
        "status.hostIP" => list(node_ips, 1),
        "status.hostIPs" => list(node_ips, usize::MAX),
        "status.podIP" => list(&pod_ips, 1),
        "status.podIPs" => list(&pod_ips, usize::MAX),
        _ => return metadata_field(pod, path),
    })
}

/// The value of a `resourceFieldRef`, rounded up. `own` is the container meant if it names none.
/// A missing limit reads as the pod's limit, else as the node's allocatable amount.
pub(crate) fn resource(
    pod: &Pod,
    own: Option<&Container>,
    selector: &ResourceFieldSelector,
    allocatable: &Amounts,
) -> Result<String, DownwardError> {
    let container = match selector.container_name.as_deref().unwrap_or_default() {
        "" => own.ok_or(""),
        name => all_containers(pod).find(|one| one.name == name).ok_or(name),
    };
    let container = container.map_err(|name| DownwardError::Container(name.into()))?;
    let unsupported = || DownwardError::Resource(selector.resource.clone());
    let (list, name) = selector.resource.split_once('.').ok_or_else(unsupported)?;
    let is_standard = matches!(name, "cpu" | "memory" | "ephemeral-storage");
    let candidates = match list {
        _ if !is_standard && !name.starts_with("hugepages-") => return Err(unsupported()),
        "requests" => vec![requests(&container.resources)],
        "limits" if !is_standard => vec![limits(&container.resources)],
        "limits" => vec![
            limits(&container.resources),
            limits(&pod.pod_spec().resources),
            allocatable.clone(),
        ],
        _ => return Err(unsupported()),
    };
    let mut values = candidates.iter().map(|amounts| amount_of(amounts, name));
    let value = values.find(|value| *value > 0).unwrap_or(0);
    let divisor = selector.divisor.as_ref().map(|one| amount(name, &one.0));
    let divisor = divisor.filter(|one| *one > 0).unwrap_or(amount(name, "1"));
    let quotient = value.unsigned_abs().div_ceil(divisor.unsigned_abs());
    Ok(quotient.to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::volumes::tests::{object, pod};

    #[test]
    fn fields_have_upstreams_format() {
        let mut pod = pod(json!({ "nodeName": "n" }));
        pod.metadata.labels = Some(object(json!({ "b": "say \"x\"\n", "a": "1" })));
        let node = ["10.0.0.1".parse().unwrap(), "fd00::1".parse().unwrap()];
        let own = ["fd01::2".parse().unwrap(), "10.1.0.2".parse().unwrap()];
        for (path, value) in [
            ("metadata.labels", "a=\"1\"\nb=\"say \\\"x\\\"\\n\""),
            ("metadata.labels['a']", "1"),
            ("metadata.annotations['a']", ""),
            ("metadata.namespace", "web"),
            ("spec.nodeName", "n"),
            ("status.hostIP", "10.0.0.1"),
            ("status.hostIPs", "10.0.0.1,fd00::1"),
            ("status.podIP", "10.1.0.2"),
            ("status.podIPs", "10.1.0.2,fd01::2"),
        ] {
            assert_eq!(field(&pod, path, &node, &own).unwrap(), value, "{path}");
        }
        assert!(field(&pod, "metadata.name['a']", &node, &own).is_err());
    }

    #[test]
    fn resources_round_up_and_limits_fall_back() {
        let pod = pod(json!({
            "resources": { "limits": { "memory": "1Gi" } },
            "containers": [{ "name": "c", "resources": { "requests": { "cpu": "1250m" } } }],
        }));
        let allocatable = object(json!({ "cpu": 4000, "memory": 8_i64 << 30, "hugepages-2Mi": 9 }));
        let value = |container: &str, name: &str, divisor: &str| {
            let selector =
                json!({ "containerName": container, "resource": name, "divisor": divisor });
            resource(&pod, None, &object(selector), &allocatable)
        };
        for (name, divisor, expected) in [
            ("requests.cpu", "0", "2"),
            ("requests.cpu", "1m", "1250"),
            ("requests.memory", "1", "0"),
            ("limits.cpu", "1", "4"),
            ("limits.memory", "1Mi", "1024"),
            ("limits.hugepages-2Mi", "1", "0"),
        ] {
            assert_eq!(value("c", name, divisor).unwrap(), expected, "{name}");
        }
        assert!(value("c", "limits.pods", "1").is_err());
        assert!(value("other", "limits.cpu", "1").is_err());
    }
}
