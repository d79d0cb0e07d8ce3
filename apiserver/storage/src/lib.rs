//! Objects at rest: between the registry and the store.
//!
//! - [`keys`]: where objects stand in the store
//! - [`object`]: one stored object, as bytes that are ready to be sent; `views`: other forms of a custom one
//! - [`unreadable`]: stored values that cannot be decrypted or decoded
//! - [`collection`]: the objects of one resource in memory, now and a while ago
//! - `watcher_index`, `field_index`: its watchers by interest and its objects by node; `compression`: of its settled objects
//! - [`cache`]: the watch cache, which keeps all of them
//! - [`derived`]: indexes that follow it one change at a time
//! - [`compaction`]: how far the past reaches
//! - [`quorum`]: whether the store still commits
//! - writes: [`transact`], and [`doubt`], where their answers are lost; `verify`: checks what a request read against the store
//! - `snapshot`: reads of several prefixes at one revision; `contention`: what the writers of one key share
//! - [`lookup`]: objects that another server may have written a moment ago
//! - [`encryption`]: of what is at rest; [`failure`]: the store's errors as the API's
//! - [`Objects`]: what the server itself reads of them; `fake`: the same in memory, for tests

pub mod cache;
pub mod collection;
pub mod compaction;
mod compression;
mod contention;
pub mod derived;
mod doubt;
pub mod encryption;
pub mod failure;
#[cfg(any(test, feature = "testing"))]
pub mod fake;
mod field_index;
pub mod keys;
pub mod lookup;
pub mod object;
pub mod quorum;
mod snapshot;
pub mod transact;
pub mod unreadable;
mod verify;
mod views;
mod watcher_index;

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::minor::Minor;
use raft_store::Store;
use seams::{Seams, Tasks};

pub use cache::{AtRest, Cache, Checkpoint, CheckpointConfig, Source};
pub use collection::{Change, Collection, Cursor, Since};
pub use contention::Contended;
pub use field_index::indexed;
pub use lookup::{CatchUp, Lookup};
pub use object::{Object, References};
pub use quorum::Quorum;
pub use raft_store::store::HeadroomClaim;
pub use snapshot::{Entry, Freshness, Snapshot};
pub use transact::{Along, WriteError, Writer};
pub use unreadable::Unreadable;
pub use verify::ReadSet;
pub use views::ViewKey;
pub use watcher_index::{Interest, Subscription};

/// The objects for authorization, admission and strategies: the watch cache, as fresh as it is. Custom
/// objects are as they are stored, in any version and without newer defaults.
///
/// `get` and `list` skip unreadable objects. Use the `try_` forms unless absence is the safe answer.
pub trait Objects: Send + Sync + 'static {
    /// The Kubernetes minor that the cluster serves.
    fn minor(&self) -> Minor {
        Minor::NEWEST
    }

    /// One object; `namespace` is empty for those of the cluster.
    fn get(&self, group: &str, resource: &str, namespace: &str, name: &str) -> Option<Arc<Object>>;

    /// All objects of a resource in a namespace, or everywhere if it is empty, sorted by namespace
    /// and name.
    fn list(&self, group: &str, resource: &str, namespace: &str) -> Vec<Arc<Object>>;

    /// The pods of a namespace that are bound to a node.
    fn pods_on(&self, node: &str, namespace: &str) -> Vec<Arc<Object>> {
        let mut pods = self.list("", "pods", namespace);
        pods.retain(|pod| {
            let doc = pod.doc();
            doc.root().text(&["spec", "nodeName"]) == node
                && doc.root().text(&["metadata", "namespace"]) == namespace
        });
        pods
    }

    /// As [`Self::get`].
    ///
    /// # Errors
    ///
    /// If the object exists but cannot be read.
    fn try_get(
        &self,
        group: &str,
        resource: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Object>>, Unreadable> {
        Ok(self.get(group, resource, namespace, name))
    }

    /// As [`Self::list`].
    ///
    /// # Errors
    ///
    /// If one of the objects cannot be read.
    fn try_list(
        &self,
        group: &str,
        resource: &str,
        namespace: &str,
    ) -> Result<Vec<Arc<Object>>, Unreadable> {
        Ok(self.list(group, resource, namespace))
    }

    /// Whether [`Self::try_list`] would fail now. The cost does not depend on the number of objects.
    fn has_unreadable(&self, _group: &str, _resource: &str, _namespace: &str) -> bool {
        false
    }

    /// A number that changes whenever an object of the resource does: what was compiled from them
    /// holds as long as it stays.
    fn version(&self, group: &str, resource: &str) -> u64;

    /// What happened to objects of a resource since a place, which moves on. Without a place, or when
    /// its past is forgotten, that is all of them.
    fn since(&self, group: &str, resource: &str, _place: &mut Option<Cursor>) -> Since {
        let keyed = self.list(group, resource, "").into_iter();
        Since::All(
            keyed
                .map(|object| (keys::of(&object.doc()), object))
                .collect(),
        )
    }
}

