//! The PodSecurityConfiguration: the policy of namespaces without labels, and the exemptions.

use api::config::{self, ConfigError};
use api::field::FieldError;
use api::name::{dns_1123_label, dns_1123_subdomain};
use serde::Deserialize;

use super::policy::{Level, Policy, Rule, Version};
use crate::validation::At;

/// They have the same fields.
const VERSIONS: [&str; 3] = [
    "pod-security.admission.config.k8s.io/v1",
    "pod-security.admission.config.k8s.io/v1beta1",
    "pod-security.admission.config.k8s.io/v1alpha1",
];

/// The defaults and exemptions of PodSecurity. By default every mode is `privileged`, and nothing is exempt.
#[derive(Debug, Clone, Default)]
pub struct PodSecurityConfig {
    pub(super) defaults: Policy,
    exemptions: Exemptions,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct File {
    defaults: Defaults,
    exemptions: Exemptions,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Defaults {
    enforce: String,
    enforce_version: String,
    audit: String,
    audit_version: String,
    warn: String,
    warn_version: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Exemptions {
    usernames: Vec<String>,
    namespaces: Vec<String>,
    runtime_classes: Vec<String>,
}

impl PodSecurityConfig {
    /// Decodes and validates a file. An empty one is the default configuration, as upstream has it.
    pub(crate) fn parse(text: &[u8]) -> Result<Self, ConfigError> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let File {
            defaults,
            exemptions,
        } = config::decode(text, "PodSecurityConfiguration", &VERSIONS)?;
        let mut errors = Vec::new();
        let mut rule = |mode: &str, level: &str, version: &str| Rule {
            level: parse_default(mode, level, Level::parse, &mut errors),
            version: parse_default(
                &format!("{mode}-version"),
                version,
                Version::parse,
                &mut errors,
            ),
        };
        let defaults = Policy {
            enforce: rule("enforce", &defaults.enforce, &defaults.enforce_version),
            warn: rule("warn", &defaults.warn, &defaults.warn_version),
            audit: rule("audit", &defaults.audit, &defaults.audit_version),
        };
        validate_names(
            "namespaces",
            &exemptions.namespaces,
            dns_1123_label,
            &mut errors,
        );
        validate_names(
            "runtimeClasses",
            &exemptions.runtime_classes,
            dns_1123_subdomain,
            &mut errors,
        );
        validate_names("usernames", &exemptions.usernames, username, &mut errors);
        config::validated(&errors)?;
        Ok(Self {
            defaults,
            exemptions,
        })
    }

    pub(super) fn exempts_namespace(&self, name: &str) -> bool {
        self.exemptions.namespaces.iter().any(|one| one == name)
    }

    pub(super) fn exempts_user(&self, name: &str) -> bool {
        self.exemptions.usernames.iter().any(|one| one == name)
    }

    /// Takes a pod or a pod template.
    pub(super) fn exempts_runtime_class(&self, pod: At<'_>) -> bool {
        let mut classes = self.exemptions.runtime_classes.iter();
        classes.any(|one| one == pod.path(&["spec", "runtimeClassName"]).str())
    }
}

fn parse_default<T: Default>(
    field: &str,
    text: &str,
    parse: fn(&str) -> Result<T, &'static str>,
    errors: &mut Vec<FieldError>,
) -> T {
    if text.is_empty() {
        return T::default();
    }
    parse(text).unwrap_or_else(|why| {
        errors.push(FieldError::invalid(format!("defaults.{field}"), text, why));
        T::default()
    })
}

fn validate_names(
    list: &str,
    names: &[String],
    validate: fn(&str) -> Vec<String>,
    errors: &mut Vec<FieldError>,
) {
    for (at, name) in names.iter().enumerate() {
        let (field, problems) = (format!("exemptions.{list}[{at}]"), validate(name));
        if !problems.is_empty() {
            errors.push(FieldError::invalid(
                field,
                name.as_str(),
                problems.join(", "),
            ));
        } else if names[..at].contains(name) {
            errors.push(FieldError::duplicate(field, name.as_str()));
        }
    }
}

fn username(name: &str) -> Vec<String> {
    Vec::from_iter(
        name.is_empty()
            .then(|| "username must not be empty".to_string()),
    )
}
