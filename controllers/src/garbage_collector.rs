//! The garbage collector: what nobody owns any more goes, and what is deleted in the foreground or
//! lets go of its dependents gets its way.
//!
//! - [`graph`]: who depends on whom, by [`identity`]; [`watch`]: what fills it; [`definitions`]: deleted kinds
//! - [`plan`]: what to do about one object; [`remote`]: how that is done
//!
//! Between terms, the graph follows the built-in resources and wakes nobody.

mod definitions;
mod graph;
mod identity;
mod plan;
mod remote;
mod watch;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use async_trait::async_trait;
use client::discovery::Discovery;
use client::{EventType, Informers, Queue, Recorder};
use futures::StreamExt;
use futures::stream;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use seams::{Backoff, lock};
use tokio::sync::watch::Sender;
use tokio::time::timeout;

use self::graph::Item;
use self::identity::{Identity, Uid};
use self::plan::{Action, ORPHAN, OwnerState};
use self::remote::{Found, Remote};
use self::watch::{Shared, Watches};
use crate::catalog::Changes;
use crate::context::Context;
use crate::controller::{Again, Controller, Error};

/// So long a new leader waits until it knows who depends on whom: a kind that cannot be read must not
/// keep all garbage for ever.
const COMPLETE_MAX: Duration = Duration::from_secs(30);
/// The same for kinds that come later, for which only foreground and orphan deletions wait.
const NEW_KINDS_MAX: Duration = Duration::from_secs(5);
const WORKERS: usize = 20;
/// Requests at a time for the dependents of one owner.
const REQUESTS: usize = 32;
/// What can be collected has these verbs.
const VERBS: [&str; 3] = ["delete", "list", "watch"];

/// A key of the work queue. The namespace beside a uid only says whose share of the workers the task uses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Task {
    /// Perhaps an object can go.
    Delete(Uid, Arc<str>),
    /// The dependents of an object lose it as owner.
    Orphan(Uid, Arc<str>),
    /// A user is told that an object names an owner in another namespace.
    Report(Box<(Identity, Identity)>),
}

/// The watches and their graph while no collector runs.
type Standby = Mutex<Option<Watches>>;

/// Collects garbage.
pub(crate) struct GarbageCollector {
    client: kube::Client,
    recorder: Recorder,
    /// When the term began.
    since: i64,
    shared: Shared,
    watches: Mutex<Watches>,
    standby: Arc<Standby>,
    catalog: RwLock<Arc<Discovery>>,
    /// The graph has been filled for the first time. Until then nothing is done.
    is_started: Sender<bool>,
    /// Set while new kinds are read, with the tasks that wait for them: an owner that seems to have no
    /// dependents may have some.
    deferred: Mutex<Option<BTreeSet<Task>>>,
    queue: Queue<Task>,
    informers: Informers,
    changes: Changes,
}

/// How long to leave an object alone that was looked at so often.
fn pause(looks: u8) -> Duration {
    Backoff::new(Duration::from_millis(5), Duration::from_secs(1000)).nth(looks.into())
}

#[async_trait]
impl Controller for GarbageCollector {
    type Key = Task;

    fn start(context: &Context, queue: &Queue<Task>) -> Self {
        // Own handle: `refresh` waits for these, and not for ever.
        let informers = context.informers.handle();
        let standby = context.retained.get_or_init(Standby::default);
        // The planted bug shows only while a graph is being filled.
        let is_hasty = seams::Mutant::CollectorTrustsCache.is_planted();
        let warm = lock(&standby).take().filter(|_| !is_hasty);
        let watches = warm.unwrap_or_else(|| {
            let mut watches = Watches::new(informers.handle());
            if is_hasty {
                watches.shared.attach(queue);
            }
            watches.follow(Discovery::built_in().allowing(&VERBS), |_, _| false);
            watches
        });
        Self {
            client: context.client.clone(),
            recorder: context.recorder("garbage-collector-controller"),
            since: context.since,
            shared: watches.shared.clone(),
            standby,
            watches: Mutex::new(watches),
            catalog: RwLock::new(Arc::new(Discovery::built_in())),
            is_started: Sender::new(false),
            deferred: Mutex::default(),
            queue: queue.clone(),
            changes: Changes::watch(&informers),
            informers,
        }
    }

    fn workers(&self) -> usize {
        WORKERS
    }

    async fn background(&self, _: &Queue<Task>) {
        loop {
            let refreshed = self.refresh().await;
            self.changes
                .next("garbage-collector-controller", refreshed)
                .await;
        }
    }

    async fn sync(&self, task: &Task) -> Result<Again, Error> {
        // The sender lives as long as this does.
        let _ = self.is_started.subscribe().wait_for(|is| *is).await;
        match task {
            Task::Delete(uid, _) => self.attempt(uid).await,
            Task::Orphan(..) if self.defer(task) => Ok(Again::Done),
            Task::Orphan(uid, _) => self.orphan(uid).await,
            Task::Report(both) => {
                self.report(&both.0, &both.1);
                Ok(Again::Done)
            }
        }
    }

