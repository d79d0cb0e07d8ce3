//! Custom objects between the store and a served version.
//!
//! As upstream does, a read prunes and defaults an object by the current schema of the version that it is stored in,
//! converts it, and prunes it again. The result, its *view*, is memoised on the cached object.

use std::pin::pin;
use std::slice;
use std::sync::Arc;

use api::codec::json;
use api::conform::conform_stored;
use api::defaults;
use api::doc::Doc;
use api::minor::Minor;
use api::status::Status;
use api::structural::Source;
use apiserver_protocol::error::Outcome;
use apiserver_storage::failure;
use apiserver_storage::{Object, ViewKey, object};
use futures::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

use super::{Custom, Definition};
use crate::registry::long::is_long_with_defaults;
use crate::registry::{Call, Context, Converter, Row};

/// Objects that are parsed and sent to a webhook together: at most this many, or just above this size.
const BATCH_OBJECTS: usize = 500;
const BATCH_BYTES: usize = 1 << 20;

impl Call<'_> {
    /// Cached objects of a row's resource as that row serves them.
    ///
    /// # Errors
    ///
    /// If one cannot be converted.
    pub async fn views(&self, row: &Row, objects: Vec<Arc<Object>>) -> Outcome<Vec<Arc<Object>>> {
        match row.custom() {
            Some(custom) => custom.views(self.context, objects, self.deadline).await,
            None => Ok(objects),
        }
    }
}

impl Custom {
    /// Cached objects as this version serves them, in the same order.
    ///
    /// # Errors
    ///
    /// If one is unreadable or cannot be converted.
    pub async fn views(
        &self,
        context: &Context,
        mut objects: Vec<Arc<Object>>,
        deadline: Instant,
    ) -> Outcome<Vec<Arc<Object>>> {
        let mut batch: Vec<&mut Arc<Object>> = Vec::new();
        let mut bytes = 0;
        for object in &mut objects {
            if let Some(view) = object.view(self.view_key()) {
                *object = view;
                continue;
            }
            bytes += object.json_len();
            batch.push(object);
            if batch.len() == BATCH_OBJECTS || bytes >= BATCH_BYTES {
                self.replace(context, std::mem::take(&mut batch), deadline)
                    .await?;
                bytes = 0;
            }
        }
        self.replace(context, batch, deadline).await?;
        Ok(objects)
    }

    /// The same for watchers, which all want a change at once: one calls the webhook, and the others wait for it.
    ///
    /// # Errors
    ///
    /// As [`Self::views`].
    pub async fn shared_views(
        &self,
        context: &Context,
        objects: Vec<Arc<Object>>,
        deadline: Instant,
    ) -> Outcome<Vec<Arc<Object>>> {
        let _turn = match self.calls_webhook(&objects) {
            true => {
                let turn = timeout_at(deadline, self.definition.compiled.converting.lock());
                Some(turn.await.map_err(|_| failure::of_deadline())?)
            }
            false => None,
        };
        self.views(context, objects, deadline).await
    }

    /// Whether a webhook converts any of these objects, and so may change its labels and annotations.
    pub fn calls_webhook(&self, objects: &[Arc<Object>]) -> bool {
        let is_other = |object: &Arc<Object>| !object.is_of(&self.version().api_version);
        self.definition.has_webhook && objects.iter().any(is_other)
    }

    fn view_key(&self) -> ViewKey {
        ViewKey {
            reading: self.definition.reading,
            generation: match self.definition.has_webhook {
                true => self.definition.generation,
                false => 0,
            },
            version: self.version,
        }
    }

