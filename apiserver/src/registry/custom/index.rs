//! The definitions and rows of the CRDs in the watch cache, memoised by revision.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use api::schema::{Link, Type};
use api::status::Status;
use apiserver_protocol::error::Outcome;
use apiserver_storage::{Cache, Collection, Object, keys};
use apiserver_strategies::kinds::{CustomKind, Facts};

use super::{Custom, Definition};
use crate::registry::Row;
use crate::registry::row::{Origin, Stored};

/// Finds custom resources. Every lookup starts at the cache, so none is older than the cache.
pub struct Definitions {
    cache: Arc<Cache>,
    crds: Arc<Collection>,
    /// By the CRD's name.
    entries: RwLock<HashMap<String, Arc<Entry>>>,
}

struct Entry {
    definition: Arc<Definition>,
    /// By version.
    rows: Vec<Rows>,
}

#[derive(Default)]
struct Rows {
    schemaless: OnceLock<Arc<Row>>,
    compiled: OnceLock<Arc<Row>>,
}

impl Definitions {
    /// The definitions in `crds`, a collection of `cache`.
    pub fn new(cache: Arc<Cache>, crds: Arc<Collection>) -> Self {
        Self {
            cache,
            crds,
            entries: RwLock::default(),
        }
    }

    /// The cached CRDs.
    pub fn collection(&self) -> &Arc<Collection> {
        &self.crds
    }

    /// The definition of a name.
    ///
    /// # Errors
    ///
    /// If its stored object is unreadable.
    pub fn get(&self, name: &str) -> Outcome<Option<Arc<Definition>>> {
        Ok(self.find(name)?.map(|entry| entry.definition.clone()))
    }