    fn resync_keys(&self) -> Vec<Task> {
        let (delete, orphan) = self.shared.graph().unsettled();
        let delete = delete
            .into_iter()
            .map(|uid| self.shared.task(Task::Delete, uid));
        let orphan = orphan
            .into_iter()
            .map(|uid| self.shared.task(Task::Orphan, uid));
        delete.chain(orphan).collect()
    }
}

impl Drop for GarbageCollector {
    fn drop(&mut self) {
        let empty = Watches::new(self.informers.handle());
        let mut watches = std::mem::replace(&mut *lock(&self.watches), empty);
        watches.stand_by();
        *lock(&self.standby) = Some(watches);
    }
}

impl GarbageCollector {
    /// Takes in what the cluster serves now, and defers what needs all dependents until that is in the graph.
    async fn refresh(&self) -> kube::Result<()> {
        let catalog = Arc::new(Discovery::fetch(&self.client).await?);
        let is_started = *self.is_started.borrow();
        if is_started && *self.catalog() == *catalog {
            return Ok(());
        }
        let most = if is_started {
            NEW_KINDS_MAX
        } else {
            COMPLETE_MAX
        };
        *lock(&self.deferred) = Some(BTreeSet::new());
        let new = {
            let mut watches = lock(&self.watches);
            watches.follow(catalog.allowing(&VERBS), |group, version| {
                catalog.stale.contains(&(group.into(), version.into()))
            });
            watches.new_ones()
        };
        *self.catalog.write().unwrap_or_else(PoisonError::into_inner) = catalog;
        if timeout(most, new.caught_up(self.since)).await.is_err() {
            tracing::warn!(
                "some informers have not synced; starting garbage collection without them"
            );
        }
        let deferred = lock(&self.deferred).take();
        deferred
            .into_iter()
            .flatten()
            .for_each(|task| self.queue.add(task));
        if !is_started && !seams::Mutant::CollectorTrustsCache.is_planted() {
            self.shared.attach(&self.queue);
            self.shared.resume().await;
        }
        self.is_started.send_replace(true);
        Ok(())
    }

    /// Puts a task aside if new kinds are being read.
    fn defer(&self, task: &Task) -> bool {
        let mut deferred = lock(&self.deferred);
        deferred
            .as_mut()
            .map(|all| all.insert(task.clone()))
            .is_some()
    }

    /// Fails if an owner has a dependent that the graph may lack, because its informer cannot read it.
    fn require_readable_dependents(&self, owner: &Uid) -> Result<(), Error> {
        let (owner, unreadable) = (owner.to_string(), self.informers.unreadable());
        match unreadable.iter().find(|one| one.is_owned_by(&owner)) {
            Some(one) => Err(Error::other(format!(
                "cannot decode a dependent: {}",
                one.error
            ))),
            None => Ok(()),
        }
    }

