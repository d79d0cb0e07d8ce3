//! Informers: objects of one kind in memory, kept as the API server has them by one shared watch, and
//! those who want to know of changes.
//!
//! What an informer promises: changes come one after another, in the order in which the server made
//! them; between two of them an object may have changed more than once. An object that was deleted and
//! made anew is told as a deletion and a creation. A deletion tells how the object was last. After a
//! time without the server, what is told is the difference. It lacks objects that were created and deleted
//! meanwhile, so code that waits for the event of its own write also awaits [`Informers::relisted`].
//! Objects come without `managedFields`.
//!
//! An object that the view cannot read is never reported as deleted: it stays as it was last read. If it
//! never was, it is missing, so code that acts on absence checks [`Informer::unreadable`] first.
//!
//! An informer of a type that the cluster's minor lacks is synced and empty until the cluster serves it.

use std::any::{TypeId, type_name};
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, RwLockReadGuard, Weak};
use std::time::Duration;

use api::minor::Minor;
use compact_watch::Projection;
use futures::future::join_all;
use seams::{Duty, Seams, Tasks, lock};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::key::{Key, View};
use crate::minor::ServedMinor;
use crate::object::{self, Decode, Object, downcast, downcast_all};
use crate::queue::Queue;
use crate::store::{Index, IndexBy, Store};

mod apply;
mod borrowed;
mod causes;
mod decode;
mod follow;
mod journal;
mod lines;
mod replay;

pub use borrowed::Borrowed;
use causes::Causes;
pub use decode::Unreadable;
use journal::Journal;
pub(crate) use replay::Replay;

/// An informer that is behind asks again after this.
const CATCH_UP_RETRY: Duration = Duration::from_millis(100);
/// So long a new leader waits for what happened before its term: servers of other makers may say
/// nothing of how far a watch has come.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);

/// Which objects of a kind an informer holds; all by default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Selection {
    /// Those of one namespace.
    pub namespace: Option<String>,
    /// Those that a label selector picks.
    pub labels: Option<String>,
    /// Those that a field selector picks.
    pub fields: Option<String>,
}

/// Where the objects of an informer are.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Source {
    group: String,
    version: String,
    resource: String,
    selection: Selection,
    is_metadata_only: bool,
    /// The resource is known to exist, whatever `/version` says.
    is_served: bool,
    projection: Option<&'static Projection>,
}

impl Source {
    fn typed<V: k8s_openapi::Resource>(selection: Selection) -> Self {
        Self {
            group: V::GROUP.to_string(),
            version: V::VERSION.to_string(),
            resource: V::URL_PATH_SEGMENT.to_string(),
            selection,
            is_metadata_only: false,
            is_served: false,
            projection: None,
        }
    }

    /// The metadata of all objects of a resource.
    fn metadata(group: &str, version: &str, resource: &str) -> Self {
        Self {
            group: group.to_string(),
            version: version.to_string(),
            resource: resource.to_string(),
            selection: Selection::default(),
            is_metadata_only: true,
            is_served: true,
            projection: None,
        }
    }
}

/// Makes informers, one for each type and selection; who asks for the same gets the same.
///
/// Informers live as long as the tasks that they were made with, whoever leads and whoever uses them: who
/// comes to lead later starts from what is there. A [`Borrowed`] one ends with its last user.
#[derive(Clone)]
pub struct Informers {
    inner: Arc<Inner>,
    /// What was asked for through this handle.
    used: Arc<Mutex<Vec<Arc<Progress>>>>,
    /// Notified when one of them has relisted.
    relisted: Arc<Notify>,
}

/// How far an informer has come.
struct Progress {
    /// It has had all objects at least once.
    is_synced: watch::Sender<bool>,
    /// The resourceVersion up to which it knows everything.
    version: watch::Sender<i64>,
    /// Makes it ask again from there: the answer begins with what it does not know, and with how far
    /// the server is.
    ask_again: Notify,
    /// The server answered its last request with an internal error, as for a stored object that it
    /// cannot decrypt.
    has_server_error: AtomicBool,
    /// The objects whose current version the view cannot read.
    unreadable: Mutex<BTreeMap<Key, Arc<Unreadable>>>,
    /// The `relisted` of each handle that uses it.
    handles: Mutex<Vec<Weak<Notify>>>,
}

