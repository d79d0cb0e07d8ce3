//! A resource as the generic path sees it: how it is served, how it is stored, what its kind adds.

use std::collections::HashMap;
use std::sync::Arc;

use api::minor::Minor;
use api::resources::{self, Label, Subresource, group_version, split_group_version};
use api::schema::{self, Link, Type};
use api::status::Qualified;
use apiserver_protocol::request::RequestInfo;
use apiserver_storage::{Collection, Source, keys};
use apiserver_strategies::kinds;
use apiserver_strategies::strategy::Strategy;
use apiserver_strategies::validation::meta;

use super::custom::Custom;
use super::{Converter, WriteHook};

/// A resource in one version.
pub struct Row {
    pub(super) origin: Origin,
    /// The type of its objects in this version.
    pub schema: Link<Type>,
    /// The type of their lists, if they have any.
    pub list: Option<Link<Type>>,
    /// `group/version`, as objects say it.
    pub api_version: String,
    /// How its objects are stored; none for those that are not.
    pub stored: Option<Stored>,
    /// What its kind adds.
    pub strategy: Link<dyn Strategy>,
    /// Its write hooks, in order.
    pub hooks: Vec<Arc<dyn WriteHook>>,
    /// Conversion, where the generic path cannot do it.
    pub converter: Option<Arc<dyn Converter>>,
}

pub(super) enum Origin {
    BuiltIn(&'static resources::Resource),
    Custom(Custom),
}

/// The names and verbs of a resource. Those of a custom resource live only as long as its row.
#[derive(Debug, Clone, Copy)]
pub struct Resource<'a> {
    /// Plural name, such as `pods`.
    pub name: &'a str,
    /// API group, empty for the core group.
    pub group: &'a str,
    /// Version.
    pub version: &'a str,
    /// Kind of its objects.
    pub kind: &'a str,
    /// Singular name, such as `pod`.
    pub singular: &'a str,
    /// Its objects are in namespaces.
    pub namespaced: bool,
    /// The verbs that it supports.
    pub verbs: &'static [&'static str],
    /// The selectable fields of a built-in resource.
    pub labels: &'static [Label],
    /// Subresources. The `status` of a custom resource has an empty group, version and kind.
    pub subresources: &'static [Subresource],
}

/// How the objects of a resource are stored, whatever version they are served in.
pub struct Stored {
    /// `group/version` of what is stored.
    pub api_version: String,
    /// The type of what is stored.
    pub schema: Link<Type>,
    /// The fields that selectors find in what is stored.
    pub labels: &'static [Label],
    /// What their keys start with.
    pub prefix: String,
    /// Where they are in memory.
    pub collection: Arc<Collection>,
}

impl Stored {
    /// What the cache has to know of it.
    pub(super) fn source(&self) -> Source {
        Source {
            prefix: self.prefix.clone(),
            schema: self.schema.clone(),
            collection: self.collection.clone(),
        }
    }
}

impl Row {
    /// The row of a built-in resource. Versions of one resource share a collection.
    pub(super) fn built_in(
        resource: &'static resources::Resource,
        hooks: Vec<Arc<dyn WriteHook>>,
        collections: &mut HashMap<String, Arc<Collection>>,
    ) -> Option<Self> {
        let schema = schema::kind(resource.group, resource.version, resource.kind)?;
        let stored = match resource.storage_version {
            "" => None,
            api_version => {
                // Upstream stores some kinds in an older version, which is not served here.
                let (group, version) = split_group_version(api_version);
                let known = schema::kind(group, version, resource.kind);
                let (version, schema) = known.map_or((resource.version, schema), |s| (version, s));
                let labels = resources::resource(group, version, resource.name);
                let labels = labels.map_or(resource.labels, |stored| stored.labels);
                let prefix = keys::prefix(group, resource.name, false);
                let collection = collections
                    .entry(prefix.clone())
                    .or_insert_with(|| Arc::new(Collection::new(labels)))
                    .clone();
                Some(Stored {
                    api_version: group_version(group, version),
                    schema: Link::Static(schema),
                    labels,
                    prefix,
                    collection,
                })
            }
        };
        let list = format!("{}List", resource.kind);
        Some(Self {
            origin: Origin::BuiltIn(resource),
            schema: Link::Static(schema),
            list: schema::kind(resource.group, resource.version, &list).map(Link::Static),
            api_version: group_version(resource.group, resource.version),
            stored,
            strategy: Link::Static(kinds::strategy(resource.group, resource.name)),
            hooks,
            converter: None,
        })
    }