    /// All readable definitions, sorted by name. Forgets those that were deleted.
    pub fn all(&self) -> Vec<Arc<Definition>> {
        let tree = self.crds.tree();
        let mut entries = self.entries.write().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|name, _| tree.contains_key(&**name));
        drop(entries);
        let readable = tree.iter().filter(|(_, object)| object.is_readable());
        let entries = readable.map(|(name, object)| self.entry(name, object));
        entries.map(|entry| entry.definition.clone()).collect()
    }

    /// The row of a served version, without its schema.
    pub(in crate::registry) fn row(
        &self,
        group: &str,
        version: &str,
        plural: &str,
    ) -> Outcome<Option<Arc<Row>>> {
        if !group.contains('.') || plural.contains('.') {
            return Ok(None);
        }
        let Some(entry) = self.find(&format!("{plural}.{group}"))? else {
            return Ok(None);
        };
        let definition = &entry.definition;
        let found = definition.served().find(|(_, one)| one.name == version);
        Ok(found.map(|(version, _)| {
            let custom = Custom::new(definition.clone(), version);
            let row = &entry.rows[version].schemaless;
            row.get_or_init(|| Arc::new(self.build(custom, None)))
                .clone()
        }))
    }

    /// The row with schema and strategy, once its definition is compiled.
    pub(super) fn compiled_row(&self, custom: &Custom) -> Outcome<Arc<Row>> {
        let kind = custom.definition.kind(custom.version)?;
        let build = || Arc::new(self.build(custom.clone(), Some(kind)));
        let entry = self.find(custom.definition.name())?;
        Ok(match entry {
            Some(entry) if Arc::ptr_eq(&entry.definition, &custom.definition) => {
                let row = &entry.rows[custom.version].compiled;
                row.get_or_init(build).clone()
            }
            _ => build(),
        })
    }

    /// A row that takes objects as they are stored, so that deleting them needs neither schema nor webhook.
    ///
    /// # Errors
    ///
    /// If the definition has no version.
    pub fn row_for_cleanup(&self, definition: &Arc<Definition>) -> Outcome<Arc<Row>> {
        if definition.versions.is_empty() {
            return Err(Status::internal(format!("{} has no version", definition.name())).into());
        }
        let custom = Custom::new(definition.clone(), definition.storage);
        Ok(Arc::new(Row {
            converter: None,
            ..self.build(custom, None)
        }))
    }

    /// Whether the cache has a CRD by which requests are treated differently, or none at all.
    pub fn is_outdated(&self, definition: &Definition) -> bool {
        let current = self.get(definition.name()).ok().flatten();
        !current.is_some_and(|current| current.is_equivalent(definition))
    }

    /// Whether objects read at an earlier revision as they do under this definition. False if that is not known.
    pub fn reads_alike_at(&self, definition: &Definition, revision: u64) -> bool {
        if definition.object.revision <= revision {
            return true;
        }
        let past = self.cache.past(&definition.key, revision);
        let first = past.as_ref().and_then(|past| past.first());
        first.is_some_and(|change| reads_alike(definition, change.before.as_ref()))
    }

    /// The first revision at which objects no longer read as under this definition; 0 if that is not known.
    pub fn end_of_reading(&self, definition: &Definition) -> u64 {
        let past = self.cache.past(&definition.key, definition.object.revision);
        let mut past = past.into_iter().flatten();
        let end = past.find(|change| !reads_alike(definition, change.now.as_ref()));
        end.map_or(0, |change| change.revision)
    }

    fn find(&self, name: &str) -> Outcome<Option<Arc<Entry>>> {
        let object = self.crds.try_get(name)?;
        Ok(object.map(|object| self.entry(name, &object)))
    }

    fn entry(&self, name: &str, object: &Arc<Object>) -> Arc<Entry> {
        let entries = self.entries.read().unwrap_or_else(PoisonError::into_inner);
        let known = entries.get(name).cloned();
        drop(entries);
        let is_current = |entry: &&Arc<Entry>| Arc::ptr_eq(&entry.definition.object, object);
        if let Some(known) = known.as_ref().filter(is_current) {
            return known.clone();
        }
        let earlier = known.as_ref().map(|known| &*known.definition);
        let definition = Arc::new(Definition::read(object.clone(), earlier));
        let rows = definition
            .versions
            .iter()
            .map(|_| Rows::default())
            .collect();
        let entry = Arc::new(Entry { definition, rows });
        let mut entries = self.entries.write().unwrap_or_else(PoisonError::into_inner);
        // Concurrent requests must agree on one entry, or each would compile it.
        if let Some(known) = entries.get(name).filter(is_current) {
            return known.clone();
        }
        if self
            .crds
            .get(name)
            .is_some_and(|now| Arc::ptr_eq(&now, object))
        {
            entries.insert(name.to_string(), entry.clone());
        }
        entry
    }

    fn build(&self, custom: Custom, kind: Option<&Arc<CustomKind>>) -> Row {
        let definition = &custom.definition;
        let schema = Link::Shared(match kind {
            Some(kind) => kind.schema.clone(),
            None => Arc::new(Type::schemaless(&definition.names.kind)),
        });
        let list = Type::list(&definition.names.list_kind, schema.clone());
        let api_version = custom.version().api_version.clone();
        let prefix = keys::prefix(&definition.group, &definition.plural, true);
        let shared = Arc::new(custom.clone());
        Row {
            list: list.map(Arc::new).map(Link::Shared),
            // The converter hides the storage version from the generic path.
            stored: Some(Stored {
                api_version: api_version.clone(),
                schema: schema.clone(),
                labels: &[],
                collection: self.cache.custom_collection(&prefix),
                prefix,
            }),
            strategy: match kind {
                Some(kind) => Link::Shared(kind.clone() as _),
                None => Link::Static(&Facts::PLAIN),
            },
            hooks: vec![shared.clone()],
            converter: Some(shared),
            origin: Origin::Custom(custom),
            api_version,
            schema,
        }
    }
}

fn reads_alike(definition: &Definition, crd: Option<&Arc<Object>>) -> bool {
    crd.is_some_and(|crd| {
        let other = Definition::read(crd.clone(), Some(definition));
        other.is_served && other.reading == definition.reading
    })
}
