//! Server-side apply: who owns which fields, and what becomes of an object when one of them says
//! what it wants.
//!
//! Every write goes through here: [`FieldManager::update`] notes what an ordinary write changed,
//! [`FieldManager::apply`] merges a configuration, drops what its owner no longer wants, and refuses
//! to change what is somebody else's. Both leave the outcome in `metadata.managedFields`.

mod atom;
mod configuration;
mod custom;
mod managed;
mod remove;
mod scale;
mod set;
mod versions;
mod walk;

use std::collections::BTreeMap;
use std::fmt;

use crate::availability;
use crate::bounded::{Bounded, Told};
use crate::conform::{Unknown, conform};
use crate::doc::{Doc, Kind, Node};
use crate::minor::Minor;
use crate::resources::split_group_version;
use crate::schema::Type;
pub use configuration::merge_configuration;
use managed::{Managed, Manager, Owned};
pub use scale::{ReplicasPaths, owners_from_scale, owners_to_scale};
pub use set::{Scalar, Set, Step, path_text};
pub use versions::Versions;

/// More managers of updates are folded into one.
const MAX_UPDATERS: usize = 10;

/// The annotation of client-side apply.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Fields that nobody owns.
const UNOWNED: [&[&str]; 12] = [
    &["apiVersion"],
    &["kind"],
    &["metadata"],
    &["metadata", "name"],
    &["metadata", "namespace"],
    &["metadata", "creationTimestamp"],
    &["metadata", "selfLink"],
    &["metadata", "uid"],
    &["metadata", "clusterName"],
    &["metadata", "generation"],
    &["metadata", "managedFields"],
    &["metadata", "resourceVersion"],
];

/// A write, as far as ownership is concerned.
pub struct FieldManager<'a> {
    /// The objects' type.
    pub schema: &'a Type,
    /// `group/version` of the request.
    pub api_version: &'a str,
    /// Kind of the objects.
    pub kind: &'a str,
    /// Subresource, empty for the object itself.
    pub subresource: &'a str,
    /// Fields that this endpoint resets, which nobody comes to own through it.
    pub reset: Option<&'a Set>,
    /// The time of the write, as metav1.Time.
    pub now: &'a str,
    /// The versions of a custom kind; none for built-in kinds.
    pub versions: Option<&'a dyn Versions>,
}

/// What a write does to fields.
#[derive(Clone)]
struct Changes {
    /// They are new, or have another value.
    changed: Set,
    removed: Set,
}

/// A field that somebody else owns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// Who, as messages name it.
    pub manager: String,
    /// Which field.
    pub path: String,
}

impl Told for Conflict {
    fn bytes(&self) -> usize {
        self.manager.len() + self.path.len()
    }
}

/// What an apply may take from other owners.
#[derive(Clone, Copy)]
enum Takes<'a> {
    All,
    Only(&'a Set),
}

/// Why a configuration cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApplyError {
    /// 400: it is not acceptable as a configuration.
    BadRequest(String),
    /// 409: it changes what others own.
    Conflict(Vec<Conflict>),
    /// 500, as upstream answers a configuration that does not fit the type.
    Invalid(String),
}

impl std::error::Error for ApplyError {}

impl fmt::Display for ApplyError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BadRequest(text) | Self::Invalid(text) => out.write_str(text),
            Self::Conflict(conflicts) => out.write_str(&conflict_message(conflicts)),
        }
    }
}

fn conflict_message(conflicts: &[Conflict]) -> String {
    if let [one] = conflicts {
        let Conflict { manager, path } = one;
        return format!("Apply failed with 1 conflict: conflict with {manager}: {path}");
    }
    let mut lines = Vec::new();
    for group in conflicts.chunk_by(|one, next| one.manager == next.manager) {
        lines.push(format!("conflicts with {}:", group[0].manager));
        lines.extend(group.iter().map(|one| format!("- {}", one.path)));
    }
    format!(
        "Apply failed with {} conflicts: {}",
        conflicts.len(),
        lines.join("\n")
    )
}

