//! The fields of an audit policy and upstream's validation of them. Unknown fields are errors, where upstream only
//! warns: a misspelt condition widens its rule, and a rule of level `None` then turns auditing off.

use api::config::{self, ConfigError};
use api::field::FieldError;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{LEVELS, Level, Resources, Rule, STAGES, Stage, Verdict};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct File {
    #[serde(rename = "metadata")]
    _metadata: IgnoredAny,
    rules: Vec<FileRule>,
    omit_stages: Vec<String>,
    omit_managed_fields: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct FileRule {
    level: String,
    users: Vec<String>,
    user_groups: Vec<String>,
    verbs: Vec<String>,
    resources: Vec<Resources>,
    namespaces: Vec<String>,
    #[serde(rename = "nonResourceURLs")]
    paths: Vec<String>,
    omit_stages: Vec<String>,
    omit_managed_fields: Option<bool>,
}

/// The rules of a policy, with the policy's own settings applied to each.
pub(super) fn rules(text: &[u8]) -> Result<Vec<Rule>, ConfigError> {
    let file: File = config::decode(text, "Policy", &["audit.k8s.io/v1"])?;
    let mut errors = Vec::new();
    let omitted = stages("omitStages", &file.omit_stages, &mut errors);
    let mut rules = Vec::new();
    for (at, rule) in file.rules.into_iter().enumerate() {
        let path = format!("rules[{at}]");
        let level = level(&format!("{path}.level"), &rule.level, &mut errors);
        validate_paths(&format!("{path}.nonResourceURLs"), &rule, &mut errors);
        validate_resources(&format!("{path}.resources"), &rule.resources, &mut errors);
        let own = stages(
            &format!("{path}.omitStages"),
            &rule.omit_stages,
            &mut errors,
        );
        rules.push(Rule {
            verdict: Verdict {
                level,
                omit_stages: [&own[..], &omitted].concat(),
                omit_managed_fields: rule.omit_managed_fields.unwrap_or(file.omit_managed_fields),
            },
            users: rule.users,
            groups: rule.user_groups,
            verbs: rule.verbs,
            resources: rule.resources,
            namespaces: rule.namespaces,
            paths: rule.paths,
        });
    }
    config::validated(&errors).map(|()| rules)
}

fn level(field: &str, name: &str, errors: &mut Vec<FieldError>) -> Level {
    if let Some((_, level)) = LEVELS.iter().find(|known| known.0 == name) {
        return *level;
    }
    errors.push(match name {
        "" => FieldError::required(field, ""),
        _ => FieldError::not_supported(field, name, &LEVELS.map(|known| known.0)),
    });
    Level::None
}

fn stages(field: &str, names: &[String], errors: &mut Vec<FieldError>) -> Vec<Stage> {
    let mut stages = Vec::new();
    for (at, name) in names.iter().enumerate() {
        if let Some((_, stage)) = STAGES.iter().find(|known| known.0 == name) {
            stages.push(*stage);
        } else {
            let detail = format!(
                "allowed stages are {}",
                STAGES.map(|known| known.0).join(",")
            );
            errors.push(FieldError::invalid(
                format!("{field}[{at}]"),
                &**name,
                detail,
            ));
        }
    }
    stages
}

fn validate_paths(field: &str, rule: &FileRule, errors: &mut Vec<FieldError>) {
    for (at, path) in rule.paths.iter().enumerate() {
        let mut invalid = |detail| {
            errors.push(FieldError::invalid(
                format!("{field}[{at}]"),
                &**path,
                detail,
            ))
        };
        if path != "*" && !path.starts_with('/') {
            invalid("non-resource URL rules must begin with a '/' character");
        }
        if path.strip_suffix('*').unwrap_or(path).contains('*') {
            invalid("non-resource URL wildcards '*' must be the final character of the rule");
        }
    }
    let is_about_resources = !rule.resources.is_empty() || !rule.namespaces.is_empty();
    if is_about_resources && !rule.paths.is_empty() {
        let detail = "rules cannot apply to both regular resources and non-resource URLs";
        errors.push(FieldError::invalid(field, &rule.paths[..], detail));
    }
}

fn validate_resources(field: &str, resources: &[Resources], errors: &mut Vec<FieldError>) {
    for one in resources {
        let problems = api::name::dns_1123_subdomain(&one.group);
        if !matches!(&*one.group, "" | "*") && !problems.is_empty() {
            errors.push(FieldError::invalid(
                format!("{field}.group"),
                &*one.group,
                problems.join(","),
            ));
        }
        if one.resources.is_empty() && !one.names.is_empty() {
            let detail = "using resourceNames requires at least one resource";
            errors.push(FieldError::invalid(
                format!("{field}.resourceNames"),
                &one.names[..],
                detail,
            ));
        }
    }
}