/// Everything that is stored: read from memory, written to the store.
pub struct Storage {
    /// The watch cache.
    pub cache: Arc<Cache>,
    /// Writes.
    pub writer: Writer,
    /// Whether clients find here what they came for.
    pub quorum: Quorum,
    /// By group, then by resource.
    by_name: HashMap<String, HashMap<String, Arc<Collection>>>,
}

impl Storage {
    /// Storage of some resources, by group and name, and of an interval of their past (0: of all). It is
    /// filled as soon as the store answers, and followed as long as `tasks`; clients are sent away with `requests`.
    pub fn start(
        store: Arc<dyn Store>,
        sources: Vec<((String, String), Source)>,
        past: Duration,
        checkpoint: Option<Arc<Checkpoint>>,
        seams: &Seams,
        tasks: &Tasks,
        requests: &Tasks,
    ) -> Arc<Self> {
        let mut by_name: HashMap<String, HashMap<String, _>> = HashMap::new();
        for ((group, resource), source) in &sources {
            let group = by_name.entry(group.clone()).or_default();
            group.insert(resource.clone(), source.collection.clone());
        }
        let sources = sources.into_iter().map(|(_, source)| source).collect();
        let cache = Cache::new(store.clone(), sources, past, checkpoint);
        cache.follow(seams, tasks);
        compaction::keep(&cache, store.clone(), tasks);
        Arc::new(Self {
            quorum: Quorum::of(&cache, store.clone(), requests),
            writer: Writer {
                store,
                cache: cache.clone(),
                seams: seams.clone(),
            },
            cache,
            by_name,
        })
    }

    /// The cached objects of a resource.
    pub fn collection(&self, group: &str, resource: &str) -> Option<Cow<'_, Arc<Collection>>> {
        match self
            .by_name
            .get(group)
            .and_then(|group| group.get(resource))
        {
            Some(built_in) => Some(Cow::Borrowed(built_in)),
            None => self
                .cache
                .find(&keys::prefix(group, resource, true))
                .map(Cow::Owned),
        }
    }

    /// The [slack](api::slack) for the number of cached Nodes.
    pub fn slack(&self) -> std::time::Duration {
        let nodes = self.collection("", "nodes");
        api::slack::for_nodes(nodes.map_or(0, |nodes| nodes.tree().len()))
    }
}

impl Objects for Storage {
    fn minor(&self) -> Minor {
        self.cache.served().minor
    }

    fn get(&self, group: &str, resource: &str, namespace: &str, name: &str) -> Option<Arc<Object>> {
        self.try_get(group, resource, namespace, name).ok()?
    }

    fn list(&self, group: &str, resource: &str, namespace: &str) -> Vec<Arc<Object>> {
        let Some(collection) = self.collection(group, resource) else {
            return Vec::new();
        };
        let tree = collection.tree();
        collection::within(&tree, namespace)
            .filter(|(_, object)| object.is_readable())
            .map(|(_, object)| object.clone())
            .collect()
    }

    fn try_get(
        &self,
        group: &str,
        resource: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Object>>, Unreadable> {
        match self.collection(group, resource) {
            Some(collection) => collection.try_get(&keys::local(namespace, name)),
            None => Ok(None),
        }
    }

    fn try_list(
        &self,
        group: &str,
        resource: &str,
        namespace: &str,
    ) -> Result<Vec<Arc<Object>>, Unreadable> {
        let Some(collection) = self.collection(group, resource) else {
            return Ok(Vec::new());
        };
        let tree = collection.tree();
        collection::within(&tree, namespace)
            .map(|(_, object)| object.readable().map(|()| object.clone()))
            .collect()
    }

    fn pods_on(&self, node: &str, namespace: &str) -> Vec<Arc<Object>> {
        self.collection("", "pods")
            .map_or_else(Vec::new, |pods| pods.indexed(node, namespace))
    }

    fn has_unreadable(&self, group: &str, resource: &str, namespace: &str) -> bool {
        self.collection(group, resource)
            .is_some_and(|collection| collection.has_unreadable(namespace))
    }

    fn version(&self, group: &str, resource: &str) -> u64 {
        match self.collection(group, resource) {
            Some(Cow::Borrowed(built_in)) => built_in.version(),
            // An idle custom collection is dropped with its count, so the last revision is added.
            Some(Cow::Owned(custom)) => custom.version() + custom.state().1,
            None => 0,
        }
    }

    fn since(&self, group: &str, resource: &str, place: &mut Option<Cursor>) -> Since {
        match self.collection(group, resource) {
            Some(Cow::Borrowed(built_in)) => built_in.since(place),
            // For the same reason, a place in a custom collection means nothing later.
            Some(Cow::Owned(custom)) => Since::All(custom.tree()),
            None => Since::All(collection::Tree::new()),
        }
    }
}
