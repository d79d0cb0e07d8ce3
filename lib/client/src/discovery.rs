//! The resources that a cluster serves, from aggregated discovery, and their lookup by kind or by kubectl's names.

use std::collections::{BTreeSet, HashMap};

use api::minor::Minors;
use api::resources::group_version;
use http::header::ACCEPT;
use kube::core::discovery::v2::{ACCEPT_AGGREGATED_DISCOVERY_V2, APIGroupDiscoveryList};
use serde_json::Value;

use crate::dynamic::{items, text};
use crate::path::{escape, segment};

/// A resource of one version of its group.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Resource {
    /// Empty for the core group.
    pub group: String,
    /// Such as `v1`.
    pub version: String,
    /// The plural name.
    pub name: String,
    /// The kind of its objects.
    pub kind: String,
    /// The short names and the singular.
    pub aliases: Vec<String>,
    /// Whether its objects are in namespaces.
    pub namespaced: bool,
    /// What clients may do.
    pub verbs: BTreeSet<String>,
}

/// How a caller names a resource.
#[derive(Debug, Clone, Copy)]
pub enum Wanted<'a> {
    /// As in kubectl: `deploy`, `Deployment`, `deployments.apps`, `deployments.v1.apps`.
    Name(&'a str),
    /// As in an owner reference.
    Kind {
        /// Only its group counts; empty for any group.
        api_version: &'a str,
        /// Such as `Deployment`.
        kind: &'a str,
    },
}

impl Resource {
    /// `v1`, `apps/v1`.
    pub fn api_version(&self) -> String {
        group_version(&self.group, &self.version)
    }

    /// Whether clients may do all of this.
    pub fn allows(&self, verbs: &[&str]) -> bool {
        verbs.iter().all(|verb| self.verbs.contains(*verb))
    }

    /// The path of the collection, in a namespace where there are some. An empty one spans all.
    pub fn path(&self, namespace: &str) -> String {
        let root = match &*self.group {
            "" => format!("/api/{}", self.version),
            group => format!("/apis/{group}/{}", self.version),
        };
        match self.namespaced && !namespace.is_empty() {
            true => format!("{root}/namespaces/{}/{}", escape(namespace), self.name),
            false => format!("{root}/{}", self.name),
        }
    }

    /// The path of one object; `None` if none can have these names. References accept any text as a name.
    pub fn object_path(&self, namespace: Option<&str>, name: &str) -> Option<String> {
        let namespace = namespace.filter(|_| self.namespaced);
        namespace.map(segment).transpose().ok()?;
        Some(format!(
            "{}/{}",
            self.path(namespace.unwrap_or_default()),
            segment(name).ok()?
        ))
    }

    /// `name` with the group, as kubectl takes it.
    pub fn qualified(&self, name: &str) -> String {
        match &*self.group {
            "" => name.to_lowercase(),
            group => format!("{}.{group}", name.to_lowercase()),
        }
    }

    /// Whether a caller means this resource.
    pub fn matches(&self, wanted: Wanted<'_>) -> bool {
        match wanted {
            Wanted::Kind { api_version, kind } => {
                let group = api_version.split_once('/').map_or("", |(group, _)| group);
                self.kind == kind && (api_version.is_empty() || self.group == group)
            }
            Wanted::Name(name) => {
                let (name, group) = name.split_once('.').unwrap_or((name, ""));
                let mut names = self.aliases.iter().chain([&self.name, &self.kind]);
                let is_of_group =
                    group == self.group || group == format!("{}.{}", self.version, self.group);
                names.any(|known| known.eq_ignore_ascii_case(name))
                    && (group.is_empty() || is_of_group)
            }
        }
    }
}

impl From<&api::resources::Resource> for Resource {
    fn from(known: &api::resources::Resource) -> Self {
        let aliases = known.short_names.iter().chain([&known.singular]);
        Self {
            group: known.group.to_string(),
            version: known.version.to_string(),
            name: known.name.to_string(),
            kind: known.kind.to_string(),
            aliases: aliases.map(ToString::to_string).collect(),
            namespaced: known.namespaced,
            verbs: known.verbs.iter().map(ToString::to_string).collect(),
        }
    }
}

/// What discovery says at one time.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Discovery {
    /// Every resource once, in the version that its group prefers.
    pub preferred: Vec<Resource>,
    /// What may be named by a reference: every version, by `group/version` and kind.
    by_kind: HashMap<(String, String), Resource>,
    /// The groups and versions whose servers do not answer.
    pub stale: Vec<(String, String)>,
    /// Those of `stale` that may hold objects of a namespace: their last known resources include one that
    /// is namespaced and can be deleted, or none is known.
    pub may_hold_objects: BTreeSet<String>,
}

