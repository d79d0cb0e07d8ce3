//! The AuthorizationConfiguration: its fields, upstream's validation, and the chain that it describes.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::config::{self, validated};
use api::field::FieldError;
use api::values::duration;
use seams::Seams;
use serde::Deserialize;

use super::Wanted;
use super::webhook::{self, MatchConditions};
use crate::outbound::kubeconfig;

const API_VERSIONS: [&str; 3] = [
    "apiserver.config.k8s.io/v1",
    "apiserver.config.k8s.io/v1beta1",
    "apiserver.config.k8s.io/v1alpha1",
];
const TYPES: [&str; 5] = ["AlwaysAllow", "AlwaysDeny", "Node", "RBAC", "Webhook"];
const TIMEOUT_MAX: Duration = Duration::from_secs(30);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct File {
    authorizers: Vec<Authorizer>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Authorizer {
    r#type: String,
    name: String,
    webhook: Option<Webhook>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Webhook {
    timeout: config::Duration,
    #[serde(rename = "authorizedTTL")]
    authorized_ttl: config::Duration,
    cache_authorized_requests: Option<bool>,
    #[serde(rename = "unauthorizedTTL")]
    unauthorized_ttl: config::Duration,
    cache_unauthorized_requests: Option<bool>,
    subject_access_review_version: String,
    match_condition_subject_access_review_version: String,
    failure_policy: String,
    connection_info: ConnectionInfo,
    match_conditions: Vec<Condition>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ConnectionInfo {
    r#type: String,
    kube_config_file: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Condition {
    expression: String,
}

/// Reads an AuthorizationConfiguration and the kubeconfigs that it names.
///
/// # Errors
///
/// If one of them is malformed or invalid.
pub fn read_config(text: &[u8], seams: &Seams) -> Result<Vec<Wanted>, String> {
    let file = config::decode::<File>(text, "AuthorizationConfiguration", &API_VERSIONS);
    let all = file.map_err(|error| error.to_string())?.authorizers;
    let (mut chain, mut errors) = (Vec::new(), Vec::new());
    if all.is_empty() {
        errors.push(FieldError::required(
            "authorizers",
            "at least one authorization mode must be defined",
        ));
    }
    for (at, one) in all.iter().enumerate() {
        let path = format!("authorizers[{at}]");
        one.validate(&path, &all[..at], &mut errors);
        chain.extend(match &*one.r#type {
            "AlwaysAllow" => Some(Wanted::AlwaysAllow),
            "AlwaysDeny" => Some(Wanted::AlwaysDeny),
            "Node" => Some(Wanted::Node),
            "RBAC" => Some(Wanted::Rbac),
            _ => (one.webhook.as_ref())
                .and_then(|webhook| webhook.connect(&path, seams, &mut errors)),
        });
    }
    validated(&errors).map_err(|error| error.to_string())?;
    Ok(chain)
}

fn one_of(field: String, value: &str, known: &[&str], errors: &mut Vec<FieldError>) {
    match value {
        "" => errors.push(FieldError::required(field, "")),
        _ if known.contains(&value) => {}
        _ => errors.push(FieldError::not_supported(field, value, known)),
    }
}

impl Authorizer {
    fn validate(&self, path: &str, earlier: &[Self], errors: &mut Vec<FieldError>) {
        let (kind, name) = (&*self.r#type, &*self.name);
        let field = |name: &str| format!("{path}.{name}");
        if !TYPES.contains(&kind) {
            return one_of(field("type"), kind, &TYPES, errors);
        }
        let is_webhook = kind == "Webhook";
        if !is_webhook && earlier.iter().any(|other| other.r#type == kind) {
            return errors.push(FieldError::duplicate(field("type"), kind));
        }
        let problems = api::name::dns_1123_subdomain(name).join(", ");
        let expected = kind.to_lowercase();
        let invalid = |detail: String| Some(FieldError::invalid(field("name"), name, detail));
        errors.extend(match name {
            "" => Some(FieldError::required(field("name"), "")),
            _ if earlier.iter().any(|other| other.name == name) => {
                Some(FieldError::duplicate(field("name"), name))
            }
            _ if !problems.is_empty() => invalid(format!("authorizer name is invalid: {problems}")),
            _ if !is_webhook && name != expected => invalid(format!(
                "expected name {expected} for authorizer {kind} instead of {name}"
            )),
            _ => None,
        });
        errors.extend(match (is_webhook, &self.webhook) {
            (true, None) => Some(FieldError::required(
                field("webhook"),
                "required when type=Webhook",
            )),
            (false, Some(_)) => Some(FieldError::invalid(
                field("webhook"),
                "non-null",
                "may only be specified when type=Webhook",
            )),
            _ => None,
        });
    }
}

impl Webhook {
    /// Upstream's paths omit `webhook`.
    fn validate(&self, path: &str, errors: &mut Vec<FieldError>) {
        let field = |name: &str| format!("{path}.{name}");
        let invalid = |name, value: config::Duration, detail| {
            FieldError::invalid(field(name), &*duration::format(value.0), detail)
        };
        if self.timeout.0 == 0 {
            errors.push(FieldError::required(field("timeout"), ""));
        } else if self.timeout.0 < 0 || self.timeout.to_std() > TIMEOUT_MAX {
            errors.push(invalid("timeout", self.timeout, "must be > 0s and <= 30s"));
        }
        for (name, ttl) in [
            ("authorizedTTL", self.authorized_ttl),
            ("unauthorizedTTL", self.unauthorized_ttl),
        ] {
            if ttl.0 < 0 {
                errors.push(invalid(name, ttl, "must be > 0s"));
            }
        }
        one_of(
            field("subjectAccessReviewVersion"),
            &self.subject_access_review_version,
            &["v1", "v1beta1"],
            errors,
        );
        let version = field("matchConditionSubjectAccessReviewVersion");
        match &*self.match_condition_subject_access_review_version {
            "" if self.match_conditions.is_empty() => {}
            "" => errors.push(FieldError::required(
                version,
                "required if match conditions are specified",
            )),
            value => one_of(version, value, &["v1"], errors),
        }
        one_of(
            field("failurePolicy"),
            &self.failure_policy,
            &["NoOpinion", "Deny"],
            errors,
        );
        one_of(
            field("connectionInfo.type"),
            &self.connection_info.r#type,
            &["KubeConfigFile"],
            errors,
        );
    }

    /// None only if there are errors.
    fn connect(&self, path: &str, seams: &Seams, errors: &mut Vec<FieldError>) -> Option<Wanted> {
        self.validate(path, errors);
        let texts = Vec::from_iter(self.match_conditions.iter().map(|one| &*one.expression));
        let conditions =
            MatchConditions::compile(&format!("{path}.matchConditions"), &texts, errors);
        let (field, file) = (
            format!("{path}.connectionInfo.kubeConfigFile"),
            &*self.connection_info.kube_config_file,
        );
        let connected = match file {
            "" => Err(FieldError::required(field, "")),
            _ if !file.starts_with('/') => {
                Err(FieldError::invalid(field, file, "must be an absolute path"))
            }
            _ => {
                kubeconfig::client(Path::new(file), self.timeout.to_std(), seams).map_err(|error| {
                    FieldError::invalid(field, file, format!("error loading file: {error}"))
                })
            }
        };
        let (client, url) = connected.map_err(|error| errors.push(error)).ok()?;
        let ttl = |is_cached, ttl: config::Duration, default| match (is_cached, ttl.0) {
            (Some(false), _) => Duration::ZERO,
            (_, 0) => Duration::from_secs(default),
            _ => ttl.to_std(),
        };
        let config = webhook::Config {
            url,
            version: self.subject_access_review_version.parse().ok()?,
            authorized_ttl: ttl(self.cache_authorized_requests, self.authorized_ttl, 300),
            unauthorized_ttl: ttl(self.cache_unauthorized_requests, self.unauthorized_ttl, 30),
            conditions,
            denies_on_failure: self.failure_policy == "Deny",
        };
        Some(Wanted::Webhook(Arc::new(webhook::Webhook::new(
            client, config, seams,
        ))))
    }
}