impl Progress {
    /// The store has all objects of a list, and the handlers have run.
    fn listed(&self) {
        let was_synced = self.is_synced.send_replace(true);
        if was_synced {
            for handle in lock(&self.handles).iter().filter_map(Weak::upgrade) {
                handle.notify_one();
            }
        }
    }

    fn unreadable(&self) -> Vec<Arc<Unreadable>> {
        lock(&self.unreadable).values().cloned().collect()
    }

    async fn synced(&self) {
        // The sender lives as long as this does.
        let _ = self.is_synced.subscribe().wait_for(|is| *is).await;
    }

    async fn caught_up(&self, revision: i64) {
        self.synced().await;
        let mut version = self.version.subscribe();
        while *version.borrow() < revision {
            self.ask_again.notify_one();
            let known = version.wait_for(|version| *version >= revision);
            let _ = timeout(CATCH_UP_RETRY, known).await;
        }
    }
}

struct Inner {
    client: kube::Client,
    seams: Seams,
    tasks: Tasks,
    known: Mutex<HashMap<(TypeId, Source), Known>>,
    minor: OnceLock<ServedMinor>,
}

/// All that the shared code of informers needs of a [`View`].
#[derive(Clone, Copy)]
struct ViewType {
    id: TypeId,
    name: &'static str,
    decode: Decode,
}

/// An [`Informer`] of any view.
struct Known {
    shared: Arc<Shared>,
    /// Somebody asked for it who keeps it until [`Informers::stop`].
    is_kept: bool,
    /// How many [`Borrowed`] there are of it.
    borrowers: usize,
}

impl Informers {
    /// Informers that ask by a client and end with tasks.
    pub fn new(client: kube::Client, seams: &Seams, tasks: &Tasks) -> Self {
        let inner = Inner {
            client,
            seams: seams.clone(),
            tasks: tasks.clone(),
            known: Mutex::default(),
            minor: OnceLock::new(),
        };
        Self {
            inner: Arc::new(inner),
            used: Arc::default(),
            relisted: Arc::default(),
        }
    }

    /// A handle that remembers by itself what is asked for through it; see [`Self::synced`].
    pub fn handle(&self) -> Self {
        Self {
            inner: self.inner.clone(),
            used: Arc::default(),
            relisted: Arc::default(),
        }
    }

    /// The minor that the cluster serves. From now on, [`Self::synced`] also waits for it.
    pub fn minor(&self) -> ServedMinor {
        let inner = &*self.inner;
        let start = || ServedMinor::start(inner.client.clone(), &inner.seams, &inner.tasks);
        inner.minor.get_or_init(start).clone()
    }

    /// All objects of a type.
    pub fn of<V: View + k8s_openapi::Resource>(&self) -> Informer<V> {
        self.selected(Selection::default())
    }

    /// Some objects of a type.
    pub fn selected<V: View + k8s_openapi::Resource>(&self, selection: Selection) -> Informer<V> {
        self.informer(Source::typed::<V>(selection))
    }

    /// The same for a type that the cluster is known to serve. It is never synced without a list.
    pub fn served<V: View + k8s_openapi::Resource>(&self, selection: Selection) -> Informer<V> {
        self.informer(Source {
            is_served: true,
            ..Source::typed::<V>(selection)
        })
    }

    /// All objects of a type, by a compact watch where the server offers it. The view must read only fields of the
    /// projection. Changes of other fields are not reported, so an object's resourceVersion may be outdated.
    pub fn projected<V: View + k8s_openapi::Resource>(
        &self,
        projection: &'static Projection,
    ) -> Informer<V> {
        self.informer(Source {
            projection: Some(projection),
            ..Source::typed::<V>(Selection::default())
        })
    }

    /// The metadata of all objects of a resource, whose name need not be known before; see [`crate::Partial`].
    pub fn of_resource<V: View>(&self, group: &str, version: &str, resource: &str) -> Informer<V> {
        self.informer(Source::metadata(group, version, resource))
    }

    fn informer<V: View>(&self, source: Source) -> Informer<V> {
        let informer = self.find_or_start::<V>(source, |known| known.is_kept = true);
        self.include(&informer);
        informer
    }

