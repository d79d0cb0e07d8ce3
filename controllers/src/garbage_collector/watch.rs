//! What fills the graph: an informer of every resource, as far as metadata goes.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use client::discovery::Resource;
use client::{Borrowed, Informer, Informers, MetaFields, Packed, Queue, Subscription, View};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Endpoints, Namespace, Service, ServiceAccount};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use seams::lock;
use tokio::time::sleep;

use super::Task;
use super::definitions::Definitions;
use super::graph::{Graph, Seen, Wake};
use super::identity::{Identity, Kind, Owner, Uid};
use super::plan::{FOREGROUND, ORPHAN};
use crate::apps::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use crate::history::Revision;
use crate::job::Job;
use crate::metadata::Meta;
use crate::node::Node;
use crate::pod::Pod;
use crate::volumes::{Claim, Volume};

/// Events own nothing, nobody deletes them with their owners, and there are many.
const IGNORED: [(&str, &str); 2] = [("", "events"), ("events.k8s.io", "events")];
/// About a millisecond of work.
const RESUME_STEP: usize = 1024;
/// Not a share of the sweeps' budget, which is too small: all garbage collection waits for the last step.
const RESUME_PAUSE: Duration = Duration::from_millis(4);

/// The graph, and who is woken by its changes.
#[derive(Clone, Default)]
pub(super) struct Shared {
    graph: Arc<Mutex<Graph>>,
    /// None on a standby, and until the graph is complete.
    queue: Arc<Mutex<Option<Queue<Task>>>>,
    definitions: Arc<Mutex<Definitions>>,
}

impl Shared {
    /// Queues the work of all later changes.
    pub(super) fn attach(&self, queue: &Queue<Task>) {
        *lock(&self.queue) = Some(queue.clone());
    }

    /// Queues the work that the graph shows. It takes short steps, since the graph's lock stalls every informer.
    pub(super) async fn resume(&self) {
        let uids = self.graph().begin_term();
        for step in uids.chunks(RESUME_STEP) {
            let wakes = self.graph().resume(step);
            self.wake(wakes);
            if step.len() == RESUME_STEP {
                sleep(RESUME_PAUSE).await;
            }
        }
    }

    pub(super) fn graph(&self) -> MutexGuard<'_, Graph> {
        lock(&self.graph)
    }

    pub(super) fn definitions(&self) -> MutexGuard<'_, Definitions> {
        lock(&self.definitions)
    }

    /// A task on an object, with the object's namespace.
    pub(super) fn task(&self, task: fn(Uid, Arc<str>) -> Task, uid: Uid) -> Task {
        let namespace = self.graph().namespace_of(&uid);
        task(uid, namespace)
    }

    /// Wakes whom a change concerns.
    pub(super) fn wake(&self, wakes: Vec<Wake>) {
        let Some(queue) = lock(&self.queue).clone() else {
            return;
        };
        for wake in wakes {
            match wake {
                Wake::Delete(uid) => queue.add(self.task(Task::Delete, uid)),
                Wake::Later(uid) => {
                    let wait = super::pause(self.graph().looked(&uid));
                    queue.add_after(self.task(Task::Delete, uid), wait);
                }
                Wake::Orphan(uid) => queue.add(self.task(Task::Orphan, uid)),
                Wake::Report { dependent, owner } => {
                    queue.add(Task::Report(Box::new((dependent, owner))));
                }
            }
        }
    }

    fn definition_changed(&self, name: &str, exists: bool) {
        if exists {
            self.definitions().seen(name);
            return;
        }
        let unserved = self.definitions().deleted(name);
        if let Some(kind) = unserved {
            let wakes = self.graph().verify_virtual(&kind);
            self.wake(wakes);
        }
    }

    fn changed(
        &self,
        kind: &Arc<Kind>,
        old: Option<&dyn MetaFields>,
        new: Option<&dyn MetaFields>,
    ) {
        if kind.group_kind() == ("apiextensions.k8s.io", "CustomResourceDefinition")
            && let Some(name) = new.or(old).and_then(|meta| meta.name())
        {
            self.definition_changed(name, new.is_some());
        }
        let wakes = match (old, new) {
            (Some(old), Some(new)) if is_same(old, new) => return,
            (_, Some(new)) => {
                let mut graph = self.graph();
                let seen = seen(&mut graph, kind, new);
                graph.see(seen)
            }
            (Some(old), None) => {
                let mut graph = self.graph();
                let identity = identity(&mut graph, kind, old);
                graph.gone(&identity)
            }
            (None, None) => return,
        };
        self.wake(wakes);
    }
}

