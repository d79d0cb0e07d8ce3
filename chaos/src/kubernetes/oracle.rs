//! Collects every change of the objects under test through the API.
//!
//! Each resource has one witness per server: an unfiltered watch that never moves to another server. The log is the
//! union of their events, so it survives the loss of any server, and an event that one of them misses is detected.
//! Consistent lists and acknowledged writes, which do not pass through a watch, verify the union.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use futures::future::join_all;
use seams::{Tasks, lock};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::log::{Change, ChangeKind};
use super::request::Request;
use super::resource::{self, Resource};
use super::servers::{BACKOFF, Servers, Watch};
use crate::history::Recorder;

/// Servers send a bookmark before a watch times out. Short watches therefore keep the witnesses of quiet resources
/// ahead of compaction.
const WATCH_SECONDS: u64 = 8;
const WATCH_TIMEOUT: Duration = Duration::from_secs(WATCH_SECONDS + 4);
const LIST_TIMEOUT: Duration = Duration::from_secs(15);
const SYNC_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A line of `oracle.jsonl`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The number of restores before it.
    pub epoch: usize,
    /// The resource's plural.
    pub resource: String,
    /// When it was observed.
    pub time_ns: u64,
    /// The observation.
    pub observed: Observed,
}

/// An observation of the oracle.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Observed {
    /// A consistent list.
    List {
        /// Its `resourceVersion`.
        revision: i64,
        /// Its items.
        objects: Vec<Value>,
        /// Whether it was taken after the workloads had ended.
        is_final: bool,
    },
    /// An event that no witness had reported in this form.
    Event(ChangeKind, Value),
    /// A watch of one witness.
    Watch {
        /// The server's number.
        server: usize,
        /// The revision after which it started.
        from: i64,
        /// The revision of its last event or bookmark.
        to: i64,
        /// The revisions of its events.
        revisions: Vec<i64>,
    },
}

#[derive(Default)]
struct Collected {
    entries: Vec<Entry>,
    /// By epoch and resource.
    progress: HashMap<(usize, Resource), Progress>,
}

#[derive(Default)]
struct Progress {
    is_listed: bool,
    /// Whether a list was answered with 404, as for a CRD that a workload has yet to create.
    was_missing: bool,
    /// The position in `entries` of each event, by revision and UID.
    events: HashMap<(i64, String), usize>,
    /// The objects that exist as far as the witnesses know, by UID, with their revisions.
    live: BTreeMap<String, i64>,
    deleted: BTreeSet<String>,
}

impl Progress {
    fn note(&mut self, object: &Value) {
        let uid = resource::uid(object);
        if !self.deleted.contains(uid) {
            let known = self.live.entry(uid.to_owned()).or_default();
            *known = resource::revision(object).unwrap_or_default().max(*known);
        }
    }

    /// Forgets the objects that a list shows to be deleted, and learns the others.
    fn note_list(&mut self, revision: i64, objects: &[Value]) {
        self.is_listed = true;
        let listed: BTreeSet<&str> = objects.iter().map(resource::uid).collect();
        let gone = self.live.extract_if(.., |uid, known| {
            *known <= revision && !listed.contains(&**uid)
        });
        self.deleted.extend(gone.map(|(uid, _)| uid));
        objects.iter().for_each(|object| self.note(object));
    }

    /// Whether the witnesses have reported everything that a list shows.
    fn has_reached(&self, revision: i64, objects: &[Value]) -> bool {
        let listed: BTreeSet<&str> = objects.iter().map(resource::uid).collect();
        let is_known = |object: &Value| {
            let uid = resource::uid(object);
            self.deleted.contains(uid) || self.live.get(uid).copied() >= resource::revision(object)
        };
        self.is_listed
            && objects.iter().all(is_known)
            && self
                .live
                .iter()
                .all(|(uid, known)| *known > revision || listed.contains(&**uid))
    }
}

struct Shared {
    servers: Servers,
    recorder: Recorder,
    /// Empty for all namespaces.
    namespace: String,
    stop: CancellationToken,
    collected: Mutex<Collected>,
}

/// The running witnesses. They stop when it is dropped.
pub(super) struct Oracle {
    shared: Arc<Shared>,
    resources: BTreeSet<Resource>,
    witnesses: Vec<JoinHandle<()>>,
    _stop: DropGuard,
}