    /// Makes [`Self::synced`] and [`Self::caught_up`] also wait for an informer, such as a [`Borrowed`] one.
    /// The caller must keep it running while anyone waits.
    pub fn include<V: View>(&self, informer: &Informer<V>) {
        let progress = &informer.shared.progress;
        lock(&self.used).push(progress.clone());
        let own = Arc::downgrade(&self.relisted);
        let mut handles = lock(&progress.handles);
        handles.retain(|handle| handle.strong_count() > 0 && !handle.ptr_eq(&own));
        handles.push(own);
    }

    fn find_or_start<V: View>(&self, source: Source, claim: fn(&mut Known)) -> Informer<V> {
        let view = ViewType {
            id: TypeId::of::<V>(),
            name: type_name::<V>(),
            decode: object::decode::<V>,
        };
        Informer {
            shared: self.claim(view, source, claim),
            view: PhantomData,
        }
    }

    fn claim(&self, view: ViewType, source: Source, claim: fn(&mut Known)) -> Arc<Shared> {
        let mut all = lock(&self.inner.known);
        let entry = all.entry((view.id, source.clone()));
        let known = entry.or_insert_with(|| Known {
            shared: self.start(view, source),
            is_kept: false,
            borrowers: 0,
        });
        claim(known);
        known.shared.clone()
    }

    fn start(&self, view: ViewType, source: Source) -> Arc<Shared> {
        let tasks = self.inner.tasks.child();
        let informer = Arc::new(Shared::new(view, tasks.clone()));
        let (client, seams) = (self.inner.client.clone(), self.inner.seams.clone());
        let shared = informer.clone();
        let duty = Duty::new("informer", "keep an informer up to date")
            .quiet()
            .remedy("check that resource: its aggregated API or conversion webhook may be down");
        tasks.keep(duty.of(source.path()), move |_, evidence| {
            follow::follow(
                source.clone(),
                client.clone(),
                shared.clone(),
                seams.clone(),
                evidence,
            )
        });
        informer
    }

    /// Ends an informer that nobody needs any more, such as that of a resource which is no longer served.
    /// One that is [`Borrowed`] ends when it is returned.
    pub fn stop<V: View>(&self, informer: &Informer<V>) {
        self.release(&informer.shared, |known| known.is_kept = false);
        // Whoever waits for all does not wait for this one.
        lock(&self.used).retain(|used| !Arc::ptr_eq(used, &informer.shared.progress));
    }

    /// Gives up a claim on an informer, and ends it if that was the last.
    fn release(&self, shared: &Shared, give_up: fn(&mut Known)) {
        lock(&self.inner.known).retain(|_, known| {
            if !Arc::ptr_eq(&known.shared.progress, &shared.progress) {
                return true;
            }
            give_up(known);
            let is_needed = known.is_kept || known.borrowers > 0;
            if !is_needed {
                shared.tasks.cancel();
            }
            is_needed
        });
    }

    /// A resource that the server fails to list or watch with an internal error, if there is one. Its
    /// informer may lack objects.
    pub fn failing_resource(&self) -> Option<String> {
        let known = lock(&self.inner.known);
        let mut failing = known.iter().filter(|(_, known)| {
            known
                .shared
                .progress
                .has_server_error
                .load(Ordering::Acquire)
        });
        failing
            .next()
            .map(|((_, source), _)| source.resource.clone())
    }

    /// The objects that any informer cannot read, whichever handle asked for it.
    pub fn unreadable(&self) -> Vec<Arc<Unreadable>> {
        let known = lock(&self.inner.known);
        let all = known
            .values()
            .map(|known| known.shared.progress.unreadable());
        all.flatten().collect()
    }

    /// Waits until all informers that were asked for through this handle have their objects.
    pub async fn synced(&self) {
        let used = lock(&self.used).clone();
        for progress in used {
            progress.synced().await;
        }
        if let Some(minor) = self.inner.minor.get() {
            minor.wait_for(Minor::OLDEST).await;
        }
    }

    /// The same, and until they know all that had happened at a revision: a new leader must not act on
    /// what was before the last writes of the one before.
    pub async fn caught_up(&self, revision: i64) {
        self.synced().await;
        let used = lock(&self.used).clone();
        let all = used.iter().map(|progress| progress.caught_up(revision));
        if timeout(CATCH_UP_MAX, join_all(all)).await.is_err() {
            tracing::warn!(
                revision,
                "cannot confirm that the informer caches have reached the revision"
            );
        }
    }