/// Whether nothing has changed that the graph knows.
fn is_same(old: &dyn MetaFields, new: &dyn MetaFields) -> bool {
    old.uid() == new.uid()
        && old.owner_references() == new.owner_references()
        && old.finalizers() == new.finalizers()
        && old.deletion_timestamp().is_some() == new.deletion_timestamp().is_some()
}

pub(super) fn identity(graph: &mut Graph, kind: &Arc<Kind>, meta: &dyn MetaFields) -> Identity {
    Identity {
        kind: kind.clone(),
        namespace: graph.namespace(meta.namespace().unwrap_or_default()),
        name: meta.name().unwrap_or_default().into(),
        uid: Uid::new(meta.uid().unwrap_or_default()),
    }
}

fn seen(graph: &mut Graph, kind: &Arc<Kind>, meta: &dyn MetaFields) -> Seen {
    let references = meta.owner_references().iter();
    let owners = references.map(|owner| Owner {
        kind: graph.kind(&owner.api_version, &owner.kind),
        name: owner.name.as_str().into(),
        uid: Uid::new(&owner.uid),
        blocks: owner.block_owner_deletion == Some(true),
    });
    let owners = owners.collect();
    let has = |finalizer| meta.finalizers().iter().any(|found| found == finalizer);
    Seen {
        identity: identity(graph, kind, meta),
        owners,
        being_deleted: meta.deletion_timestamp().is_some(),
        foreground: has(FOREGROUND),
        orphan: has(ORPHAN),
    }
}

/// The informers of all resources.
pub(super) struct Watches {
    informers: Informers,
    pub(super) shared: Shared,
    by_resource: HashMap<(String, String, String), Watch>,
}

struct Watch {
    kind: Arc<Kind>,
    feed: Feed,
    source: Source,
}

impl Watch {
    /// Waits for a running handler, which could otherwise add an object whose deletion no watch will show.
    fn stop(self) -> Arc<Kind> {
        match &self.source {
            Source::Shared => {}
            Source::Exclusive(informer) => informer.unsubscribe(self.feed.subscription),
            Source::Borrowed(informer) => informer.unsubscribe(self.feed.subscription),
        }
        self.kind
    }
}

/// A subscription to an informer of any view.
struct Feed {
    subscription: Subscription,
    /// Makes a handle wait for the informer.
    include_in: Box<dyn Fn(&Informers) + Send>,
}

/// The informer of a watch.
enum Source {
    /// Other controllers use it too.
    Shared,
    /// Nobody else uses it, so it is stopped when its resource is no longer served.
    Exclusive(Informer<Meta>),
    /// That of a custom or aggregated resource ends with the term: only a leader notices its removal.
    Borrowed(Borrowed<Meta>),
}

impl Watches {
    pub(super) fn new(informers: Informers) -> Self {
        Self {
            informers,
            shared: Shared::default(),
            by_resource: HashMap::new(),
        }
    }