    /// Replaces objects by their new views.
    async fn replace(
        &self,
        context: &Context,
        objects: Vec<&mut Arc<Object>>,
        deadline: Instant,
    ) -> Outcome<()> {
        if objects.is_empty() {
            return Ok(());
        }
        let bytes = objects.iter().map(|object| object.json_len()).sum();
        self.definition.compile(&context.tasks).await;
        let schema = &self.definition.kind(self.version)?.schema;
        let work = pin!(async {
            let mut docs = Vec::with_capacity(objects.len());
            for object in &objects {
                object.readable()?;
                docs.push(json::parse(Vec::from(object.json())).map_err(Status::internal)?);
            }
            self.load(context, &mut docs, deadline).await?;
            for (object, mut doc) in objects.into_iter().zip(docs) {
                let value = object::to_stored(&mut doc);
                if object.is_stored_as(&value) {
                    object.keep_view(self.view_key(), None);
                    continue;
                }
                let view = Object::from_written(object.revision, &value, schema);
                let view = Arc::new(view.map_err(Status::internal)?);
                object.keep_view(self.view_key(), Some(view.clone()));
                *object = view;
            }
            Ok(())
        });
        context
            .tasks
            .computing(is_long_with_defaults(bytes, schema), work)
            .await
    }

    /// Turns stored documents into those of this version.
    async fn load(&self, context: &Context, docs: &mut [Doc], deadline: Instant) -> Outcome<()> {
        let definition = &*self.definition;
        definition.compile(&context.tasks).await;
        for doc in &mut *docs {
            let stored = definition.version_of(doc.root().text(&["apiVersion"]), "from")?;
            let schema = &definition.kind(stored)?.schema;
            if let Some(structural) = &schema.structural {
                structural
                    .normalize(doc, Source::Read)
                    .map_err(Status::internal)?;
            }
            defaults::apply(doc, schema, "", Minor::NEWEST);
        }
        definition
            .convert(context, docs, self.version, deadline)
            .await
    }
}

impl Definition {
    /// Converts documents of any versions to one, and prunes those that changed.
    pub(super) async fn convert(
        &self,
        context: &Context,
        docs: &mut [Doc],
        to: usize,
        deadline: Instant,
    ) -> Outcome<()> {
        let api_version = &self.versions[to].api_version;
        let is_other = |doc: &&mut Doc| doc.root().text(&["apiVersion"]) != api_version;
        let mut others: Vec<&mut Doc> = docs.iter_mut().filter(is_other).collect();
        if others.is_empty() {
            return Ok(());
        }
        self.compile(&context.tasks).await;
        if self.has_webhook {
            self.call_webhook(context, &mut others, api_version, deadline)
                .await?;
        }
        others.into_iter().try_for_each(|doc| self.relabel(doc, to))
    }

    /// The conversion strategy `None`.
    fn relabel(&self, doc: &mut Doc, to: usize) -> Outcome<()> {
        doc.set_path(&["apiVersion"], &self.versions[to].api_version);
        self.prune(doc, to)
    }

    fn prune(&self, doc: &mut Doc, version: usize) -> Outcome<()> {
        conform_stored(doc, &self.kind(version)?.schema).map_err(Status::internal)?;
        Ok(())
    }

    fn version_of(&self, api_version: &str, direction: &str) -> Outcome<usize> {
        self.position(api_version).ok_or_else(|| {
            let why = "an invalid group/version";
            Status::internal(format!(
                "request to convert CR {direction} {why}: {api_version}"
            ))
            .into()
        })
    }

    async fn converted(&self, call: &Call<'_>, mut doc: Doc, to: usize) -> Outcome<Doc> {
        self.convert(call.context, slice::from_mut(&mut doc), to, call.deadline)
            .await?;
        Ok(doc)
    }
}

impl Converter for Custom {
    fn read<'a>(&'a self, call: &'a Call<'_>, mut stored: Doc) -> BoxFuture<'a, Outcome<Doc>> {
        Box::pin(async move {
            self.load(call.context, slice::from_mut(&mut stored), call.deadline)
                .await?;
            Ok(stored)
        })
    }

    fn write<'a>(&'a self, call: &'a Call<'_>, doc: Doc) -> BoxFuture<'a, Outcome<Doc>> {
        Box::pin(async move {
            self.definition
                .converted(call, doc, self.definition.storage)
                .await
        })
    }

    fn convert<'a>(
        &'a self,
        call: &'a Call<'_>,
        doc: Doc,
        api_version: &'a str,
    ) -> BoxFuture<'a, Outcome<Doc>> {
        Box::pin(async move {
            let to = self.definition.version_of(api_version, "to")?;
            self.definition.converted(call, doc, to).await
        })
    }
}
