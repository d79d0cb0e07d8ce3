//! The resources that a cluster serves, from aggregated discovery, and their lookup by kubectl's names.

use client::path::segment;
use serde_json::Value;

use super::facts::{items, text};

pub(super) const ACCEPT: &str =
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// A resource in its preferred version.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Resource {
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) plural: String,
    pub(crate) kind: String,
    /// The singular and the short names.
    pub(crate) aliases: Vec<String>,
    pub(crate) is_namespaced: bool,
    /// Whether its objects are listed and deleted with their namespace or owner.
    pub(crate) is_collected: bool,
}

/// How a caller names a resource.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Wanted<'a> {
    /// As in kubectl: `deploy`, `Deployment`, `deployments.apps`, `deployments.v1.apps`.
    Name(&'a str),
    Kind {
        api_version: &'a str,
        kind: &'a str,
    },
}

#[derive(Debug, Default)]
pub(super) struct Discovery {
    /// In the order of precedence.
    pub(super) resources: Vec<Resource>,
    /// The groups and versions whose server does not respond.
    pub(super) stale: Vec<(String, String)>,
}

impl Resource {
    /// The path of its collection; `None` spans all namespaces.
    pub(crate) fn path(&self, namespace: Option<&str>) -> String {
        let Resource {
            group,
            version,
            plural,
            ..
        } = self;
        let root = if group.is_empty() {
            "/api".to_string()
        } else {
            format!("/apis/{group}")
        };
        match namespace.filter(|_| self.is_namespaced) {
            Some(namespace) => format!(
                "{root}/{version}/namespaces/{}/{plural}",
                super::observe::escape(namespace)
            ),
            None => format!("{root}/{version}/{plural}"),
        }
    }

    /// The path of one object; `None` if none can have these names. References accept any text as a name.
    pub(super) fn object_path(&self, namespace: Option<&str>, name: &str) -> Option<String> {
        let namespace = namespace.filter(|_| self.is_namespaced);
        namespace.map(segment).transpose().ok()?;
        Some(format!("{}/{}", self.path(namespace), segment(name).ok()?))
    }

    /// `name` with the group, as kubectl takes it.
    pub(crate) fn qualified(&self, name: &str) -> String {
        match &*self.group {
            "" => name.to_lowercase(),
            group => format!("{}.{group}", name.to_lowercase()),
        }
    }

    pub(crate) fn matches(&self, wanted: Wanted<'_>) -> bool {
        match wanted {
            Wanted::Kind { api_version, kind } => {
                let group = api_version.split_once('/').map_or("", |(group, _)| group);
                self.kind == kind && (api_version.is_empty() || self.group == group)
            }
            Wanted::Name(name) => {
                let (name, group) = name.split_once('.').unwrap_or((name, ""));
                let mut names = self.aliases.iter().chain([&self.plural, &self.kind]);
                let is_of_group =
                    group == self.group || group == format!("{}.{}", self.version, self.group);
                names.any(|known| known.eq_ignore_ascii_case(name))
                    && (group.is_empty() || is_of_group)
            }
        }
    }
}

impl Discovery {
    /// Adds an APIGroupDiscoveryList.
    pub(super) fn add(&mut self, list: &Value) {
        for group in items(&list["items"]) {
            let name = text(&group["metadata"]["name"]);
            let first = self.resources.len();
            for version in items(&group["versions"]) {
                let number = text(&version["version"]);
                if version["freshness"] == "Stale" {
                    self.stale.push((name.to_string(), number.to_string()));
                }
                for found in items(&version["resources"])
                    .iter()
                    .map(|one| resource(name, number, one))
                {
                    if self.resources[first..]
                        .iter()
                        .all(|known| known.plural != found.plural)
                    {
                        self.resources.push(found);
                    }
                }
            }
        }
    }

    pub(super) fn find(&self, wanted: Wanted<'_>) -> Option<&Resource> {
        self.resources
            .iter()
            .find(|resource| resource.matches(wanted))
    }
}

fn resource(group: &str, version: &str, listed: &Value) -> Resource {
    let aliases = items(&listed["shortNames"])
        .iter()
        .chain([&listed["singularResource"]]);
    let allows = |verb: &str| items(&listed["verbs"]).iter().any(|known| known == verb);
    Resource {
        group: group.to_string(),
        version: version.to_string(),
        plural: text(&listed["resource"]).to_string(),
        kind: text(&listed["responseKind"]["kind"]).to_string(),
        aliases: aliases
            .filter_map(Value::as_str)
            .map(str::to_string)
            .collect(),
        is_namespaced: listed["scope"] == "Namespaced",
        is_collected: allows("list") && allows("delete"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_leads_to_a_subresource() {
        let services = Resource {
            version: "v1".into(),
            plural: "services".into(),
            is_namespaced: true,
            ..Resource::default()
        };
        let path = |namespace, name| services.object_path(Some(namespace), name);
        assert_eq!(
            path("shop", "a?b").unwrap(),
            "/api/v1/namespaces/shop/services/a%3Fb"
        );
        assert_eq!(path("shop", "web/proxy/x"), None);
        assert_eq!(path("shop/services/web/proxy", "x"), None);
    }
}