impl FieldManager<'_> {
    /// Notes in `new`'s managed fields what it changes of `live`, on behalf of `manager`. `live` is
    /// an empty object of the type if there is none yet; both conform. Malformed managed fields count
    /// as none.
    pub fn update(&self, live: &Doc, new: &mut Doc, manager: &str) {
        let mut managed = self.managed_of(live, new);
        let is_new = live.root().text(&["metadata", "uid"]).is_empty();
        crate::metadata::clear(new, "managedFields");
        if managed.is_empty() && !is_new {
            // Somebody switched tracking off for this object.
            return;
        }
        self.reconcile(&mut managed);
        self.track(&mut managed, live, new, manager);
        managed.cap(MAX_UPDATERS);
        managed.write(new);
    }

    /// Whose fields count: those of the request, unless it has none or is about a subresource.
    fn managed_of(&self, live: &Doc, new: &Doc) -> Managed {
        let of_live = || Managed::read(live).unwrap_or_default();
        if !self.subresource.is_empty() {
            return of_live();
        }
        match managed::entries(new) {
            // An empty list, or one empty entry, asks for a reset.
            Some(list) if managed::is_reset(list) => Managed::default(),
            _ => Managed::read(new)
                .ok()
                .filter(|managed| !managed.is_empty())
                .unwrap_or_else(of_live),
        }
    }

    /// What `manager` comes to own by an update, and what others lose.
    fn track(&self, managed: &mut Managed, old: &Doc, new: &Doc, manager: &str) {
        let mut mine = self
            .dispossess(managed, None, [old, new], |_, _, _| {})
            .changed;
        mine.drop_fields(&UNOWNED);
        if !mine.is_empty() {
            let owned = managed
                .owners
                .entry(self.id(manager, managed::UPDATE))
                .or_default();
            owned.fields.unite(mine);
            owned.api_version = self.api_version.to_string();
            owned.time = Some(self.now.to_string());
        }
    }

    /// Applies a configuration to a live object on behalf of `manager`. The result conforms and has
    /// its managed fields; defaults are the caller's to set.
    ///
    /// # Errors
    ///
    /// If the configuration does not fit the type, or changes others' fields and `force` is off.
    pub fn apply(
        &self,
        live: &Doc,
        config: &Doc,
        manager: &str,
        force: bool,
    ) -> Result<Doc, ApplyError> {
        Ok(self.apply_and_compare(live, config, manager, force)?.0)
    }

    /// As [`Self::apply`], and whether that changed more than the managed fields.
    ///
    /// # Errors
    ///
    /// As [`Self::apply`].
    pub fn apply_and_compare(
        &self,
        live: &Doc,
        config: &Doc,
        manager: &str,
        force: bool,
    ) -> Result<(Doc, bool), ApplyError> {
        self.check(config)?;
        let mut managed = Managed::read(live).map_err(|error| {
            ApplyError::Invalid(format!("failed to decode managed fields: {error}"))
        })?;
        self.reconcile(&mut managed);
        let mut old = live.clone();
        crate::metadata::clear(&mut old, "managedFields");
        if managed.is_empty() {
            // What was there before anybody applied belongs to its creation.
            let mut empty = Doc::new();
            conform_or_keep(&mut empty, self.schema);
            self.track(&mut managed, &empty, &old, "before-first-apply");
        }
        let merge = |takes: Takes<'_>| self.merge(&old, config, &managed, manager, takes);
        let nothing = Set::default();
        let first = merge(if force {
            Takes::All
        } else {
            Takes::Only(&nothing)
        });
        let (mut new, mut managed) = match first {
            Err(ApplyError::Conflict(_)) if manager == "kubectl" => {
                merge(Takes::Only(&self.last_applied(&old)))?
            }
            other => other?,
        };
        let is_changed = new != old;
        if !is_changed {
            // Nothing to do is no reason for a new time, or for a first one.
            let before = Managed::read(live).unwrap_or_default();
            managed.restore_time(&self.id(manager, managed::APPLY), &before);
        }
        conform(&mut new, self.schema, Unknown::Keep).map_err(|error| {
            ApplyError::Invalid(format!(
                "failed to convert new object ({}) to proper version: unable to convert \
                 unstructured object to {}: {}",
                self.named(config.root()),
                go_kind(self.api_version, self.kind),
                error.unstructured,
            ))
        })?;
        if manager == "kubectl" {
            refresh_last_applied(&mut new, config);
        }
        managed.write(&mut new);
        Ok((new, is_changed))
    }

    fn check(&self, config: &Doc) -> Result<(), ApplyError> {
        let root = config.root();
        let found = (root.text(&["apiVersion"]), root.text(&["kind"]));
        if found != (self.api_version, self.kind) {
            let found = go_kind(found.0, found.1);
            let message = format!("invalid object type: {found}");
            return Err(ApplyError::BadRequest(message));
        }
        if root
            .path(&["metadata", "managedFields"])
            .is_some_and(|list| !list.is_null())
        {
            return Err(ApplyError::BadRequest(
                "metadata.managedFields must be nil".to_string(),
            ));
        }
        walk::validate(root, self.schema).map_err(|error| self.untyped(root, &error))
    }

    /// Checks a configuration against the served minor.
    ///
    /// # Errors
    ///
    /// If it has a field of another minor.
    pub fn check_minor(&self, config: &Doc, minor: Minor) -> Result<(), ApplyError> {
        availability::first_unknown(config, self.schema, minor).map_or(Ok(()), |path| {
            let error = format!(".{path}: field not declared in schema");
            Err(self.untyped(config.root(), &error))
        })
    }

    fn untyped(&self, root: Node<'_>, error: &str) -> ApplyError {
        let named = self.named(root);
        ApplyError::Invalid(format!(
            "failed to create typed patch object ({named}): {error}"
        ))
    }

    /// An object as errors name it.
    fn named(&self, root: Node<'_>) -> String {
        format!(
            "{}/{}; {}",
            root.text(&["metadata", "namespace"]),
            root.text(&["metadata", "name"]),
            go_kind(self.api_version, self.kind),
        )
    }

    /// The merge of a configuration, and who owns what then. Values are as the configuration spells them: upstream
    /// takes `1000m` for a change of `1`, and an empty list for a change of none.
    fn merge(
        &self,
        live: &Doc,
        config: &Doc,
        managed: &Managed,
        manager: &str,
        takes: Takes<'_>,
    ) -> Result<(Doc, Managed), ApplyError> {
        let mut managed = managed.clone();
        let id = self.id(manager, managed::APPLY);
        let merged = walk::merge(live.root(), config.root(), self.schema);
        let mut wanted = walk::field_set(config.root(), self.schema);
        self.drop_reset(&mut wanted);
        let owned = Owned {
            fields: wanted,
            api_version: self.api_version.to_string(),
            time: Some(self.now.to_string()),
        };
        let last = managed.owners.insert(id.clone(), owned);
        let pruned = last.and_then(|last| self.prune(&merged, config, &managed, &last));
        let new = pruned.unwrap_or(merged);
        let mut contested = BTreeMap::new();
        self.dispossess(
            &mut managed,
            Some(&id),
            [live, &new],
            |other, owned, lost| {
                if let Takes::Only(allowed) = takes
                    && !lost.is_empty()
                {
                    contested.insert(
                        other.conflict_order(),
                        (other.describe(owned), lost.difference(allowed)),
                    );
                }
            },
        );
        let mut conflicts = Bounded::default();
        for (manager, fields) in contested.values() {
            conflicts.extend(fields.paths().map(|path| Conflict {
                manager: manager.clone(),
                path,
            }));
        }
        if !conflicts.is_empty() {
            return Err(ApplyError::Conflict(conflicts.into_vec()));
        }
        if let Some(mine) = managed.owners.get_mut(&id) {
            mine.fields.drop_fields(&UNOWNED);
        }
        managed.owners.retain(|_, owned| !owned.fields.is_empty());
        Ok((new, managed))
    }

    /// Client-side apply left the last configuration in an annotation: `kubectl` may change what
    /// that says, if the object still is so.
    fn last_applied(&self, live: &Doc) -> Set {
        let text = live.root().text(&["metadata", "annotations", LAST_APPLIED]);
        let last = crate::codec::json::parse(text.as_bytes().to_vec()).ok();
        let last = last.filter(|last| last.root().text(&["apiVersion"]) == self.api_version);
        last.filter(|last| walk::validate(last.root(), self.schema).is_ok())
            .map(|last| {
                let changes = self.compare(last.root(), live.root());
                let set = walk::field_set(last.root(), self.schema);
                set.difference(&changes.changed)
                    .difference(&changes.removed)
            })
            .unwrap_or_default()
    }

    fn compare(&self, old: Node<'_>, new: Node<'_>) -> Changes {
        let found = walk::compare(old, new, self.schema);
        let (mut changed, mut removed) = (found.modified, found.removed);
        changed.unite(found.added);
        removed.drop_fields(&[&["metadata", "managedFields"]]);
        self.drop_reset(&mut changed);
        self.drop_reset(&mut removed);
        Changes { changed, removed }
    }

    /// Drops the fields that this endpoint cannot change.
    fn drop_reset(&self, fields: &mut Set) {
        if let Some(reset) = self.reset {
            fields.subtract_with_below(reset);
        }
    }

    fn id(&self, name: &str, operation: &'static str) -> Manager {
        let name = if name.is_empty() { "unknown" } else { name };
        Manager {
            operation: operation.to_string(),
            name: name.to_string(),
            // Who applies is the same in every version.
            api_version: if operation == managed::APPLY {
                ""
            } else {
                self.api_version
            }
            .to_string(),
            subresource: self.subresource.to_string(),
        }
    }
}

