//! One revision of a CustomResourceDefinition: what routing and discovery need, and its lazily compiled parts.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use api::codec::json;
use api::resources::group_version;
use api::status::Status;
use apiserver_access::outbound::webhook::Webhook;
use apiserver_protocol::catalog::{self, compare_versions};
use apiserver_protocol::error::Outcome;
use apiserver_protocol::table::Columns;
use apiserver_storage::{Object, keys};
use apiserver_strategies::kinds::CustomKind;
use apiserver_strategies::kinds::apiextensions::status::Names;
use apiserver_strategies::validation::At;
use seams::Tasks;

/// A CustomResourceDefinition as the cache has it. Creating one compiles nothing.
pub struct Definition {
    /// The cached object, whose bytes it shares.
    pub object: Arc<Object>,
    /// Its key in the store.
    pub key: String,
    /// `metadata.uid`.
    pub uid: String,
    /// `metadata.generation`.
    pub generation: i64,
    /// `spec.group`.
    pub group: String,
    /// `spec.names.plural`, which paths and keys are made of.
    pub plural: String,
    /// `status.acceptedNames`.
    pub names: Names,
    /// Its objects are in namespaces.
    pub namespaced: bool,
    /// Requests reach it.
    pub is_served: bool,
    /// Discovery and OpenAPI list it.
    pub is_listed: bool,
    /// It is being deleted.
    pub is_terminating: bool,
    /// All versions, served or not.
    pub versions: Vec<Version>,
    /// The index of the storage version.
    pub storage: usize,
    /// A webhook converts between its versions.
    pub has_webhook: bool,
    /// A hash of everything that determines how stored objects read.
    pub reading: u64,
    pub(super) compiled: Arc<Compiled>,
}

/// One version of a definition.
pub struct Version {
    /// Such as `v1`.
    pub name: String,
    /// `group/version`.
    pub api_version: String,
    /// `served`.
    pub is_served: bool,
    /// The warning for its clients, if it is deprecated.
    pub deprecation: Option<String>,
    /// It has the `status` subresource.
    pub has_status: bool,
    /// Its `scale` subresource.
    pub scale: Option<ScalePaths>,
    /// The JSON paths of its selectable fields.
    pub selectable: Vec<String>,
}

/// Paths such as `.spec.replicas`.
pub struct ScalePaths {
    /// `specReplicasPath`.
    pub spec_replicas: String,
    /// `statusReplicasPath`.
    pub status_replicas: String,
    /// `labelSelectorPath`; may be empty.
    pub selector: String,
}

/// Built on first use, and shared by all revisions with the same UID, generation and accepted names.
#[derive(Default)]
pub(super) struct Compiled {
    kinds: OnceLock<Vec<Result<Arc<CustomKind>, String>>>,
    columns: OnceLock<Vec<Columns>>,
    pub(super) webhook: OnceLock<Result<(Webhook, &'static str), String>>,
    /// Held by the watcher that calls the conversion webhook for all others.
    pub(super) converting: tokio::sync::Mutex<()>,
}

impl Definition {
    /// Reads a cached CRD. Compiled parts are taken over from an `earlier` revision if they still apply.
    pub(super) fn read(object: Arc<Object>, earlier: Option<&Self>) -> Self {
        let doc = object.doc();
        let crd = At::root(&doc);
        let (metadata, spec) = (crd.get("metadata"), crd.get("spec"));
        let names = Names::of(crd.path(&["status", "acceptedNames"]));
        let condition = |kind| {
            let found = crd.path(&["status", "conditions"]).find("type", kind);
            found.map_or("", |condition| condition.get("status").str())
        };
        let established = condition("Established");
        // Missing conditions do not count against it: overwriting them must not cause a 404.
        let is_rejected = condition("NamesAccepted") == "False" && established != "True";
        let group = spec.get("group").str().to_string();
        let plural = spec.path(&["names", "plural"]).str().to_string();
        let is_served = names.is_complete() && !is_rejected && !is_built_in(&group, &plural);
        let (uid, generation) = (metadata.get("uid").str(), metadata.get("generation").int());
        let earlier = earlier.filter(|earlier| {
            (&*earlier.uid, earlier.generation, &earlier.names) == (uid, generation, &names)
        });
        let versions = spec.get("versions").items();
        let storage = versions.clone().position(|one| one.get("storage").flag());
        Self {
            key: keys::prefix(super::GROUP, super::RESOURCE, false) + metadata.get("name").str(),
            uid: uid.to_string(),
            generation,
            namespaced: spec.get("scope").str() == "Namespaced",
            is_served,
            is_listed: is_served && established != "False",
            is_terminating: metadata.has("deletionTimestamp"),
            versions: versions.map(|one| Version::read(spec, one)).collect(),
            storage: storage.unwrap_or_default(),
            has_webhook: spec.path(&["conversion", "strategy"]).str() == "Webhook",
            reading: earlier.map_or_else(|| reading(crd), |earlier| earlier.reading),
            compiled: earlier.map_or_else(Arc::default, |earlier| earlier.compiled.clone()),
            object,
            group,
            plural,
            names,
        }
    }

