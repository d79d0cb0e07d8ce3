//! Conversions for field managers that wrote through other versions.
//!
//! The field manager is synchronous and webhooks are not. So a change is rehearsed: each run stops converting at the
//! first object that is not known yet, that object is fetched, and the change runs again.

use std::collections::HashMap;
use std::slice;
use std::sync::Mutex;
use std::time::Duration;

use api::apply::Versions;
use api::doc::Doc;
use api::metadata;
use api::schema::Type;
use apiserver_protocol::error::Outcome;
use apiserver_storage::object;
use apiserver_strategies::validation::At;
use seams::lock;
use tokio::time::Instant;

use super::Definition;
use crate::registry::Call;
use crate::registry::write::Change;

/// An apply needs about seven conversions for each other version.
const ROUNDS_MAX: usize = 32;
/// An update goes on without the webhook after this long.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(3);

/// The webhook's results for one request.
#[derive(Default)]
pub(in crate::registry) struct Conversions(Mutex<State>);

#[derive(Default)]
struct State {
    known: HashMap<Input, Doc>,
    is_rehearsal: bool,
    missing: Option<(Input, Doc)>,
}

/// The target version and the object, without the metadata that a webhook cannot change.
type Input = (usize, Vec<u8>);

/// The other versions of the resource of one request.
pub(in crate::registry) struct OtherVersions<'a> {
    definition: &'a Definition,
    conversions: &'a Conversions,
}

impl Versions for OtherVersions<'_> {
    fn schema(&self, api_version: &str) -> Option<&Type> {
        let kind = self.definition.kind(self.definition.position(api_version)?);
        Some(&kind.ok()?.schema)
    }

    fn convert(&self, doc: &Doc, api_version: &str) -> Option<Doc> {
        let to = self.definition.position(api_version)?;
        let mut converted = doc.clone();
        if self.definition.has_webhook {
            let input = (to, content(doc));
            let mut state = lock(&self.conversions.0);
            if let Some(known) = state.known.get(&input) {
                converted = with_metadata_of(doc, known);
            } else if state.is_rehearsal {
                state.missing.get_or_insert((input, converted));
                return None;
            }
        }
        // Not pruned: an apply converts its result to the manager's previous version and back, which must lose nothing.
        converted.set_path(&["apiVersion"], api_version);
        Some(converted)
    }
}

impl Call<'_> {
    /// None for built-in kinds.
    pub(in crate::registry) fn other_versions(&self) -> Option<OtherVersions<'_>> {
        Some(OtherVersions {
            definition: &self.row.custom()?.definition,
            conversions: &self.conversions,
        })
    }

    /// Fetches the conversions that tracking the fields of a change will need.
    ///
    /// # Errors
    ///
    /// If the webhook fails and the change is an apply, whose outcome depends on them.
    pub(in crate::registry) async fn prefetch_conversions(
        &self,
        change: &dyn Change,
        live: &Doc,
    ) -> Outcome<()> {
        let definition = self.row.custom().map(|custom| &*custom.definition);
        let Some(definition) = definition.filter(|definition| definition.has_webhook) else {
            return Ok(());
        };
        let is_other = |owner: At<'_>| owner.get("apiVersion").str() != self.row.api_version;
        if !At::root(live)
            .path(&["metadata", "managedFields"])
            .items()
            .any(is_other)
        {
            return Ok(());
        }
        let deadline = match change.tracks_itself() {
            true => self.deadline,
            false => self.deadline.min(Instant::now() + UPDATE_TIMEOUT),
        };
        lock(&self.conversions.0).known.clear();
        for _ in 0..ROUNDS_MAX {
            let Some((input, mut doc)) = self.rehearse(change, live) else {
                break;
            };
            let docs = slice::from_mut(&mut doc);
            match definition
                .convert(self.context, docs, input.0, deadline)
                .await
            {
                Ok(()) => lock(&self.conversions.0).known.insert(input, doc),
                Err(status) if change.tracks_itself() => return Err(status),
                Err(_) => break,
            };
        }
        Ok(())
    }

    /// Runs a change for the first conversion that it lacks. Its errors come again in the real run.
    fn rehearse(&self, change: &dyn Change, live: &Doc) -> Option<(Input, Doc)> {
        lock(&self.conversions.0).is_rehearsal = true;
        if let Ok(mut doc) = change.next(self, Some(live))
            && !change.tracks_itself()
        {
            self.with_field_manager(|owners| owners.update(live, &mut doc, &self.manager));
        }
        let mut state = lock(&self.conversions.0);
        state.is_rehearsal = false;
        state.missing.take()
    }
}

fn content(doc: &Doc) -> Vec<u8> {
    object::write(&with_metadata_of(&Doc::new(), doc))
}

/// `converted` with the metadata of `original`, but its own labels and annotations.
fn with_metadata_of(original: &Doc, converted: &Doc) -> Doc {
    let mut doc = converted.clone();
    api::edit::keep(&mut doc, original, &["metadata"]);
    for key in ["labels", "annotations"] {
        metadata::copy(&mut doc, converted, key);
    }
    doc
}