/// Checks that an object's `managedFields` can be decoded.
///
/// # Errors
///
/// With the reason why they cannot.
pub fn check_managed_fields(doc: &Doc) -> Result<(), String> {
    Managed::read(doc).map(drop)
}

/// A kind as Go prints its GroupVersionKind.
fn go_kind(api_version: &str, kind: &str) -> String {
    let (group, version) = split_group_version(api_version);
    format!("{group}/{version}, Kind={kind}")
}

fn conform_or_keep(doc: &mut Doc, schema: &Type) {
    // An empty object has nothing that could be of the wrong type.
    let _ = conform(doc, schema, Unknown::Keep);
}

/// Keeps the annotation of client-side apply true, where there is one.
fn refresh_last_applied(new: &mut Doc, config: &Doc) {
    if new
        .root()
        .text(&["metadata", "annotations", LAST_APPLIED])
        .is_empty()
    {
        return;
    }
    let mut plain = config.clone();
    if let Some(annotations) = plain.find_path(&["metadata", "annotations"]) {
        plain.remove(annotations, LAST_APPLIED);
        if plain.node(annotations).is_empty()
            && plain.node(annotations).kind() == Kind::Object
            && let Some(metadata) = plain.find_path(&["metadata"])
        {
            plain.remove(metadata, "annotations");
        }
    }
    new.set_path(
        &["metadata", "annotations", LAST_APPLIED],
        &*format!("{plain}\n"),
    );
}

#[cfg(test)]
mod tests;