    /// `metadata.name`.
    pub fn name(&self) -> &str {
        self.key.rsplit('/').next().unwrap_or_default()
    }

    /// Whether a built-in resource has its name. Such a definition is never served.
    pub fn overlaps_built_in(&self) -> bool {
        is_built_in(&self.group, &self.plural)
    }

    /// Whether requests get the same treatment under both.
    pub(in crate::registry) fn is_equivalent(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.compiled, &other.compiled) && self.is_served == other.is_served
    }

    /// The versions that requests reach, with their indexes.
    pub fn served(&self) -> impl Iterator<Item = (usize, &Version)> {
        let versions = self.versions.iter().enumerate();
        versions.filter(|(_, version)| {
            self.is_served && version.is_served && super::may_be_custom(&self.group, &version.name)
        })
    }

    /// The index of a `group/version`.
    pub(super) fn position(&self, api_version: &str) -> Option<usize> {
        let mut versions = self.versions.iter();
        versions.position(|version| version.api_version == api_version)
    }

    /// Compiles the schemas of all versions, once and off the runtime's threads.
    pub(super) async fn compile(&self, tasks: &Tasks) {
        if self.compiled.kinds.get().is_some() {
            return;
        }
        let compile = || {
            let doc = self.object.doc();
            let compile = |version: &Version| CustomKind::compile(doc.root(), &version.name, tasks);
            let kinds = self.versions.iter().map(compile);
            kinds.map(|kind| kind.map(Arc::new)).collect()
        };
        let once = pin!(async {
            self.compiled.kinds.get_or_init(compile);
        });
        tasks.computing(true, once).await;
    }

    /// Whether its schemas are compiled.
    #[cfg(test)]
    pub(crate) fn is_compiled(&self) -> bool {
        self.compiled.kinds.get().is_some()
    }

    /// The schema and strategy of a version, after [`Self::compile`].
    pub(super) fn kind(&self, version: usize) -> Outcome<&Arc<CustomKind>> {
        let kinds = self.compiled.kinds.get();
        match kinds.and_then(|kinds| kinds.get(version)) {
            Some(Ok(kind)) => Ok(kind),
            Some(Err(error)) => Err(Status::internal(error).into()),
            None => Err(Status::internal(format!("{} has no such schema", self.name())).into()),
        }
    }

    /// The printer columns of all versions.
    pub(super) fn columns(&self) -> &[Columns] {
        self.compiled.columns.get_or_init(|| {
            let doc = self.object.doc();
            let versions = At::root(&doc).path(&["spec", "versions"]).items();
            let columns = versions.map(|version| version.get("additionalPrinterColumns"));
            columns.map(Columns::of).collect()
        })
    }

    /// Its entries in discovery.
    pub(in crate::registry) fn listed(&self) -> impl Iterator<Item = catalog::Row> {
        let versions = self.served().filter(|_| self.is_listed);
        versions.map(|(_, version)| catalog::Row {
            group: self.group.clone().into(),
            version: version.name.clone().into(),
            resource: self.listed_in(version),
        })
    }