    /// Waits until an informer of this handle that was synced has listed, and so may have skipped objects: its
    /// watch had expired, or the cluster began to serve its type. A relist since the last call counts, and only one
    /// task may wait.
    pub async fn relisted(&self) {
        self.relisted.notified().await;
    }
}

type Handler = dyn Fn(Option<&Arc<dyn Object>>, Option<&Arc<dyn Object>>) + Send + Sync;

fn erased<V: View>(
    handler: impl Fn(Option<&Arc<V>>, Option<&Arc<V>>) + Send + Sync + 'static,
) -> Arc<Handler> {
    Arc::new(move |old, new| {
        let old = old.cloned().map(downcast);
        let new = new.cloned().map(downcast);
        handler(old.as_ref(), new.as_ref());
    })
}

/// Whether a handler gets the objects that exist when it subscribes, and those of the initial list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Existing {
    Deliver,
    Skip,
}

struct Shared {
    view: ViewType,
    store: Arc<RwLock<Store>>,
    /// Locked while changes are made and told, so that all are told in order.
    subscribers: Mutex<Vec<(Weak<Handler>, Existing)>>,
    /// Kept once a subscriber has deferred its replay.
    journal: Mutex<Option<Journal>>,
    causes: Causes,
    progress: Arc<Progress>,
    tasks: Tasks,
}

impl Shared {
    fn new(view: ViewType, tasks: Tasks) -> Self {
        Self {
            view,
            store: Arc::default(),
            subscribers: Mutex::default(),
            journal: Mutex::default(),
            causes: Causes::new(),
            progress: Arc::new(Progress {
                is_synced: watch::Sender::new(false),
                version: watch::Sender::new(0),
                ask_again: Notify::new(),
                has_server_error: AtomicBool::new(false),
                unreadable: Mutex::default(),
                handles: Mutex::default(),
            }),
            tasks,
        }
    }

    fn store(&self) -> RwLockReadGuard<'_, Store> {
        let store = self.store.read();
        store.unwrap_or_else(PoisonError::into_inner)
    }

    fn subscribe(&self, handler: Arc<Handler>, existing: Existing) -> Subscription {
        let mut subscribers = lock(&self.subscribers);
        if existing == Existing::Deliver {
            let objects = self.store().list();
            for object in objects {
                self.notify(&*handler, None, Some(&object));
            }
        }
        subscribers.retain(|(handler, _)| handler.strong_count() > 0);
        subscribers.push((Arc::downgrade(&handler), existing));
        Subscription {
            _handler: handler,
            _replay_handler: None,
        }
    }
}

/// All objects of a kind, or some, as the API server has them.
pub struct Informer<V> {
    shared: Arc<Shared>,
    view: PhantomData<V>,
}

impl<V> Clone for Informer<V> {
    fn clone(&self) -> Self {
        Self {
            shared: self.shared.clone(),
            view: PhantomData,
        }
    }
}

impl<V: View> Informer<V> {
    /// One object. Objects of the cluster are in the namespace "".
    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<V>> {
        self.shared.store().get(namespace, name).map(downcast)
    }

    /// The span of the object's last change, if that is recent and sampled. A handler has it as [`spans::current`].
    pub fn cause(&self, object: &V) -> Option<spans::Context> {
        spans::is_enabled().then(|| self.shared.causes.get(&Key::of(object)))?
    }

    /// All objects, by namespace and name.
    pub fn list(&self) -> Vec<Arc<V>> {
        let objects = self.shared.store().list();
        downcast_all(objects)
    }

    /// The objects of a namespace, by name.
    pub fn in_namespace(&self, namespace: &str) -> Vec<Arc<V>> {
        let objects = self.shared.store().in_namespace(namespace);
        downcast_all(objects)
    }

    /// Whether a namespace has any objects.
    pub fn has_any_in(&self, namespace: &str) -> bool {
        self.shared.store().has_any_in(namespace)
    }

    /// The objects that exist, but whose current version the view cannot read.
    pub fn unreadable(&self) -> Vec<Arc<Unreadable>> {
        self.shared.progress.unreadable()
    }

