//! The PodSecurityConfiguration: the policy of namespaces without labels, and the exemptions.

use api::config::{self, ConfigError};
use api::field::FieldError;
use api::name::{dns_1123_label, dns_1123_subdomain};
use apiserver_strategies::validation::At;
use serde::Deserialize;

use super::policy::{ENFORCE_LABEL, Level, Policy, Rule, Version};

/// They have the same fields.
const VERSIONS: [&str; 3] = [
    "pod-security.admission.config.k8s.io/v1",
    "pod-security.admission.config.k8s.io/v1beta1",
    "pod-security.admission.config.k8s.io/v1alpha1",
];

/// Whoever may create pods there is an administrator anyway.
const SYSTEM_NAMESPACE: &str = "kube-system";

/// What becomes of pods that violate the built-in level, `baseline`. That level applies outside `kube-system`, where
/// neither a label nor the file sets a level to enforce.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PodSecurityMode {
    /// Nothing, as upstream.
    #[default]
    Off,
    /// They get a warning.
    Warn,
    /// They get a warning until the cluster is finalized, and are rejected from then on.
    EnforceOnceFinalized,
    /// They are rejected.
    Enforce,
}

/// The defaults and exemptions of PodSecurity. By default every mode is `privileged`, and nothing is exempt.
#[derive(Debug, Clone, Default)]
pub struct PodSecurityConfig {
    /// The mode of the built-in level.
    pub mode: PodSecurityMode,
    /// Whether the file has `defaults.enforce`.
    sets_enforce: bool,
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
    /// Decodes and validates a file.
    pub fn parse(text: &[u8]) -> Result<Self, ConfigError> {
        let File {
            defaults,
            exemptions,
        } = config::decode(text, "PodSecurityConfiguration", &VERSIONS)?;
        let sets_enforce = !defaults.enforce.is_empty();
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
            mode: PodSecurityMode::Off,
            sets_enforce,
            defaults,
            exemptions,
        })
    }

    /// The mode of the built-in level, unless the file replaces that level.
    pub(super) fn mode(&self, is_finalized: bool) -> PodSecurityMode {
        match self.mode {
            _ if self.sets_enforce => PodSecurityMode::Off,
            PodSecurityMode::EnforceOnceFinalized if is_finalized => PodSecurityMode::Enforce,
            mode => mode,
        }
    }

    /// Whether the built-in level applies to a Namespace.
    pub(super) fn covers(&self, namespace: At<'_>) -> bool {
        let metadata = namespace.get("metadata");
        let name = metadata.get("name").str();
        self.mode != PodSecurityMode::Off
            && !self.sets_enforce
            && name != SYSTEM_NAMESPACE
            && !self.exempts_namespace(name)
            && metadata.get("labels").entry(ENFORCE_LABEL).is_none()
    }

    /// A Namespace's policy with the built-in level, and what is wrong with its labels.
    pub(super) fn policy(
        &self,
        namespace: At<'_>,
        is_finalized: bool,
    ) -> (Policy, Vec<FieldError>) {
        let mut defaults = self.defaults;
        if self.covers(namespace) {
            defaults.warn.level = defaults.warn.level.max(Level::Baseline);
            if self.mode(is_finalized) == PodSecurityMode::Enforce {
                defaults.enforce.level = Level::Baseline;
            }
        }
        Policy::of(namespace, defaults)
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
