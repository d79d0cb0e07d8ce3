//! The kinds in a backup, built in or from its CRDs, with their keys in the store and their paths in the API.

use std::fmt;
use std::sync::Arc;

use anyhow::{Result, bail};
use api::resources::split_group_version;
use apiserver_storage::keys;
use client::discovery::{Resource, Wanted};
use serde_json::Value;

use super::{escape, items, text};

pub(super) const NAMESPACE: &str = "namespace";
pub(super) const CLAIM: &str = "persistentvolumeclaim";
pub(super) const VOLUME: &str = "persistentvolume";
/// The kind of CRDs.
pub const DEFINITION: &str = "customresourcedefinition.apiextensions.k8s.io";

/// An object within a namespace, as `kubectl get -o name` prints it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id {
    /// Such as `deployment.apps`.
    pub(super) kind: String,
    pub(super) name: String,
}

impl Id {
    /// `kind` is a [`Kind::name`].
    pub fn new(kind: &str, name: &str) -> Id {
        Id {
            kind: kind.into(),
            name: name.into(),
        }
    }

    /// The object that an owner reference names.
    pub(super) fn of_owner(reference: &Value) -> Id {
        let mut kind = text(&reference["kind"]).to_lowercase();
        if let Some((group, _)) = text(&reference["apiVersion"]).split_once('/') {
            kind = format!("{kind}.{group}");
        }
        Id::new(&kind, text(&reference["name"]))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind, self.name.escape_debug())
    }
}

/// A kind in its storage version.
#[derive(Debug, Clone)]
pub struct Kind {
    /// Such as `deployment.apps`.
    pub name: String,
    /// Its names in the API.
    pub resource: Resource,
    pub(super) is_custom: bool,
    /// Of its keys, with a trailing slash.
    pub prefix: String,
    categories: Vec<String>,
}

impl Kind {
    fn new(resource: Resource, is_custom: bool, categories: Vec<String>) -> Arc<Kind> {
        Arc::new(Kind {
            name: resource.qualified(&resource.kind),
            prefix: keys::prefix(&resource.group, &resource.name, is_custom),
            resource,
            is_custom,
            categories,
        })
    }

    /// The key of an object; with an empty name, the prefix of all in the namespace.
    pub fn key(&self, namespace: &str, name: &str) -> String {
        match self.resource.namespaced {
            true => format!("{}{namespace}/{name}", self.prefix),
            false => format!("{}{name}", self.prefix),
        }
    }

    pub(super) fn path(&self, namespace: &str, name: &str) -> String {
        format!("{}/{}", self.resource.path(namespace), escape(name))
    }

    /// Such as `deployments.apps`, which for a custom kind is the name of its CRD.
    pub(super) fn plural(&self) -> String {
        self.resource.qualified(&self.resource.name)
    }
}

/// In the order of precedence.
#[derive(Debug)]
pub struct Kinds(pub(super) Vec<Arc<Kind>>);

impl Kinds {
    /// The stored kinds of every cluster.
    pub fn built_in() -> Kinds {
        let stored = api::resources::resources().iter().filter(|one| {
            let stored = one.storage_version;
            let (group, version) = split_group_version(stored);
            // Upstream stores some kinds, such as CRDs, in a version that is not served.
            let served = api::resources::resource(group, version, one.name).unwrap_or(one);
            !stored.is_empty() && (served.group, served.version) == (one.group, one.version)
        });
        let kinds = stored.map(|one| {
            let categories = one.categories.iter().map(ToString::to_string);
            Kind::new(one.into(), false, categories.collect())
        });
        Kinds(kinds.collect())
    }

    /// Adds the kind of a CRD.
    pub(super) fn define(&mut self, definition: &Value) {
        let (spec, names) = (&definition["spec"], &definition["spec"]["names"]);
        let stored = items(&spec["versions"])
            .iter()
            .find(|one| one["storage"] == true);
        let aliases = items(&names["shortNames"])
            .iter()
            .chain([&names["singular"]]);
        let resource = Resource {
            group: text(&spec["group"]).into(),
            version: stored.map_or("", |one| text(&one["name"])).into(),
            name: text(&names["plural"]).into(),
            kind: text(&names["kind"]).into(),
            aliases: aliases.filter_map(Value::as_str).map(Into::into).collect(),
            namespaced: spec["scope"] == "Namespaced",
            ..Resource::default()
        };
        let categories = items(&names["categories"])
            .iter()
            .map(|one| text(one).into());
        self.0.push(Kind::new(resource, true, categories.collect()));
    }

    /// The kind that kubectl means by a name.
    pub fn find(&self, name: &str) -> Result<Arc<Kind>> {
        match self
            .0
            .iter()
            .find(|kind| kind.resource.matches(Wanted::Name(name)))
        {
            Some(kind) => Ok(kind.clone()),
            None => bail!("the backup has no resource type {name:?}"),
        }
    }

    /// The same, or the kinds of a category such as `all`.
    pub fn expand(&self, name: &str) -> Result<Vec<Arc<Kind>>> {
        let is_member = |kind: &&Arc<Kind>| kind.categories.iter().any(|one| one == name);
        let members = Vec::from_iter(self.0.iter().filter(is_member).cloned());
        match self.find(name) {
            Err(_) if !members.is_empty() => Ok(members),
            found => Ok(vec![found?]),
        }
    }
}
