//! The node's half of the local-path provisioner: creates the directories of volumes, and keeps them for a time after
//! their deletion.
//!
//! Requests and answers are annotations `local-path.trireme.io/VOLUME` on the Node. The controller's
//! half and the protocol are in `controllers/src/volumes/local_path/request.rs`. `directories` has the files, `proof`
//! the checks before a deletion, and `sweep` erases what `retention` gives up.

mod directories;
mod proof;
mod retention;
mod sweep;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use client::local_path::{DELETED, ERASE, KEPT, KeptVolume, REQUEST_PREFIX, ROOT, SUPPORTED};
use client::{Informer, Queue, View, errors};
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kube::Api;
use kube::api::{ObjectMeta, Patch, PatchParams};
use node_base::context::{Context, publish};
use seams::Duty;
use serde_json::json;
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;

pub(crate) use self::directories::mark_in_use;
use self::directories::{Directories, Record};
use self::proof::Refusal;
use self::retention::Floor;
use crate::machine::Machine;

/// Removing a large volume must not hold up the others.
const WORKERS: usize = 4;
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(60));
const API_TIMEOUT: Duration = Duration::from_secs(30);
/// Bounds an error in an annotation.
const ERROR_CHARS_MAX: usize = 200;
/// The wait of a request for a worker at which all of them count as stuck. Its own error is in its annotation.
const WAIT_MAX: Duration = Duration::from_mins(10);
const DUTY: Duty = Duty::new("local-path", "serve local-path requests");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    Create,
    Delete,
    /// Deletes the directory only if it is empty, is not mounted and has no volume.
    Cancel,
    /// Ends the keeping of a directory whose volume has returned.
    Reconnect,
}

impl Request {
    /// Parses `VERB` or `VERB: ERROR`; answers are not requests.
    fn parse(value: &str) -> Option<Self> {
        let verb = value.split(':').next()?;
        let all = [Self::Create, Self::Delete, Self::Cancel, Self::Reconnect];
        all.into_iter().find(|request| request.verb() == verb)
    }

    fn verb(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Delete => "delete",
            Self::Cancel => "cancel",
            Self::Reconnect => "reconnect",
        }
    }

    fn answer(self, result: &io::Result<()>) -> String {
        match (self, result) {
            (Self::Create, Ok(())) => "created".into(),
            (Self::Reconnect, Ok(())) => "reconnected".into(),
            (_, Ok(())) => DELETED.into(),
            (_, Err(error)) => format!("{}: {:.ERROR_CHARS_MAX$}", self.verb(), error.to_string()),
        }
    }
}

/// A work item.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    /// Sets the annotations [`SUPPORTED`] and [`KEPT`].
    Announce,
    /// Serves the request for a volume.
    Volume(String),
}

/// The local-path volumes of this node.
pub(crate) struct LocalPath {
    context: Context,
    nodes: Api<Node>,
    queue: Queue<Work>,
    disk: Arc<Directories>,
    floor: Floor,
    has_kept: watch::Sender<bool>,
    /// Whether the records that were found at the start have been compared with the API.
    is_verified: AtomicBool,
    /// Held while a directory is given up, so that the next decision sees the space that it frees.
    erasing: Mutex<()>,
}

/// Serves the requests on the agent's own Node until the agent stops.
pub(crate) fn start(context: &Context, machine: &Machine, node: Informer<Node>) -> Arc<LocalPath> {
    start_in(context, node, ROOT.into(), Floor::new(machine))
}

fn start_in(
    context: &Context,
    node: Informer<Node>,
    root: PathBuf,
    floor: Floor,
) -> Arc<LocalPath> {
    let queue = Queue::with_wait("local-path", context.seams.rng.clone(), RETRY_BACKOFF);
    let subscription = node.wake(&queue, |old, new| {
        new.map_or_else(Vec::new, |new| new_work(old.map(|old| &**old), new))
    });
    let volumes = Arc::new(LocalPath {
        context: context.clone(),
        nodes: Api::all(context.client.clone()),
        queue,
        disk: Arc::new(Directories::open(root)),
        floor,
        has_kept: watch::Sender::new(true),
        is_verified: AtomicBool::new(false),
        erasing: Mutex::new(()),
    });
    let own = volumes.clone();
    context.keep(DUTY, |evidence| async move {
        let (_subscription, queue) = (subscription, own.queue.clone());
        evidence.succeeded();
        evidence.set_probe(move || match queue.longest_wait() {
            wait if wait < WAIT_MAX => Ok(()),
            wait => Err(format!("one has waited for {} s", wait.as_secs())),
        });
        futures::future::join_all((0..WORKERS).map(|_| own.work())).await;
    });
    let own = volumes.clone();
    context.keep(sweep::DUTY, |evidence| async move {
        tokio::join!(own.sweep_periodically(&node, &evidence), own.watch_space());
    });
    volumes
}