    /// Whether an object is among the [unreadable](Self::unreadable) ones.
    pub fn is_unreadable(&self, namespace: &str, name: &str) -> bool {
        let unreadable = lock(&self.shared.progress.unreadable);
        !unreadable.is_empty() && unreadable.contains_key(&Key::new(namespace, name))
    }

    /// How many objects there are.
    pub fn len(&self) -> usize {
        self.shared.store().len()
    }

    /// There are no objects.
    pub fn is_empty(&self) -> bool {
        self.shared.store().is_empty()
    }

    /// An index; who asks for one of the same name gets the same.
    pub fn index(&self, name: &'static str, by: IndexBy<V>) -> Index<V> {
        Index::new(&self.shared.store, name, by, &self.shared.tasks)
    }

    /// Tells changes: what there was and what there is now. What is there already is told first, as
    /// new. The handler must be quick, and must not subscribe to the same informer.
    pub fn on_change(
        &self,
        handler: impl Fn(Option<&Arc<V>>, Option<&Arc<V>>) + Send + Sync + 'static,
    ) -> Subscription {
        self.shared.subscribe(erased(handler), Existing::Deliver)
    }

    /// Like [`Self::on_change`], without the existing objects and the initial list.
    pub fn on_later_change(
        &self,
        handler: impl Fn(Option<&Arc<V>>, Option<&Arc<V>>) + Send + Sync + 'static,
    ) -> Subscription {
        self.shared.subscribe(erased(handler), Existing::Skip)
    }

    /// Ends a subscription to this informer and, unlike dropping it, waits for a running call. No handler may call this.
    pub fn unsubscribe(&self, subscription: Subscription) {
        drop(subscription);
        lock(&self.shared.subscribers).retain(|(handler, _)| handler.strong_count() > 0);
    }

    /// Like [`Self::on_change`], for a handler that adds keys to the queue that it is passed.
    ///
    /// If the queue [defers replays](Queue::with_deferred_replay), the handler must be idempotent: it gets an existing
    /// object as new at any later time, perhaps repeatedly, and also recent deletions from before it subscribed.
    pub fn enqueue<K: Clone + Ord + Send + Sync + 'static>(
        &self,
        queue: &Queue<K>,
        handler: impl Fn(&Queue<K>, Option<&Arc<V>>, Option<&Arc<V>>) + Send + Sync + 'static,
    ) -> Subscription {
        let handler = Arc::new(handler);
        let adding_to = |queue: Queue<K>| {
            let handler = handler.clone();
            erased::<V>(move |old, new| handler(&queue, old, new))
        };
        let replay_handler = adding_to(queue.sweep_lane());
        let existing = match queue.defer(|| Replay::new(&self.shared, &replay_handler)) {
            true => Existing::Skip,
            false => Existing::Deliver,
        };
        Subscription {
            _replay_handler: Some(replay_handler),
            ..self.shared.subscribe(adding_to(queue.clone()), existing)
        }
    }

    /// Adds to a queue the keys of what a change concerns; like [`Self::enqueue`].
    pub fn wake<K, I>(
        &self,
        queue: &Queue<K>,
        keys: impl Fn(Option<&Arc<V>>, Option<&Arc<V>>) -> I + Send + Sync + 'static,
    ) -> Subscription
    where
        K: Clone + Ord + Send + Sync + 'static,
        I: IntoIterator<Item = K>,
    {
        self.enqueue(queue, move |queue, old, new| {
            for key in keys(old, new) {
                queue.add(key);
            }
        })
    }

    /// The resourceVersion up to which it has all changes, or 0. It advances only after the handlers have run.
    pub fn revision(&self) -> u64 {
        u64::try_from(*self.shared.progress.version.borrow()).unwrap_or_default()
    }

    /// It has had all objects at least once.
    pub fn is_synced(&self) -> bool {
        *self.shared.progress.is_synced.borrow()
    }

    /// Waits until it has had all objects.
    pub async fn synced(&self) {
        self.shared.progress.synced().await;
    }
}

/// As long as it lives, changes are told. It owns the handler, and so everything that the handler captures.
#[must_use = "changes are told as long as the subscription lives"]
pub struct Subscription {
    _handler: Arc<Handler>,
    _replay_handler: Option<Arc<Handler>>,
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
