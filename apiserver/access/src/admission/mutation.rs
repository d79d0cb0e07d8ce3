//! Takes over the changes of mutating webhooks and policies, and tracks who is to be reinvoked.

use std::collections::HashMap;

use api::apply::check_managed_fields;
use api::availability;
use api::codec::strict_decoding_error;
use api::conform::{Unknown, conform};
use api::doc::Doc;
use api::schema::{Link, Type};
use api::status::Status;
use api::structural::Source;
use api::values::time::Precision;
use api::{defaults, metadata};
use apiserver_protocol::error::Outcome;

use super::Attempt;

/// The state of the mutating chain, which runs a second time if a webhook or policy changed the
/// object.
#[derive(Default)]
pub(super) struct Reinvocation {
    pub(super) is_second_round: bool,
    /// How often the object was changed.
    changes: u32,
    /// Those with `reinvocationPolicy: IfNeeded`, and `changes` after their invocation.
    invoked: HashMap<String, u32>,
}

impl Reinvocation {
    pub(super) fn note_change(&mut self) {
        self.changes += 1;
    }

    pub(super) fn has_changes(&self) -> bool {
        self.changes > 0
    }

    /// Records the invocation of a webhook or policy that may be reinvoked.
    pub(super) fn note_invocation(&mut self, key: String) {
        self.invoked.insert(key, self.changes);
    }

    /// Whether the second round has webhooks or policies that could be reinvoked.
    pub(super) fn has_candidates(&self) -> bool {
        self.is_second_round && !self.invoked.is_empty()
    }

    /// Whether a webhook or policy runs in this round, provided that it matches.
    pub(super) fn is_due(&self, key: &str) -> bool {
        let is_outdated = |seen: &u32| *seen < self.changes;
        !self.is_second_round || self.invoked.get(key).is_some_and(is_outdated)
    }
}

/// How fields that a built-in kind lacks are treated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UnknownFields {
    Drop,
    Reject,
}

/// The type of an object that webhooks or policies were shown.
pub(super) async fn schema_of(attempt: &Attempt<'_>, object: &Doc) -> Outcome<Link<Type>> {
    let [api_version, kind] = ["apiVersion", "kind"].map(|key| object.root().text(&[key]));
    attempt.request.host.schema(api_version, kind).await
}

/// Decodes and defaults a patched object. Returns `None` if it equals the original.
pub(super) fn normalize(
    attempt: &Attempt<'_>,
    schema: &Type,
    original: &Doc,
    mut patched: Doc,
    unknown: UnknownFields,
) -> Outcome<Option<Doc>> {
    if patched == *original {
        return Ok(None);
    }
    let type_of = |doc: &Doc| ["apiVersion", "kind"].map(|key| doc.root().text(&[key]).to_string());
    let [_, kind] = type_of(original);
    if type_of(&patched) != type_of(original) {
        let why = format!("admission may not change the kind or apiVersion of a {kind}");
        return Err(Status::internal(why).into());
    }
    let minor = attempt.objects().minor();
    if let Some(structural) = &schema.structural {
        let normalized = structural.normalize(&mut patched, Source::Admission);
        normalized.map_err(Status::internal)?;
    } else {
        let mut dropped = conform(&mut patched, schema, Unknown::Drop).map_err(Status::internal)?;
        dropped.extend(availability::drop_unknown(&mut patched, schema, minor));
        if unknown == UnknownFields::Reject && !dropped.is_empty() {
            return Err(Status::internal(strict_decoding_error(&dropped)).into());
        }
    }
    let now = attempt.request.moment.text(Precision::Seconds);
    defaults::apply(&mut patched, schema, &now, minor);
    let path = ["metadata", "managedFields"];
    if patched.root().path(&path) != original.root().path(&path)
        && let Err(error) = check_managed_fields(&patched)
    {
        metadata::copy(&mut patched, original, "managedFields");
        attempt.warn(format!(
            ".metadata.managedFields was in an invalid state after admission; this could be caused \
             by an outdated mutating admission controller; please fix your requests: {error}"
        ));
    }
    Ok((patched != *original).then_some(patched))
}

/// Replaces the request's object by a changed one of any version.
pub(super) async fn replace(attempt: &mut Attempt<'_>, object: &mut Doc, new: Doc) -> Outcome<()> {
    let wanted = object.root().text(&["apiVersion"]);
    *object = match new.root().text(&["apiVersion"]) == wanted {
        true => new,
        false => attempt.request.host.convert(new, wanted).await?,
    };
    attempt.reinvocation.note_change();
    Ok(())
}