/// The work that a change of the Node brings. A request that only gained an error is not new: it
/// waits for its back-off.
fn new_work(old: Option<&Node>, new: &Node) -> Vec<Work> {
    let annotations = new.metadata.annotations.iter().flatten();
    let volumes = annotations.filter_map(|(key, value)| {
        let (volume, request) = (key.strip_prefix(REQUEST_PREFIX)?, Request::parse(value)?);
        let before = old.and_then(|old| Request::parse(old.annotation(key)?));
        (before != Some(request)).then(|| Work::Volume(volume.into()))
    });
    // A restore rewinds the list, and an upgrade finds none.
    let is_outdated = new.annotation(SUPPORTED) != Some("true")
        || old.is_none_or(|old| old.annotation(KEPT) != new.annotation(KEPT));
    volumes
        .chain(is_outdated.then_some(Work::Announce))
        .collect()
}

impl LocalPath {
    async fn work(&self) {
        while let Some(work) = self.queue.next().await {
            match self.serve(&work).await {
                Ok(()) => self.queue.forget(&work),
                Err(error) => {
                    tracing::debug!(?work, %error, "a local-path request failed; retrying");
                    self.queue.retry(work.clone());
                }
            }
            self.queue.done(&work);
        }
    }

    async fn serve(&self, work: &Work) -> io::Result<()> {
        // Not from the cache: a deletion may have been withdrawn while the watch was broken.
        let Some(node) = call(self.nodes.get_opt(&self.context.config.name)).await? else {
            return Ok(());
        };
        let Work::Volume(volume) = work else {
            return self.annotate(&node, SUPPORTED.into(), "true".into()).await;
        };
        let key = format!("{REQUEST_PREFIX}{volume}");
        let Some(request) = node.annotation(&key).and_then(Request::parse) else {
            return Ok(());
        };
        let result = self.execute(request, volume).await;
        if let Err(error) = &result {
            tracing::warn!(volume, ?request, %error, "cannot change a local-path directory");
        }
        self.annotate(&node, key, request.answer(&result)).await?;
        result
    }

    /// Idempotent, and durable when it returns.
    async fn execute(&self, request: Request, name: &str) -> io::Result<()> {
        let owned = name.to_string();
        match request {
            Request::Create => self.on_disk(move |disk| disk.create(&owned)).await,
            Request::Delete => self.delete(owned).await,
            Request::Cancel => {
                let volume = self.volume(name).await?;
                if volume.is_some_and(|volume| proof::is_on(&volume, &self.context.config.name)) {
                    return Err(io::Error::other(Refusal::Provisioned));
                }
                self.on_disk(move |disk| disk.cancel(&owned)).await
            }
            Request::Reconnect => {
                if self.check_deleted(name).await? {
                    return Err(io::Error::other(Refusal::NotReturned));
                }
                Ok(())
            }
        }
    }

    async fn delete(&self, name: String) -> io::Result<()> {
        let is_keeping_off = self.retention().await == Some(Duration::ZERO);
        let volume = self.volume(&name).await?;
        let (node, directory) = (&self.context.config.name, self.disk.root.join(&name));
        proof::check_reclaimable(volume.as_ref(), node, &directory).map_err(io::Error::other)?;
        let volume = volume.unwrap_or_default();
        if is_keeping_off || volume.annotation(ERASE).is_some() {
            return self.on_disk(move |disk| disk.erase(&name)).await;
        }
        let claim = volume.spec.and_then(|spec| spec.claim_ref);
        let claim = claim.unwrap_or_default();
        let kept = KeptVolume {
            claim: [claim.namespace, claim.name]
                .map(Option::unwrap_or_default)
                .join("/"),
            deleted: self.context.now().strftime("%FT%TZ").to_string(),
        };
        self.on_disk(move |disk| disk.keep(&name, kept)).await
    }

    /// The volume as it is now. The node authorizer responds with 403 for one that does not exist.
    async fn volume(&self, name: &str) -> io::Result<Option<PersistentVolume>> {
        let volumes = Api::all(self.context.client.clone());
        call(async {
            match volumes.get_opt(name).await {
                Err(error) if errors::is_forbidden(&error) => Ok(None),
                response => response,
            }
        })
        .await
    }

    /// Sets an annotation and the list of kept directories, if the Node is unchanged. One write has both, so the list is
    /// complete before a deleted volume's object goes.
    async fn annotate(&self, node: &Node, key: String, value: String) -> io::Result<()> {
        let listing = directories::listing(&self.records().await?);
        let annotations = BTreeMap::from([(key, value), (KEPT.into(), listing)]);
        let is_set =
            |(key, value): (&String, &String)| node.annotation(key) == Some(value.as_str());
        if annotations.iter().all(is_set) {
            return Ok(());
        }
        let metadata = ObjectMeta {
            annotations: Some(annotations),
            resource_version: node.metadata.resource_version.clone(),
            ..ObjectMeta::default()
        };
        let patch = Patch::Merge(json!({"metadata": metadata}));
        call(
            self.nodes
                .patch(node.name(), &PatchParams::default(), &patch),
        )
        .await
        .map(drop)
    }

    async fn records(&self) -> io::Result<Vec<Record>> {
        let records = self.on_disk(|disk| disk.records()).await?;
        publish(&self.has_kept, !records.is_empty());
        Ok(records)
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Directories) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let disk = self.disk.clone();
        self.context.tasks.blocking(move || work(&disk)).await
    }
}

async fn call<T>(request: impl Future<Output = kube::Result<T>>) -> io::Result<T> {
    let response = timeout(API_TIMEOUT, request).await?;
    response.map_err(|error| io::Error::other(errors::message(&error)))
}

#[cfg(test)]
mod tests;