impl Discovery {
    /// What every cluster serves.
    pub fn built_in() -> Self {
        let mut catalog = Self::default();
        let all = api::resources::resources().iter();
        for known in all.filter(|known| known.minors == Minors::ALL) {
            catalog.insert(known.into(), 0);
        }
        catalog
    }

    /// Asks the server.
    ///
    /// # Errors
    ///
    /// Those of the requests, and a malformed response: nothing is known then.
    pub async fn fetch(client: &kube::Client) -> kube::Result<Self> {
        let mut catalog = Self::default();
        for path in ["/api", "/apis"] {
            let request = http::Request::get(path).header(ACCEPT, ACCEPT_AGGREGATED_DISCOVERY_V2);
            let request = request.body(Vec::new()).map_err(kube::Error::HttpError)?;
            let list: APIGroupDiscoveryList = crate::lenient::send(client, request).await?;
            catalog.add(&crate::to_value(&list).map_err(kube::Error::SerdeError)?);
        }
        Ok(catalog)
    }

    /// Adds an APIGroupDiscoveryList. Malformed fields count as empty, so callers that delete use [`Self::fetch`].
    pub fn add(&mut self, list: &Value) {
        for group in items(&list["items"]) {
            let name = text(&group["metadata"]["name"]);
            let first = self.preferred.len();
            for version in items(&group["versions"]) {
                let number = text(&version["version"]);
                let resources = items(&version["resources"]);
                if version["freshness"] == "Stale" {
                    self.stale.push((name.to_string(), number.to_string()));
                    if resources.is_empty() || resources.iter().any(holds_objects) {
                        self.may_hold_objects.insert(group_version(name, number));
                    }
                }
                for listed in resources {
                    self.insert(resource(name, number, listed), first);
                }
            }
        }
    }

    /// The first preferred resource that matches.
    pub fn find(&self, wanted: Wanted<'_>) -> Option<&Resource> {
        self.preferred.iter().find(|one| one.matches(wanted))
    }

    /// The resource whose objects are of a kind.
    pub fn of_kind(&self, api_version: &str, kind: &str) -> Option<&Resource> {
        self.by_kind
            .get(&(api_version.to_string(), kind.to_string()))
    }

    /// Preferred resources that allow what is asked.
    pub fn allowing<'c>(&'c self, verbs: &'c [&'c str]) -> impl Iterator<Item = &'c Resource> {
        self.preferred
            .iter()
            .filter(move |found| found.allows(verbs))
    }

    /// The error about the groups that do not answer and may hold objects, in upstream's words.
    pub fn failure(&self) -> Option<String> {
        let failures = self.may_hold_objects.iter();
        let failures = failures.map(|name| format!("{name}: stale GroupVersion discovery: {name}"));
        let texts: Vec<String> = failures.collect();
        (!texts.is_empty()).then(|| {
            let texts = texts.join(", ");
            format!("unable to retrieve the complete list of server APIs: {texts}")
        })
    }

    /// No preferred resource before the index `first` is of the same group.
    fn insert(&mut self, resource: Resource, first: usize) {
        let is_same = |one: &Resource| one.group == resource.group && one.name == resource.name;
        if !self.preferred[first..].iter().any(is_same) {
            self.preferred.push(resource.clone());
        }
        let key = (resource.api_version(), resource.kind.clone());
        self.by_kind.entry(key).or_insert(resource);
    }
}

fn resource(group: &str, version: &str, listed: &Value) -> Resource {
    let texts = |field: &str| items(&listed[field]).iter().map(|one| text(one).into());
    let singular = listed["singularResource"].as_str().map(str::to_string);
    Resource {
        group: group.to_string(),
        version: version.to_string(),
        name: text(&listed["resource"]).to_string(),
        kind: text(&listed["responseKind"]["kind"]).to_string(),
        aliases: texts("shortNames").chain(singular).collect(),
        namespaced: listed["scope"] == "Namespaced",
        verbs: texts("verbs").collect(),
    }
}

