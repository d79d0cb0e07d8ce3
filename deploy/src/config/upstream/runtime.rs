//! `runtime-config`: the built-in resources that are served. Only stable versions are built in.

use std::fmt;
use std::str::FromStr;

use api::resources::{Resource, resources};

use super::values::parse_bool;
use super::{Problem, problem};

/// Upstream's groups that have no stable version.
const UNSTABLE_GROUPS: [&str; 2] = ["extensions", "internal.apiserver.k8s.io"];

/// The versions that a switch addresses, from the widest to the narrowest, which wins.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    /// `api/alpha`, `api/beta` and `api/legacy` match nothing.
    Nothing,
    All,
    Stable,
    Version {
        group: String,
        version: String,
    },
    Resource {
        group: String,
        version: String,
        name: String,
    },
}

/// `KEY=BOOL`, or `KEY` for true.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Switch {
    key: String,
    scope: Scope,
    is_on: bool,
}

impl FromStr for Switch {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (key, value) = text.split_once('=').unwrap_or((text, ""));
        let (key, value) = (key.trim(), value.trim());
        let is_on = value.is_empty()
            || parse_bool(value)
                .map_err(|why| format!("invalid value of {key}: {value}, err: {why}"))?;
        Ok(Self {
            key: key.to_string(),
            scope: scope(key)?,
            is_on,
        })
    }
}

impl fmt::Display for Switch {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}={}", self.key, self.is_on)
    }
}

fn scope(key: &str) -> Result<Scope, String> {
    let parts: Vec<&str> = key.split('/').collect();
    let (group, version, name) = match parts[..] {
        ["api", "all"] => return Ok(Scope::All),
        ["api", "ga"] => return Ok(Scope::Stable),
        ["api", "alpha" | "beta" | "legacy"] => return Ok(Scope::Nothing),
        ["v1"] | ["api", "v1"] => ("", "v1", None),
        ["v1", name] | ["api", "v1", name] => ("", "v1", Some(name)),
        [group, version] => (group, version, None),
        [group, version, name] => (group, version, Some(name)),
        _ => return Err(format!("runtime-config invalid key {key}")),
    };
    let (group, version) = (group.to_string(), version.to_string());
    match name {
        None => Ok(Scope::Version { group, version }),
        Some(name) if name == name.to_lowercase() => Ok(Scope::Resource {
            group,
            version,
            name: name.to_string(),
        }),
        Some(name) => Err(format!(
            "invalid key {key}: group/version/resource and resource is always lowercase plural, not {name:?}"
        )),
    }
}

impl Switch {
    fn matches(&self, of: &Resource) -> bool {
        match &self.scope {
            Scope::Nothing => false,
            Scope::All | Scope::Stable => true,
            Scope::Version { group, version } => group == of.group && version == of.version,
            Scope::Resource {
                group,
                version,
                name,
            } => group == of.group && version == of.version && name == of.name,
        }
    }

    fn problem(&self) -> Option<String> {
        let (Scope::Version { group, version } | Scope::Resource { group, version, .. }) =
            &self.scope
        else {
            return None;
        };
        if resources().iter().any(|of| self.matches(of)) {
            return None;
        }
        let mut of_group = resources().iter().filter(|of| of.group == group).peekable();
        let stable = of_group.peek().map(|of| of.version);
        if stable.is_none() && !UNSTABLE_GROUPS.contains(&group.as_str()) {
            return Some(format!("unknown api groups {group}/{version}"));
        }
        if of_group.any(|of| of.version == version) {
            // Upstream ignores it, and goes on serving the resource that was meant.
            return Some(format!("{} is not a resource", self.key));
        }
        if !version.contains("alpha") && !version.contains("beta") {
            return Some(format!(
                "group version {group}/{version} that has not been registered"
            ));
        }
        let instead = stable
            .map(|stable| format!("; use {group}/{stable}"))
            .unwrap_or_default();
        self.is_on.then(|| {
            format!(
                "{} cannot be enabled: alpha and beta APIs are not served{instead}",
                self.key
            )
        })
    }
}

pub(super) fn is_served(switches: &[Switch], resource: &Resource) -> bool {
    let matching = switches.iter().filter(|switch| switch.matches(resource));
    // Of equal scopes, the last one.
    let Some(narrowest) = matching.max_by(|a, b| a.scope.cmp(&b.scope)) else {
        return true;
    };
    // The scheduler reads these from 1.37 on, and a list of its inputs from 1.36 cannot name them.
    let is_implied = resource.name == "devicetaintrules"
        && !matches!(narrowest.scope, Scope::Resource { .. })
        && api::resources::resource(resource.group, resource.version, "resourceslices")
            .is_some_and(|slices| is_served(switches, slices));
    narrowest.is_on || is_implied
}

pub(super) fn problems(switches: &[Switch]) -> Vec<Problem> {
    let messages = match switches {
        [only] if only.scope == Scope::All && !only.is_on => {
            vec!["invalid runtime-config with only api/all=false".into()]
        }
        _ => switches.iter().filter_map(Switch::problem).collect(),
    };
    messages
        .into_iter()
        .map(|message: String| problem("runtime-config", message))
        .collect()
}

pub(super) fn notices(switches: &[Switch]) -> impl Iterator<Item = String> {
    let wide = switches
        .iter()
        .filter(|switch| switch.is_on && switch.scope <= Scope::All);
    wide.map(|switch| {
        format!("runtime-config: {switch} enables no alpha or beta API: none is served")
    })
}