    /// Watches these resources and no others. What is no longer served is forgotten, unless its
    /// server only does not answer.
    pub(super) fn follow<'r>(
        &mut self,
        resources: impl Iterator<Item = &'r Resource>,
        is_stale: impl Fn(&str, &str) -> bool,
    ) {
        let resources = resources.filter(|found| !IGNORED.contains(&(&found.group, &found.name)));
        let mut wanted: HashMap<_, &Resource> =
            resources.map(|found| (key(found), found)).collect();
        let gone = self
            .by_resource
            .keys()
            .filter(|key| !wanted.contains_key(key) && !is_stale(&key.0, &key.1));
        for key in gone.cloned().collect::<Vec<_>>() {
            self.forget(&key);
        }
        wanted.retain(|key, _| !self.by_resource.contains_key(key));
        for (key, resource) in wanted {
            self.shared
                .definitions()
                .set_unserved(&definition_name(&key), None);
            let watch = self.watch(resource);
            self.by_resource.insert(key, watch);
        }
    }

    /// Ends a term: stops the borrowed informers, and makes the others new for the next term, which must wait for them.
    pub(super) fn stand_by(&mut self) {
        *lock(&self.shared.queue) = None;
        let borrowed = self
            .by_resource
            .extract_if(|_, watch| matches!(watch.source, Source::Borrowed(_)));
        let kinds: HashSet<_> = borrowed.map(|(_, watch)| watch.stop()).collect();
        self.shared
            .graph()
            .make_virtual(|kind| kinds.contains(kind));
        self.informers = self.informers.handle();
        for watch in self.by_resource.values() {
            (watch.feed.include_in)(&self.informers);
        }
    }

    /// The informers that came since this was asked last.
    pub(super) fn new_ones(&mut self) -> Informers {
        let next = self.informers.handle();
        std::mem::replace(&mut self.informers, next)
    }

    fn watch(&self, resource: &Resource) -> Watch {
        let kind = self
            .shared
            .graph()
            .kind(&resource.api_version(), &resource.kind);
        let mut source = Source::Shared;
        // What others watch anyway is not held twice.
        let subscription = match (&*resource.group, &*resource.version, &*resource.name) {
            ("", "v1", "pods") => self.subscribe::<Pod>(&kind),
            ("", "v1", "nodes") => self.subscribe::<Node>(&kind),
            ("", "v1", "namespaces") => self.subscribe::<Namespace>(&kind),
            ("", "v1", "services") => self.subscribe::<Service>(&kind),
            ("", "v1", "endpoints") => self.subscribe::<Packed<Endpoints>>(&kind),
            ("", "v1", "serviceaccounts") => self.subscribe::<ServiceAccount>(&kind),
            ("", "v1", "persistentvolumes") => self.subscribe::<Volume>(&kind),
            ("", "v1", "persistentvolumeclaims") => self.subscribe::<Claim>(&kind),
            ("apps", "v1", "replicasets") => self.subscribe::<ReplicaSet>(&kind),
            ("apps", "v1", "deployments") => self.subscribe::<Deployment>(&kind),
            ("apps", "v1", "statefulsets") => self.subscribe::<StatefulSet>(&kind),
            ("apps", "v1", "daemonsets") => self.subscribe::<DaemonSet>(&kind),
            ("apps", "v1", "controllerrevisions") => self.subscribe::<Revision>(&kind),
            ("batch", "v1", "jobs") => self.subscribe::<Job>(&kind),
            ("coordination.k8s.io", "v1", "leases") => self.subscribe::<Lease>(&kind),
            ("discovery.k8s.io", "v1", "endpointslices") => {
                self.subscribe::<Packed<EndpointSlice>>(&kind)
            }
            (group, version, name) if api::resources::resource(group, version, name).is_none() => {
                let informer = self.informers.borrow_resource(group, version, name);
                self.informers.include(&informer);
                let subscription = self.subscribe_to(&informer, &kind);
                source = Source::Borrowed(informer);
                subscription
            }
            (group, version, name) => {
                let informer = self.informers.of_resource::<Meta>(group, version, name);
                let subscription = self.subscribe_to(&informer, &kind);
                source = Source::Exclusive(informer);
                subscription
            }
        };
        Watch {
            kind,
            feed: subscription,
            source,
        }
    }

    fn subscribe<V: View + k8s_openapi::Resource>(&self, kind: &Arc<Kind>) -> Feed {
        self.subscribe_to(&self.informers.of::<V>(), kind)
    }

    fn subscribe_to<V: View>(&self, informer: &Informer<V>, kind: &Arc<Kind>) -> Feed {
        let (shared, kind) = (self.shared.clone(), kind.clone());
        let subscription = informer.on_change(move |old, new| {
            shared.changed(
                &kind,
                old.map(|old| old.meta() as _),
                new.map(|new| new.meta() as _),
            );
        });
        let informer = informer.clone();
        Feed {
            subscription,
            include_in: Box::new(move |handle| handle.include(&informer)),
        }
    }

    /// Stops watching a resource. That proves nothing about its objects.
    fn forget(&mut self, key: &(String, String, String)) {
        let Some(watch) = self.by_resource.remove(key) else {
            return;
        };
        if let Source::Exclusive(informer) = &watch.source {
            self.informers.stop(informer);
        }
        let kind = watch.stop();
        self.shared
            .definitions()
            .set_unserved(&definition_name(key), Some(kind.clone()));
        let wakes = self.shared.graph().unwatch(&kind);
        self.shared.wake(wakes);
    }
}

fn definition_name((group, _, resource): &(String, String, String)) -> String {
    format!("{resource}.{group}")
}

fn key(resource: &Resource) -> (String, String, String) {
    let Resource {
        group,
        version,
        name,
        ..
    } = resource;
    (group.clone(), version.clone(), name.clone())
}