    fn catalog(&self) -> Arc<Discovery> {
        self.catalog
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn remote(&self) -> Remote {
        Remote {
            client: self.client.clone(),
            catalog: self.catalog(),
            shared: self.shared.clone(),
        }
    }

    /// Deletes an object if none of its owners holds it.
    async fn attempt(&self, uid: &Uid) -> Result<Again, Error> {
        // Noted before the graph is read: new kinds may come into it while the server is asked.
        let was_complete = lock(&self.deferred).is_none();
        let Some(item) = self.shared.graph().item(uid) else {
            return Ok(Again::Done);
        };
        let remote = self.remote();
        if let Some(action) = plan::at_once(&item) {
            return self
                .apply(&remote, &item, &ObjectMeta::default(), action)
                .await;
        }
        let live = match remote.get(&item.identity).await? {
            Found::Live(live) => live,
            Found::Absent => {
                self.verified_absent(&item.identity);
                return Ok(Again::Done);
            }
            Found::Unknown => return Ok(self.later(uid)),
            Found::Nowhere => return Ok(Again::Done),
        };
        let references = match item.deleting_dependents {
            true => &[],
            false => live.owner_references.as_deref().unwrap_or_default(),
        };
        let mut owners = Vec::new();
        for reference in references {
            match self.state(&remote, &item, reference).await? {
                Some(Some(state)) => owners.push((reference, state)),
                Some(None) => return Ok(Again::Done),
                None => return Ok(self.later(uid)),
            }
        }
        let is_waited_for = owners
            .iter()
            .any(|(_, state)| *state == OwnerState::Waiting);
        if item.deleting_dependents || is_waited_for {
            if self.defer(&self.shared.task(Task::Delete, uid.clone())) {
                return Ok(Again::Done);
            }
            if !was_complete {
                return Ok(Again::After(Duration::ZERO));
            }
            self.require_readable_dependents(uid)?;
        }
        let action = plan::decide(&item, &live, &owners);
        let again = self.apply(&remote, &item, &live, action).await?;
        // A virtual node is looked at until a watch shows it: it may have come and gone while the
        // watch was not there.
        match item.is_virtual {
            true => Ok(self.later(uid)),
            false => Ok(again),
        }
    }

    fn later(&self, uid: &Uid) -> Again {
        Again::After(pause(self.shared.graph().looked(uid)))
    }

    fn verified_absent(&self, identity: &Identity) {
        let wakes = self.shared.graph().verified_absent(identity);
        self.shared.wake(wakes);
    }

    /// The state of an owner: none if its kind is not known, none of it if nobody can be meant.
    async fn state(
        &self,
        remote: &Remote,
        item: &Item,
        reference: &OwnerReference,
    ) -> Result<Option<Option<OwnerState>>, Error> {
        let (of_cluster, mut owner) = {
            let mut graph = self.shared.graph();
            let mut owner = Identity {
                kind: graph.kind(&reference.api_version, &reference.kind),
                namespace: graph.namespace(""),
                name: reference.name.as_str().into(),
                uid: Uid::new(&reference.uid),
            };
            let of_cluster = owner.clone();
            if graph.is_absent(&owner) {
                return Ok(Some(Some(OwnerState::Dangling)));
            }
            owner.namespace = item.identity.namespace.clone();
            if graph.is_absent(&owner) {
                return Ok(Some(Some(OwnerState::Dangling)));
            }
            (of_cluster, owner)
        };
        if remote.is_namespaced(&owner) == Some(false) {
            owner = of_cluster;
        }
        Ok(match remote.get(&owner).await? {
            Found::Live(live) => Some(Some(OwnerState::of(Some(&live), reference))),
            Found::Absent => {
                self.shared.graph().note_absent(owner);
                Some(Some(OwnerState::Dangling))
            }
            Found::Unknown => None,
            Found::Nowhere => Some(None),
        })
    }

    async fn apply(
        &self,
        remote: &Remote,
        item: &Item,
        live: &ObjectMeta,
        action: Action,
    ) -> Result<Again, Error> {
        let identity = &item.identity;
        match action {
            Action::Nothing => {}
            Action::Wake(uids) => self
                .shared
                .wake(uids.into_iter().map(graph::Wake::Delete).collect()),
            Action::RemoveFinalizer(finalizer) => {
                remote
                    .patch(identity, |live| plan::without_finalizer(live, finalizer))
                    .await?;
            }
            Action::RemoveOwners(uids) => {
                remote
                    .patch(identity, |live| plan::without_owners(live, &uids))
                    .await?;
            }
            Action::Delete { policy, unblock } => {
                let mut read = live.clone();
                if unblock {
                    remote.patch(identity, plan::unblocked).await?;
                    if let Found::Live(live) = remote.get(identity).await? {
                        read = *live;
                    }
                }
                tracing::debug!(%identity, ?policy, "deleting an object whose owners are gone");
                if !remote.delete(identity, &read, policy).await? {
                    self.verified_absent(identity);
                }
            }
        }
        Ok(Again::Done)
    }

    /// Takes an owner from its dependents, and then its finalizer.
    async fn orphan(&self, uid: &Uid) -> Result<Again, Error> {
        // A dependent that is overlooked now would be deleted once it is seen.
        self.require_readable_dependents(uid)?;
        if let Some(resource) = self.informers.failing_resource() {
            return Err(Error::other(format!(
                "cannot orphan dependents while {resource} cannot be listed"
            )));
        }
        let (owner, dependents) = {
            let graph = self.shared.graph();
            let Some(item) = graph.item(uid) else {
                return Ok(Again::Done);
            };
            (item.identity, graph.dependents(uid))
        };
        let remote = self.remote();
        let gone = [uid.to_string()];
        let results = stream::iter(dependents).map(|dependent| {
            let (remote, gone) = (&remote, &gone);
            async move {
                remote
                    .patch(&dependent, |live| plan::without_owners(live, gone))
                    .await
            }
        });
        let results: Vec<_> = results.buffer_unordered(REQUESTS).collect().await;
        results.into_iter().collect::<Result<Vec<_>, _>>()?;
        remote
            .patch(&owner, |live| plan::without_finalizer(live, ORPHAN))
            .await?;
        Ok(Again::Done)
    }

    fn report(&self, dependent: &Identity, owner: &Identity) {
        let object = ObjectReference {
            api_version: Some(dependent.kind.api_version.to_string()),
            kind: Some(dependent.kind.kind.to_string()),
            name: Some(dependent.name.to_string()),
            namespace: Some(dependent.namespace.to_string()),
            uid: Some(dependent.uid.to_string()),
            ..ObjectReference::default()
        };
        let namespace = &dependent.namespace;
        let message = format!("ownerRef {owner} does not exist in namespace {namespace:?}");
        self.recorder.event(
            &object,
            EventType::Warning,
            "OwnerRefInvalidNamespace",
            message,
        );
    }
}

#[cfg(test)]
mod tests;
