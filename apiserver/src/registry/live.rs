//! The live object that a write starts from: as the cache has it, or as the store does, and whether the
//! write may change it.

use std::sync::Arc;

use api::doc::{Doc, Kind, Node};
use api::field::FieldError;
use api::metadata::{self, text};
use api::status::Status;
use apiserver_protocol::error::Outcome;
use apiserver_storage::failure;
use apiserver_storage::{Object, keys};
use raft_store::pb::mvccpb::KeyValue;

use super::call::Call;
use super::write::Change;

/// When the owners of fields wrote last.
const TIMES: &[&str] = &["metadata", "managedFields", "*", "time"];

/// An object as the store has it, or as the cache believes.
pub(super) struct Live {
    pub(super) object: Arc<Object>,
    pub(super) is_verified: bool,
}

impl Call<'_> {
    /// The object as the cache has it.
    pub(super) fn cached(&self) -> Outcome<Option<Live>> {
        let local = keys::local(self.namespace(), &self.info.name);
        let object = self.stored()?.collection.get(&local);
        Ok(object.map(|object| Live {
            object,
            is_verified: false,
        }))
    }

    /// The object as the store has it.
    pub(super) async fn verified(&self) -> Outcome<Option<Live>> {
        let found = self.read(&self.key(&self.info.name)?).await?;
        Ok(found.map(|object| Live {
            object,
            is_verified: true,
        }))
    }

    pub(super) fn live(&self, pair: &KeyValue) -> Outcome<Live> {
        Ok(Live {
            object: self.object_of(pair)?,
            is_verified: true,
        })
    }

    fn object_of(&self, pair: &KeyValue) -> Outcome<Arc<Object>> {
        let revision = pair.mod_revision.unsigned_abs();
        let object = Object::from_stored(revision, &pair.value, self.stored_schema());
        Ok(Arc::new(object.map_err(Status::internal)?))
    }

    /// An object of the resource as the store has it under a key.
    pub(super) async fn read(&self, key: &str) -> Outcome<Option<Arc<Object>>> {
        let found = self.context.storage.writer.read(key, self.deadline).await;
        let found = found.map_err(|error| failure::of_store(&error))?;
        found.map(|pair| self.object_of(&pair)).transpose()
    }

    /// The object as the store has it, for those who judge it.
    ///
    /// # Errors
    ///
    /// If there is none, or the store fails.
    pub async fn current(&self) -> Outcome<Arc<Object>> {
        let live = self.verified().await?;
        let live = live.ok_or_else(|| Status::not_found(self.of(), &self.info.name))?;
        Ok(live.object)
    }

    /// Holds what a request says of the object's revision and UID against what they are.
    pub(super) fn check_preconditions(
        &self,
        change: &dyn Change,
        doc: &mut Doc,
        live: &Doc,
    ) -> Outcome<()> {
        let current = text(live, "resourceVersion");
        let wanted = text(doc, "resourceVersion");
        if wanted.is_empty() || wanted == "0" {
            if change.expects_revision() && !self.row.strategy.updates_unconditionally() {
                let error = FieldError {
                    value: Some("0".to_string()),
                    ..FieldError::invalid(
                        "metadata.resourceVersion",
                        "",
                        "must be specified for an update",
                    )
                };
                let of = self.row.qualified_kind();
                return Err(Status::invalid(of, &self.info.name, &[error]).into());
            }
            doc.set_path(&["metadata", "resourceVersion"], current);
        } else if wanted != current {
            return Err(Status::modified(self.of(), &self.info.name).into());
        }
        let (wanted, found) = (text(doc, "uid"), text(live, "uid"));
        if !wanted.is_empty() && wanted != found {
            if !change.expects_revision() {
                // A patch says what shall be, not what it expects.
                let error = FieldError::invalid("metadata.uid", wanted, "field is immutable");
                let of = self.row.qualified_kind();
                return Err(Status::invalid(of, &self.info.name, &[error]).into());
            }
            let why = format!(
                "Precondition failed: UID in precondition: {wanted}, UID in object meta: {found}"
            );
            return Err(Status::conflict(self.of(), &self.info.name, why).into());
        }
        Ok(())
    }

    /// Who only wrote a new time into the owners of fields wrote nothing.
    pub(super) fn keep_times(&self, new: &mut Doc, old: &Doc) {
        if new != old && are_alike(new.root(), old.root(), TIMES) {
            // The last of metadata, so that everything stays in its place.
            metadata::copy(new, old, "managedFields");
        }
    }
}

/// Whether two objects differ at most in their generation, their revision and the times of their managed fields.
pub(super) fn is_same_content(mut new: Doc, old: &Doc) -> bool {
    for key in ["generation", "resourceVersion"] {
        metadata::copy(&mut new, old, key);
    }
    are_alike(new.root(), old.root(), TIMES)
}

/// The entries of managed fields, in an order that does not depend on their times.
fn by_manager(entries: Node<'_>) -> Vec<Node<'_>> {
    let mut entries: Vec<_> = entries.children().collect();
    let keys = ["manager", "operation", "apiVersion", "subresource"];
    entries.sort_by_key(|entry| keys.map(|key| entry.text(&[key])));
    entries
}

fn is_container(node: Node<'_>) -> bool {
    matches!(node.kind(), Kind::List | Kind::Object)
}

/// Whether two documents are alike but for what stands at a path; `*` is every entry of managed fields.
fn are_alike(one: Node<'_>, other: Node<'_>, but: &[&str]) -> bool {
    let (true, [step, rest @ ..]) = (is_container(one), but) else {
        return one == other;
    };
    if one.kind() != other.kind() {
        return false;
    }
    if one.kind() == Kind::List {
        let mut pairs = by_manager(one).into_iter().zip(by_manager(other));
        return one.len() == other.len() && pairs.all(|(mine, its)| are_alike(mine, its, rest));
    }
    let counts = |node: &Node<'_>| !rest.is_empty() || node.key() != *step;
    let count = |of: Node<'_>| of.children().filter(counts).count();
    // The request's document may have its keys in another order.
    let is_alike = |mine: Node<'_>| {
        other
            .get(mine.key())
            .is_some_and(|its| match mine.key() == *step {
                true => are_alike(mine, its, rest),
                false => mine == its,
            })
    };
    count(one) == count(other) && one.children().filter(counts).all(is_alike)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_time_is_no_change() {
        let alike = |one: &str, other: &str| {
            let [one, other] =
                [one, other].map(|text| api::codec::json::parse(text.into()).unwrap());
            are_alike(one.root(), other.root(), TIMES)
        };
        let old =
            r#"{"metadata":{"name":"a","uid":"u","managedFields":[{"manager":"m","time":"1"}]}}"#;
        for (new, want) in [
            (
                r#"{"metadata":{"uid":"u","name":"a","managedFields":[{"time":"2","manager":"m"}]}}"#,
                true,
            ),
            (
                r#"{"metadata":{"name":"a","uid":"u","managedFields":[{"manager":"n","time":"1"}]}}"#,
                false,
            ),
            (
                r#"{"metadata":{"name":"a","managedFields":[{"manager":"m","time":"1"}]}}"#,
                false,
            ),
            (
                r#"{"metadata":{"name":"a","uid":"u","managedFields":[]}}"#,
                false,
            ),
            (
                r#"{"data":{},"metadata":{"name":"a","uid":"u","managedFields":[{"manager":"m"}]}}"#,
                false,
            ),
        ] {
            assert_eq!(alike(old, new), want, "{new}");
        }
    }
}