fn holds_objects(listed: &Value) -> bool {
    let mut verbs = items(&listed["verbs"]).iter();
    listed["scope"] != "Cluster" && verbs.any(|verb| text(verb).starts_with("delete"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A version, its freshness and its resources.
    type Served<'a> = (&'a str, &'a str, &'a [&'a str]);

    /// A catalog of literal groups: `group`, then per version its name, freshness and resources
    /// `plural Kind scope verbs`.
    fn catalog(groups: &[(&str, &[Served<'_>])]) -> Discovery {
        let groups = groups.iter().map(|(group, versions)| {
            let versions = versions.iter().map(|(version, freshness, resources)| {
                let resources = resources.iter().map(|text| {
                    let parts: Vec<&str> = text.split(' ').collect();
                    json!({
                        "resource": parts[0],
                        "responseKind": {"group": group, "version": version, "kind": parts[1]},
                        "scope": parts[2],
                        "verbs": parts[3].split(',').collect::<Vec<_>>(),
                    })
                });
                let resources: Vec<_> = resources.collect();
                json!({"version": version, "freshness": freshness, "resources": resources})
            });
            let versions: Vec<_> = versions.collect();
            json!({"metadata": {"name": group}, "versions": versions})
        });
        let mut catalog = Discovery::default();
        catalog.add(&json!({"items": Vec::from_iter(groups)}));
        catalog
    }

    #[test]
    fn the_first_version_that_has_a_resource_is_preferred() {
        let catalog = catalog(&[
            (
                "",
                &[(
                    "v1",
                    "Current",
                    &[
                        "pods Pod Namespaced list,watch,delete",
                        "bindings Binding Namespaced create",
                    ],
                )],
            ),
            (
                "apps",
                &[
                    (
                        "v2",
                        "Current",
                        &["deployments Deployment Namespaced list,watch,delete"],
                    ),
                    (
                        "v1",
                        "Current",
                        &[
                            "deployments Deployment Namespaced list",
                            "old Old Cluster list,watch,delete",
                        ],
                    ),
                ],
            ),
            ("metrics.k8s.io", &[("v1beta1", "Stale", &[])]),
        ]);
        let deletable = catalog.allowing(&["delete", "list", "watch"]);
        let paths: Vec<String> = deletable.map(|resource| resource.path("a")).collect();
        assert_eq!(
            paths,
            [
                "/api/v1/namespaces/a/pods",
                "/apis/apps/v2/namespaces/a/deployments",
                "/apis/apps/v1/old"
            ]
        );
        assert_eq!(
            catalog.of_kind("apps/v1", "Deployment").unwrap().version,
            "v1"
        );
        assert!(catalog.of_kind("apps/v3", "Deployment").is_none());
        assert_eq!(
            catalog.failure().unwrap(),
            "unable to retrieve the complete list of server APIs: metrics.k8s.io/v1beta1: stale \
             GroupVersion discovery: metrics.k8s.io/v1beta1"
        );
    }

    #[test]
    fn a_stale_group_fails_only_if_it_may_hold_objects_of_a_namespace() {
        for (resources, fails) in [
            (
                &[
                    "pods PodMetrics Namespaced get,list",
                    "nodes Node Cluster delete",
                ][..],
                false,
            ),
            (&["things Thing Namespaced list,delete"], true),
            (&[], true),
        ] {
            let catalog = catalog(&[("example.com", &[("v1", "Stale", resources)])]);
            assert_eq!(
                (catalog.stale.len(), catalog.failure().is_some()),
                (1, fails)
            );
        }
    }

    #[tokio::test]
    async fn a_resource_with_null_verbs_hides_no_other() {
        let server = tower::service_fn(|request: http::Request<kube::client::Body>| {
            let resources = match request.uri().path() {
                "/apis" => {
                    json!([{"resource": "queues", "verbs": null}, {"resource": "things", "verbs": ["list"]}])
                }
                _ => json!([]),
            };
            let versions = json!([{"version": "v1", "resources": resources}]);
            let list = json!({"items": [{"metadata": {"name": "a.io"}, "versions": versions}]});
            let body = kube::client::Body::from(list.to_string().into_bytes());
            std::future::ready(std::io::Result::Ok(http::Response::new(body)))
        });
        let client = kube::Client::new(server, "default");
        let catalog = Discovery::fetch(&client).await.unwrap();
        let listable = Vec::from_iter(catalog.allowing(&["list"]).map(|it| it.path("")));
        assert_eq!(listable, ["/apis/a.io/v1/things"]);
    }

    #[test]
    fn no_name_leads_to_a_subresource() {
        let services = Resource {
            version: "v1".into(),
            name: "services".into(),
            namespaced: true,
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