impl Oracle {
    pub(super) fn start(
        resources: BTreeSet<Resource>,
        namespace: &str,
        servers: &Servers,
        recorder: &Recorder,
        tasks: &Tasks,
    ) -> Oracle {
        let stop = tasks.token().child_token();
        let shared = Arc::new(Shared {
            servers: servers.clone(),
            recorder: recorder.clone(),
            namespace: namespace.to_owned(),
            stop: stop.clone(),
            collected: Mutex::default(),
        });
        let mut witnesses = Vec::new();
        for resource in &resources {
            for server in 0..servers.count() {
                witnesses.push(tasks.spawn("witness", witness(shared.clone(), *resource, server)));
            }
        }
        Oracle {
            shared,
            resources,
            witnesses,
            _stop: stop.drop_guard(),
        }
    }

    /// Waits until every resource was listed or, with `may_be_missing`, found not to be served yet.
    pub(super) async fn wait_until_listed(&self, may_be_missing: bool) -> Result<()> {
        let deadline = Instant::now() + SYNC_TIMEOUT;
        for resource in &self.resources {
            let is_ready =
                |progress: &Progress| progress.is_listed || may_be_missing && progress.was_missing;
            while !self
                .shared
                .with(self.shared.servers.epoch(), *resource, |progress| {
                    is_ready(progress)
                })
            {
                let reply = self
                    .shared
                    .servers
                    .retry(&self.shared.list(*resource).query("limit", 1), LIST_TIMEOUT)
                    .await;
                if reply.is(401) || reply.is(403) || Instant::now() >= deadline {
                    bail!(
                        "cannot list {}: {}",
                        resource.plural,
                        reply.error.as_deref().unwrap_or("timed out")
                    );
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Lists every resource a last time, lets the witnesses catch up, and stops them. Returns the entries and the
    /// errors.
    pub(super) async fn finish(self) -> (Vec<Entry>, Vec<String>) {
        let shared = &self.shared;
        let lists = join_all(
            self.resources
                .iter()
                .map(|resource| shared.final_list(*resource)),
        )
        .await;
        let mut errors: Vec<String> = lists
            .into_iter()
            .filter_map(Result::err)
            .map(|error| format!("{error:#}"))
            .collect();
        shared.stop.cancel();
        let ended = join_all(self.witnesses)
            .await
            .into_iter()
            .filter_map(Result::err);
        errors.extend(ended.map(|error| format!("a witness failed: {error}")));
        (std::mem::take(&mut lock(&shared.collected).entries), errors)
    }
}

impl Shared {
    fn list(&self, resource: Resource) -> Request {
        Request::list(resource, &self.namespace).timeout(LIST_TIMEOUT)
    }

    fn with<T>(&self, epoch: usize, resource: Resource, f: impl FnOnce(&mut Progress) -> T) -> T {
        f(lock(&self.collected)
            .progress
            .entry((epoch, resource))
            .or_default())
    }

    fn entry(&self, epoch: usize, resource: Resource, observed: Observed) -> Entry {
        Entry {
            epoch,
            resource: resource.plural.to_owned(),
            time_ns: self.recorder.now_ns(),
            observed,
        }
    }

    fn add(&self, epoch: usize, resource: Resource, observed: Observed) {
        let entry = self.entry(epoch, resource, observed);
        lock(&self.collected).entries.push(entry);
    }

    fn add_event(
        &self,
        epoch: usize,
        resource: Resource,
        revision: i64,
        kind: ChangeKind,
        object: Value,
    ) {
        let Collected { entries, progress } = &mut *lock(&self.collected);
        let progress = progress.entry((epoch, resource)).or_default();
        let uid = resource::uid(&object).to_owned();
        progress.note(&object);
        if kind == ChangeKind::Deleted {
            progress.live.remove(&uid);
            progress.deleted.insert(uid.clone());
        }
        let observed = Observed::Event(kind, Change::normalize(object));
        let first = *progress
            .events
            .entry((revision, uid))
            .or_insert(entries.len());
        if entries
            .get(first)
            .is_none_or(|known| known.observed != observed)
        {
            entries.push(self.entry(epoch, resource, observed));
        }
    }

    async fn final_list(&self, resource: Resource) -> Result<()> {
        let epoch = self.servers.epoch();
        let list = self
            .servers
            .retry(&self.list(resource), SYNC_TIMEOUT)
            .await
            .into_result();
        let (revision, objects) = list
            .and_then(split_list)
            .with_context(|| format!("the final list of {}", resource.plural))?;
        let deadline = Instant::now() + WATCH_TIMEOUT * 2;
        while !self.with(epoch, resource, |progress| {
            progress.has_reached(revision, &objects)
        }) && Instant::now() < deadline
        {
            sleep(POLL_INTERVAL).await;
        }
        self.add(
            epoch,
            resource,
            Observed::List {
                revision,
                objects,
                is_final: true,
            },
        );
        Ok(())
    }

    /// Runs a future unless the epoch ends or the oracle stops. Its output then belongs to the epoch.
    async fn within<T>(&self, epoch: usize, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.stop.cancelled() => None,
            () = self.servers.epoch_ended(epoch) => None,
            output = future => (self.servers.epoch() == epoch).then_some(output),
        }
    }
}

fn split_list(mut list: Value) -> Result<(i64, Vec<Value>)> {
    let revision = resource::revision(&list).context("the list has no resourceVersion")?;
    let objects = match list["items"].take() {
        Value::Array(items) => items.into_iter().map(Change::normalize).collect(),
        _ => Vec::new(),
    };
    Ok((revision, objects))
}

async fn witness(shared: Arc<Shared>, resource: Resource, server: usize) {
    while !shared.stop.is_cancelled() {
        let witness = Witness {
            shared: &shared,
            resource,
            server,
            epoch: shared.servers.epoch(),
        };
        witness.run().await;
    }
}

/// One resource on one server during one epoch.
struct Witness<'a> {
    shared: &'a Shared,
    resource: Resource,
    server: usize,
    epoch: usize,
}

impl Witness<'_> {
    async fn run(&self) {
        let (mut cursor, mut backoff) = (None, BACKOFF);
        loop {
            let next = match cursor {
                None => self.list().await,
                Some(from) => self.watch(from).await,
            };
            if next > cursor {
                backoff = BACKOFF;
            } else if self
                .shared
                .within(self.epoch, sleep(backoff.next_exact()))
                .await
                .is_none()
            {
                return;
            }
            cursor = next;
        }
    }

    async fn list(&self) -> Option<i64> {
        let Witness {
            shared,
            resource,
            server,
            epoch,
        } = *self;
        let reply = shared
            .within(epoch, shared.servers.send(server, &shared.list(resource)))
            .await?;
        shared.with(epoch, resource, |progress| {
            progress.was_missing |= reply.is(404)
        });
        let (revision, objects) = reply.into_result().and_then(split_list).ok()?;
        shared.with(epoch, resource, |progress| {
            progress.note_list(revision, &objects)
        });
        shared.add(
            epoch,
            resource,
            Observed::List {
                revision,
                objects,
                is_final: false,
            },
        );
        Some(revision)
    }

    /// Returns the revision to resume from; `None` if it has expired.
    async fn watch(&self, from: i64) -> Option<i64> {
        let Witness {
            shared,
            resource,
            server,
            epoch,
        } = *self;
        let request = shared
            .list(resource)
            .query("resourceVersion", from)
            .query("allowWatchBookmarks", true)
            .query("timeoutSeconds", WATCH_SECONDS)
            .timeout(WATCH_TIMEOUT);
        let mut watch = match shared
            .within(epoch, shared.servers.watch(server, &request))
            .await?
        {
            Ok(watch) => watch,
            Err(reply) => return (!reply.is(410)).then_some(from),
        };
        let (mut to, mut revisions) = (from, Vec::new());
        let is_expired = self.follow(&mut watch, &mut to, &mut revisions).await;
        if to > from || !revisions.is_empty() {
            shared.add(
                epoch,
                resource,
                Observed::Watch {
                    server,
                    from,
                    to,
                    revisions,
                },
            );
        }
        (!is_expired).then_some(to)
    }

    /// Collects events until the stream ends. Returns whether it ended with 410.
    async fn follow(&self, watch: &mut Watch, to: &mut i64, revisions: &mut Vec<i64>) -> bool {
        while let Some(Ok(Some(mut event))) = self.shared.within(self.epoch, watch.next()).await {
            let Some(revision) = resource::revision(&event["object"]) else {
                return event["object"]["code"] == 410;
            };
            *to = revision.max(*to);
            if let Ok(kind) = ChangeKind::deserialize(&event["type"]) {
                revisions.push(revision);
                self.shared.add_event(
                    self.epoch,
                    self.resource,
                    revision,
                    kind,
                    event["object"].take(),
                );
            }
        }
        false
    }
}
