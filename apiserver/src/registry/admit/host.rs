//! The registry's services to admission: versions, types, conversion and the request's options.

use std::sync::Arc;

use api::convert::convert;
use api::doc::Doc;
use api::resources::split_group_version;
use api::schema::{self, Link, Type};
use api::status::Status;
use apiserver_access::admission::{Host, Operation, Options, ServedKind, options};
use apiserver_protocol::error::Outcome;
use apiserver_storage::Object;
use futures::future::BoxFuture;

use crate::registry::delete::DeleteOptions;
use crate::registry::{Call, Row};

/// Events are the one resource that two groups serve.
const EVENT_GROUPS: [&str; 2] = ["", "events.k8s.io"];

impl Call<'_> {
    fn served_row(&self, group: &str, version: &str, resource: &str) -> Outcome<Arc<Row>> {
        let row = self.context.registry.try_get(group, version, resource)?;
        let unserved = || Status::internal(format!("{group}/{version} does not serve {resource}"));
        Ok(row.ok_or_else(unserved)?)
    }
}

impl Host for Call<'_> {
    fn warn(&self, text: String) {
        Call::warn(self, text);
    }

    fn annotate(&self, key: String, text: String) {
        Call::annotate(self, key, text);
    }

    fn equivalents(&self) -> Vec<(String, String)> {
        let (info, catalog) = (self.info, self.context.registry.catalog());
        let groups = match info.resource == "events" && EVENT_GROUPS.contains(&&*info.group) {
            true => EVENT_GROUPS.to_vec(),
            false => vec![&*info.group],
        };
        let mut found = Vec::new();
        for group in groups.into_iter().filter_map(|name| catalog.group(name)) {
            for version in &group.versions {
                let row = self
                    .context
                    .registry
                    .get(&group.name, &version.name, &info.resource);
                let is_whole = info.subresource.is_empty();
                if row.is_some_and(|row| is_whole || row.subresource(&info.subresource).is_some()) {
                    found.push((group.name.to_string(), version.name.to_string()));
                }
            }
        }
        found
    }

    fn schema<'a>(
        &'a self,
        api_version: &'a str,
        kind: &'a str,
    ) -> BoxFuture<'a, Outcome<Link<Type>>> {
        Box::pin(async move {
            if (api_version, kind) == (&self.row.api_version, self.row.resource().kind) {
                return Ok(self.row.schema.clone());
            }
            let (group, version) = split_group_version(api_version);
            if let Some(built_in) = schema::kind(group, version, kind) {
                return Ok(Link::Static(built_in));
            }
            let row = self.served_row(group, version, &self.info.resource)?;
            Ok(self.context.compiled(row).await?.schema.clone())
        })
    }

    fn convert<'a>(&'a self, mut doc: Doc, api_version: &'a str) -> BoxFuture<'a, Outcome<Doc>> {
        Box::pin(async move {
            if let Some(converter) = &self.row.converter {
                return converter.convert(self, doc, api_version).await;
            }
            let from = doc.root().text(&["apiVersion"]).to_string();
            let converted = convert(&mut doc, self.row.resource().kind, &from, api_version);
            converted.map_err(Status::internal)?;
            Ok(doc)
        })
    }

    fn find_kind(&self, group: &str, version: &str, kind: &str) -> Option<ServedKind> {
        let catalog = self.context.registry.catalog();
        let mut resources = catalog.version(group, version)?.resources.iter();
        let found = resources.find(|one| one.kind == kind && !one.storage_version.is_empty())?;
        Some(ServedKind {
            group: group.to_string(),
            version: version.to_string(),
            resource: found.name.to_string(),
            is_namespaced: found.namespaced,
        })
    }

    fn serve<'a>(
        &'a self,
        of: &'a ServedKind,
        objects: Vec<Arc<Object>>,
    ) -> BoxFuture<'a, Outcome<Vec<Arc<Object>>>> {
        Box::pin(async move {
            let row = self.served_row(&of.group, &of.version, &of.resource)?;
            let Some(stored) = row.stored.as_ref().filter(|_| !row.is_stored_version()) else {
                return self.views(&row, objects).await;
            };
            let converted = objects.iter().map(|object| {
                let (mut doc, kind) = (object.doc(), row.resource().kind);
                let converted = convert(&mut doc, kind, &stored.api_version, &row.api_version);
                converted.map_err(Status::internal)?;
                Ok(Arc::new(Object::new(object.revision, doc.to_string())))
            });
            converted.collect()
        })
    }
}

impl Options for DeleteOptions {
    fn document(&self, _operation: Operation) -> Option<Doc> {
        let mut doc = options("DeleteOptions", self.dry_run);
        if let Some(seconds) = self.grace_seconds {
            doc.set_path(&["gracePeriodSeconds"], seconds);
        }
        if let Some(orphans) = self.orphan_dependents {
            doc.set_path(&["orphanDependents"], orphans);
        }
        for (path, value) in [
            (&["propagationPolicy"][..], &self.propagation),
            (&["preconditions", "uid"], &self.uid),
            (
                &["preconditions", "resourceVersion"],
                &self.resource_version,
            ),
        ] {
            if let Some(value) = value {
                doc.set_path(path, value);
            }
        }
        Some(doc)
    }
}
