//! Reads of custom resources: which requests need the views of objects, and how a watch follows its CRD.
//! Objects of built-in kinds pass through unchanged.

use std::sync::Arc;
use std::time::Duration;

use apiserver_protocol::error::Outcome;
use apiserver_storage::collection::{self, Tree};
use apiserver_storage::{Change, Object};
use apiserver_storage::{Interest, Subscription};
use tokio::time::Instant;

use super::selection::Selection;
use super::shape::Shape;
use crate::registry::{Call, Context, Row};

/// A read of metadata alone waits this long for a conversion webhook.
const METADATA_TIMEOUT: Duration = Duration::from_secs(3);
/// A watch waits this long for a conversion webhook.
const WATCH_TIMEOUT: Duration = Duration::from_secs(30);

/// How one request reads objects.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    context: &'a Context,
    row: &'a Row,
    /// Neither the response nor a selector looks beyond `metadata`.
    is_metadata: bool,
    is_watch: bool,
    deadline: Instant,
}

impl<'a> Reader<'a> {
    /// That of a request.
    pub(super) fn of(call: &Call<'a>, shape: Shape) -> Self {
        Self {
            context: call.context,
            row: call.row,
            is_metadata: matches!(shape, Shape::Metadata(_)),
            is_watch: false,
            deadline: call.deadline,
        }
    }

    /// That of one batch of a watch's events.
    pub(super) fn of_watch(context: &'a Context, row: &'a Row, shape: Shape) -> Self {
        Self {
            context,
            row,
            is_metadata: matches!(shape, Shape::Metadata(_)),
            is_watch: true,
            deadline: Instant::now() + WATCH_TIMEOUT,
        }
    }

    /// The same for a request with selectors.
    pub(super) fn selecting(mut self, selection: &Selection) -> Self {
        self.is_metadata &= !selection.has_custom_fields();
        self
    }

    /// The views of the objects from a key on that a selection may select.
    pub(super) async fn tree(
        self,
        tree: &Tree,
        selection: &Selection,
        start: &str,
    ) -> Outcome<Tree> {
        let (mut keys, mut objects) = (Vec::new(), Vec::new());
        for (key, object) in collection::from(tree, &selection.namespace, start) {
            if selection.covers(key) {
                object.readable()?;
                keys.push(key.clone());
                objects.push(object.clone());
            }
        }
        Ok(keys.into_iter().zip(self.objects(objects).await?).collect())
    }

    /// Cached objects as the row serves them.
    ///
    /// Metadata needs no schema, and is served as it is stored while the webhook fails: the garbage collector and the
    /// namespace controller must go on.
    pub(super) async fn objects(self, objects: Vec<Arc<Object>>) -> Outcome<Vec<Arc<Object>>> {
        let Some(custom) = self.row.custom() else {
            return Ok(objects);
        };
        let (fallback, deadline) = match self.is_metadata {
            true if !custom.calls_webhook(&objects) => return Ok(objects),
            true => {
                let deadline = self.deadline.min(Instant::now() + METADATA_TIMEOUT);
                (Some(objects.clone()), deadline)
            }
            false => (None, self.deadline),
        };
        // Boxed, so that reads of built-in kinds do not carry its state.
        let views = match self.is_watch {
            true => Box::pin(custom.shared_views(self.context, objects, deadline)).await,
            false => Box::pin(custom.views(self.context, objects, deadline)).await,
        };
        views.or_else(|status| fallback.ok_or(status))
    }

    /// One object.
    pub(super) async fn object(self, object: Arc<Object>) -> Outcome<Arc<Object>> {
        if self.row.custom().is_none() {
            return Ok(object);
        }
        let view = self.objects(vec![object.clone()]).await?.pop();
        Ok(view.unwrap_or(object))
    }

    /// Changes with views in place of their objects. Only selectors look at the former state.
    pub(super) async fn changes(
        self,
        changes: Vec<Arc<Change>>,
        with_before: bool,
    ) -> Outcome<Vec<Arc<Change>>> {
        let states = |change: &Change| {
            if !change.is_readable() {
                return [None, None, None];
            }
            let before = change.before.clone().filter(|_| with_before);
            [before, change.now.clone(), change.last.clone()]
        };
        let objects = changes.iter().flat_map(|change| states(change)).flatten();
        let mut views = self.objects(objects.collect()).await?.into_iter();
        let viewed = changes.into_iter().map(|change| {
            let mut is_same = true;
            let [before, now, last] = states(&change).map(|object| {
                let (object, view) = (object?, views.next()?);
                is_same &= Arc::ptr_eq(&object, &view);
                Some(view)
            });
            match is_same {
                // Its frames are shared with other watchers.
                true => change,
                false => {
                    let before = before.or_else(|| change.before.clone());
                    Arc::new(change.with_states(before, now, last))
                }
            }
        });
        Ok(viewed.collect())
    }
}

/// Rings when the CRD of a row changes; none for built-in kinds.
pub(super) fn definition_bell(context: &Context, row: &Row) -> Option<Subscription> {
    let name = row.custom()?.definition.name().into();
    let crds = context.registry.definitions().collection();
    Some(crds.subscribe(Interest::Object(name)))
}

/// Waits for such a bell; for ever without one.
pub(super) async fn rung(bell: &mut Option<Subscription>) {
    match bell {
        Some(bell) => bell.changed().await,
        None => std::future::pending().await,
    }
}

/// Moves a watch on to the current row of its resource. If objects read differently there, or it is not served, the
/// row stays, and the result is the revision at which the watch must end.
pub(super) fn follow_definition(context: &Context, row: &mut Arc<Row>) -> Option<u64> {
    let definition = &row.custom()?.definition;
    let of = row.resource();
    let current = context.registry.get(of.group, of.version, of.name);
    let reads_alike = |current: &Arc<Row>| {
        let current = current.custom();
        current.is_some_and(|current| current.definition.reading == definition.reading)
    };
    match current.filter(reads_alike) {
        Some(current) => *row = current,
        None => return Some(context.registry.definitions().end_of_reading(definition)),
    }
    None
}

/// Whether a client that has seen a revision holds objects as the row serves them now.
pub(super) fn can_resume(context: &Context, row: &Row, revision: u64) -> bool {
    let definitions = context.registry.definitions();
    row.custom()
        .is_none_or(|custom| definitions.reads_alike_at(&custom.definition, revision))
}