    /// Its names and verbs.
    pub fn resource(&self) -> Resource<'_> {
        match &self.origin {
            Origin::Custom(custom) => custom.resource(),
            Origin::BuiltIn(of) => Resource {
                name: of.name,
                group: of.group,
                version: of.version,
                kind: of.kind,
                singular: of.singular,
                namespaced: of.namespaced,
                verbs: of.verbs,
                labels: of.labels,
                subresources: of.subresources,
            },
        }
    }

    pub(super) fn exists_in(&self, minor: Minor) -> bool {
        match &self.origin {
            Origin::BuiltIn(resource) => resource.minors.contains(minor),
            Origin::Custom(_) => true,
        }
    }

    /// None for a built-in resource.
    pub fn custom(&self) -> Option<&Custom> {
        match &self.origin {
            Origin::BuiltIn(_) => None,
            Origin::Custom(custom) => Some(custom),
        }
    }

    /// The rules for its objects' metadata.
    pub(super) fn scope(&self) -> meta::Scope {
        match &self.origin {
            Origin::BuiltIn(resource) => meta::Scope::of(resource),
            Origin::Custom(custom) => meta::Scope {
                namespaced: custom.definition.namespaced,
                standard_finalizers: false,
            },
        }
    }

    /// The group as errors name it: upstream keeps all events as those of the core group.
    fn group(&self) -> &str {
        match self.resource().group {
            "events.k8s.io" => "",
            group => group,
        }
    }

    /// The resource as errors name it.
    pub fn qualified(&self) -> Qualified<'_> {
        Qualified {
            group: self.group(),
            name: self.resource().name,
        }
    }

    /// The kind as errors name it.
    pub fn qualified_kind(&self) -> Qualified<'_> {
        Qualified {
            group: self.group(),
            name: self.resource().kind,
        }
    }

    /// Whether objects are served in the version that is stored.
    pub fn is_stored_version(&self) -> bool {
        let stored = self.stored.as_ref();
        stored.is_none_or(|stored| stored.api_version == self.api_version)
    }

    /// One of its subresources.
    pub fn subresource(&self, name: &str) -> Option<&'static Subresource> {
        self.resource()
            .subresources
            .iter()
            .find(|sub| sub.name == name)
    }

    /// Whether upstream has such a path. Authorization judged what the path says; nothing may be served
    /// from elsewhere, such as objects of the cluster from within a namespace.
    pub(super) fn is_at(&self, info: &RequestInfo) -> bool {
        let is_named_watch = info.is_old_watch && !info.name.is_empty();
        let is_of_many = match &*info.verb {
            "list" | "watch" => !is_named_watch,
            _ if self.custom().is_some() => false,
            // It is the path of a list, which takes no other method.
            _ => info.name.is_empty() && self.resource().verbs.contains(&"list"),
        };
        let is_whole = info.subresource.is_empty();
        let is_placed = match self.resource().namespaced {
            true => !info.namespace.is_empty() || (is_of_many && is_whole),
            false => !info.is_in_namespace,
        };
        let is_known = match self.subresource(&info.subresource) {
            None => is_whole && info.rest.is_empty(),
            Some(part) => {
                let is_named = !info.name.is_empty() && !info.is_old_watch;
                is_named && (part.takes_path || info.rest.is_empty())
            }
        };
        // Bindings and reviews have no path with a name.
        let has_path = info.name.is_empty() || !matches!(self.resource().verbs[..], ["create"]);
        has_path && is_placed && is_known && info.verb != "proxy"
    }

    /// Whether the path takes the verb: POST is for collections and parts of objects, the `/watch/` of
    /// old and the objects of all namespaces are for GET alone.
    pub(super) fn takes(&self, info: &RequestInfo) -> bool {
        let is_of_all = self.resource().namespaced && info.namespace.is_empty();
        match &*info.verb {
            _ if info.is_old_watch => info.is_get,
            verb if is_of_all => matches!(verb, "list" | "watch"),
            "create" => info.name.is_empty() == info.subresource.is_empty(),
            "update" | "patch" => !info.name.is_empty(),
            _ => true,
        }
    }
}