    fn listed_in(&self, version: &Version) -> catalog::Served {
        let texts = |all: &[String]| all.iter().map(|text| text.clone().into()).collect();
        let verbs = super::VERBS.iter().copied();
        let is_allowed =
            |verb: &&str| !self.is_terminating || !matches!(*verb, "create" | "patch" | "update");
        let subresources = super::subresources(version).iter().map(|known| {
            let mut listed = catalog::Sub::from(known);
            if known.kind.is_empty() {
                listed.group = self.group.clone().into();
                listed.version = version.name.clone().into();
                listed.kind = self.names.kind.clone().into();
            }
            listed
        });
        let storage = self.versions.get(self.storage).unwrap_or(version);
        catalog::Served {
            name: self.plural.clone().into(),
            singular: self.names.singular.clone().into(),
            kind: self.names.kind.clone().into(),
            list_kind: self.names.list_kind.clone().into(),
            namespaced: self.namespaced,
            verbs: verbs.filter(is_allowed).map(Into::into).collect(),
            short_names: texts(&self.names.short_names),
            categories: texts(&self.names.categories),
            storage_version: storage.api_version.clone().into(),
            subresources: subresources.collect(),
        }
    }
}

impl Version {
    fn read(spec: At<'_>, version: At<'_>) -> Self {
        let name = version.get("name").str();
        let scale = version.path(&["subresources", "scale"]);
        let selectable = version.get("selectableFields").items();
        let is_deprecated = version.get("deprecated").flag();
        Self {
            name: name.to_string(),
            api_version: group_version(spec.get("group").str(), name),
            is_served: version.get("served").flag(),
            deprecation: is_deprecated.then(|| deprecation(spec, version)),
            has_status: version.path(&["subresources", "status"]).is_set(),
            scale: scale.is_set().then(|| ScalePaths {
                spec_replicas: scale.get("specReplicasPath").str().to_string(),
                status_replicas: scale.get("statusReplicasPath").str().to_string(),
                selector: scale.get("labelSelectorPath").str().to_string(),
            }),
            selectable: selectable
                .map(|field| field.get("jsonPath").str().to_string())
                .collect(),
        }
    }
}

fn is_built_in(group: &str, plural: &str) -> bool {
    let mut all = api::resources::resources().iter();
    all.any(|known| known.group == group && known.name == plural)
}

/// The version's own warning, or one that names the best newer version.
fn deprecation(spec: At<'_>, version: At<'_>) -> String {
    if version.has("deprecationWarning") {
        return version.get("deprecationWarning").str().to_string();
    }
    let (group, kind) = (spec.get("group").str(), spec.path(&["names", "kind"]).str());
    let name = version.get("name").str();
    let successor = spec
        .get("versions")
        .items()
        .filter(|other| other.get("served").flag() && !other.get("deprecated").flag())
        .map(|other| other.get("name").str())
        .filter(|other| compare_versions(other, name).is_gt())
        .max_by(|one, other| compare_versions(one, other));
    let advice = successor.map(|successor| format!("; use {group}/{successor} {kind}"));
    let advice = advice.unwrap_or_default();
    format!("{group}/{name} {kind} is deprecated{advice}")
}

/// Leaves out the storage version, columns, subresources and the webhook's `caBundle`.
fn reading(crd: At<'_>) -> u64 {
    let spec = crd.get("spec");
    let client = spec.path(&["conversion", "webhook", "clientConfig"]);
    let common = [
        crd.path(&["metadata", "uid"]),
        crd.path(&["status", "acceptedNames", "kind"]),
        spec.get("scope"),
        spec.get("preserveUnknownFields"),
        client.get("url"),
        client.get("service"),
    ];
    let versions = spec.get("versions").items();
    let parts = versions.flat_map(|one| ["name", "served", "schema"].map(|key| one.get(key)));
    let (mut hasher, mut text) = (DefaultHasher::new(), Vec::new());
    for part in common.into_iter().chain(parts) {
        text.clear();
        if let Some(node) = part.node() {
            json::write(node, &mut text);
        }
        text.hash(&mut hasher);
    }
    hasher.finish()
}
