//! Owners name their fields in the version that they wrote through: what they lose and what they keep alive is found
//! out in that version.

use std::borrow::Cow;

use super::atom::Place;
use super::managed::{Managed, Manager, Owned};
use super::remove::{Emptied, paths_where, remove};
use super::{Changes, FieldManager, Set, custom, walk};
use crate::conform::{Unknown, conform};
use crate::convert::convert;
use crate::doc::{Doc, Kind};
use crate::resources::split_group_version;
use crate::schema::{self, Type};

/// The versions of a custom kind. The owners that wrote through a version without a type or a
/// conversion are forgotten.
pub trait Versions {
    /// The type of a `group/version`.
    fn schema(&self, api_version: &str) -> Option<&Type>;

    /// An object of any version, converted to a `group/version`.
    fn convert(&self, doc: &Doc, api_version: &str) -> Option<Doc>;
}

impl FieldManager<'_> {
    /// A definition may make a value atomic that has owners in it: they then own it as a whole.
    pub(super) fn reconcile(&self, managed: &mut Managed) {
        if self.schema.structural.is_none() {
            return;
        }
        for owned in managed.owners.values_mut() {
            if let Some(then) = self.through(&owned.api_version) {
                owned.fields = custom::collapse_atomic(&owned.fields, Place::root(then.schema));
            }
        }
    }

    /// Takes from all owners but one what a write changes or removes; `lost` is told what each had of the former.
    /// Owners through versions that exist no more are forgotten.
    pub(super) fn dispossess(
        &self,
        managed: &mut Managed,
        but: Option<&Manager>,
        [old, new]: [&Doc; 2],
        mut lost: impl FnMut(&Manager, &Owned, &Set),
    ) -> Changes {
        let changes = self.compare(old.root(), new.root());
        let changes_in = |version: &str| {
            let other = self.through(version)?;
            let (old, new) = (other.converted(old, self)?, other.converted(new, self)?);
            Some(other.compare(old.root(), new.root()))
        };
        managed.owners.retain(|manager, owned| {
            if Some(manager) == but {
                return true;
            }
            let changes = match owned.api_version == self.api_version {
                true => Some(Cow::Borrowed(&changes)),
                false => changes_in(&owned.api_version).map(Cow::Owned),
            };
            let Some(changes) = changes else {
                return false;
            };
            let contested = owned.fields.intersection(&changes.changed);
            lost(manager, owned, &contested);
            owned.fields.subtract(&contested);
            owned.fields.subtract(&changes.removed);
            !owned.fields.is_empty()
        });
        changes
    }

    /// A merged object without what its manager applied `last`, does not any more, and nobody else owns. None if that
    /// was through a version that exists no more.
    pub(super) fn prune(
        &self,
        merged: &Doc,
        config: &Doc,
        managed: &Managed,
        last: &Owned,
    ) -> Option<Doc> {
        let then = self.through(&last.api_version)?;
        let merged = then.converted(merged, self)?;
        let last = walk::with_named(&last.fields, then.schema);
        let sent = |matches| paths_where(config.root(), Place::root(self.schema), matches);
        let (applied, nulls) = (managed.applied(), sent(|node| node.is_null()));
        let mut emptied = Emptied {
            empty: Some(&applied),
            null: Some(&nulls),
        };
        let mut pruned = remove(merged.root(), &last, then.schema, emptied);
        pruned = then.with_owned(&pruned, &merged, managed, emptied);
        for version in managed.versions().filter(|one| *one != then.api_version) {
            if let Some(other) = self.through(version)
                && let Some(whole) = other.converted(&merged, &then)
            {
                let kept =
                    other.with_owned(&*other.converted(&pruned, &then)?, &whole, managed, emptied);
                pruned = then.converted(&kept, &other)?.into_owned();
            }
        }
        // What was removed only because it stood in something removed comes back as well.
        let gone = then.missing(&pruned, &merged).intersection(&last);
        // Empty lists are in no field set: in the steps above, they and their parents would count as removed.
        let with_lists = applied.union(&sent(|node| node.kind() == Kind::List && node.is_empty()));
        emptied.empty = Some(&with_lists);
        let pruned = remove(merged.root(), &gone, then.schema, emptied);
        Some(self.converted(&pruned, &then)?.into_owned())
    }

    /// A part of an object, with all that anybody owns of the whole through this version.
    fn with_owned(&self, part: &Doc, whole: &Doc, managed: &Managed, emptied: Emptied<'_>) -> Doc {
        let owned = walk::with_named(&managed.through(self.api_version), self.schema);
        let gone = self.missing(part, whole).difference(&owned);
        remove(whole.root(), &gone, self.schema, emptied)
    }

    /// The fields that a part of an object lacks.
    fn missing(&self, part: &Doc, whole: &Doc) -> Set {
        let fields =
            |doc: &Doc| walk::with_named(&walk::field_set(doc.root(), self.schema), self.schema);
        fields(whole).difference(&fields(part))
    }

    /// The same write through another version, if the kind has it. Upstream looks in no other group, not even for events.
    fn through<'v>(&'v self, api_version: &'v str) -> Option<FieldManager<'v>> {
        let (group, version) = split_group_version(api_version);
        if group != split_group_version(self.api_version).0 {
            return None;
        }
        let schema = match self.versions {
            _ if api_version == self.api_version => self.schema,
            Some(versions) => versions.schema(api_version)?,
            None => schema::kind(group, version, self.kind)?,
        };
        Some(FieldManager {
            schema,
            api_version,
            ..*self
        })
    }

    /// An object in this version.
    fn converted<'d>(&self, doc: &'d Doc, from: &FieldManager<'_>) -> Option<Cow<'d, Doc>> {
        if from.api_version == self.api_version {
            return Some(Cow::Borrowed(doc));
        }
        if let Some(versions) = self.versions {
            return versions.convert(doc, self.api_version).map(Cow::Owned);
        }
        let mut doc = doc.clone();
        conform(&mut doc, from.schema, Unknown::Drop).ok()?;
        convert(&mut doc, self.kind, from.api_version, self.api_version).ok()?;
        Some(Cow::Owned(doc))
    }
}
