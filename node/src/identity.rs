//! A pod's network identity: its hostname, `/etc/hosts` and resolver configuration.

mod hosts;
mod resolver;

use std::io;
use std::path::PathBuf;

use client::View;
use k8s_openapi::api::core::v1::Pod;
use node_base::spec::PodExt;

pub(crate) use hosts::hosts_mount;
pub(crate) use resolver::dns_config;

/// The length of a DNS label.
const MAX_HOSTNAME_LENGTH: usize = 63;
/// Linux's HOST_NAME_MAX.
const MAX_FQDN_LENGTH: usize = 64;

/// An identity that cannot be given to a pod.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IdentityError {
    #[error("pod {field} {value:?} is not a valid DNS {kind}: {problems}")]
    InvalidName {
        field: &'static str,
        value: String,
        kind: &'static str,
        problems: String,
    },
    #[error(
        "failed to construct FQDN from pod hostname and cluster domain, FQDN {0} is too long \
         ({MAX_FQDN_LENGTH} characters is the max, {length} characters requested)",
        length = .0.len()
    )]
    FqdnTooLong(String),
    #[error("{field} entry {value:?} contains a control character")]
    ControlCharacter { field: &'static str, value: String },
    #[error("{}: {error}", path.display())]
    File { path: PathBuf, error: io::Error },
}

impl IdentityError {
    fn file(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        |error| Self::File { path, error }
    }
}

/// Rejects text that would start a line of its own in a configuration file.
fn single_line<'a>(field: &'static str, value: &'a str) -> Result<&'a str, IdentityError> {
    if value.contains(char::is_control) {
        let value = value.into();
        return Err(IdentityError::ControlCharacter { field, value });
    }
    Ok(value)
}

/// A pod's short hostname and, if it has a subdomain, its fully qualified one.
struct Names {
    short: String,
    qualified: Option<String>,
}

impl Names {
    fn of(pod: &Pod, cluster_domain: &str) -> Result<Self, IdentityError> {
        let spec = pod.pod_spec();
        if let Some(name) = validated("HostnameOverride", &spec.hostname_override, "subdomain")? {
            return Ok(Self {
                short: truncate(name),
                qualified: None,
            });
        }
        let short = truncate(validated("Hostname", &spec.hostname, "label")?.unwrap_or(pod.name()));
        let qualified = validated("Subdomain", &spec.subdomain, "label")?.map(|subdomain| {
            let namespace = pod.namespace();
            format!("{short}.{subdomain}.{namespace}.svc.{cluster_domain}")
        });
        Ok(Self { short, qualified })
    }
}

/// A field that is unset or a valid DNS name. Static pods do not pass the API server's validation.
fn validated<'a>(
    field: &'static str,
    value: &'a Option<String>,
    kind: &'static str,
) -> Result<Option<&'a str>, IdentityError> {
    let Some(value) = value.as_deref().filter(|value| !value.is_empty()) else {
        return Ok(None);
    };
    let problems = match kind {
        "label" => api::name::dns_1123_label(value),
        _ => api::name::dns_1123_subdomain(value),
    };
    if problems.is_empty() {
        return Ok(Some(value));
    }
    Err(IdentityError::InvalidName {
        field,
        value: value.into(),
        kind,
        problems: problems.join(";"),
    })
}

fn truncate(name: &str) -> String {
    let name = &name[..name.floor_char_boundary(MAX_HOSTNAME_LENGTH)];
    name.trim_end_matches(['-', '.']).into()
}

/// The hostname of the pod's UTS namespace.
pub(crate) fn hostname(pod: &Pod, cluster_domain: &str) -> Result<String, IdentityError> {
    let names = Names::of(pod, cluster_domain)?;
    let wants_fqdn = pod.pod_spec().set_hostname_as_fqdn == Some(true);
    match names.qualified.filter(|_| wants_fqdn) {
        Some(fqdn) if fqdn.len() > MAX_FQDN_LENGTH => Err(IdentityError::FqdnTooLong(fqdn)),
        Some(fqdn) => Ok(fqdn),
        None => Ok(names.short),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::volumes::tests::pod;

    #[test]
    fn the_hostname_follows_the_spec() {
        let of = |spec| hostname(&pod(spec), "cluster.local");
        assert_eq!(of(json!({ "subdomain": "s" })).unwrap(), "app");
        let qualified =
            |name| json!({ "hostname": name, "subdomain": "s", "setHostnameAsFQDN": true });
        assert_eq!(of(qualified("h")).unwrap(), "h.s.web.svc.cluster.local");
        let long = "h".repeat(41);
        let error = of(qualified(&long)).unwrap_err().to_string();
        assert!(error.ends_with("65 characters requested)"), "{error}");
        let overridden = json!({ "hostname": "h", "hostnameOverride": "a.example" });
        assert_eq!(of(overridden).unwrap(), "a.example");
        assert!(of(json!({ "hostname": "a\nb" })).is_err());
        assert_eq!(truncate(&format!("{}-b", "a".repeat(62))), "a".repeat(62));
    }
}
