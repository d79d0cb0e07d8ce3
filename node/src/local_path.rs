//! The node's half of the local-path provisioner: creates and removes the directories of volumes.
//!
//! Requests and answers are annotations `local-path.trireme.io/VOLUME` on the Node. The controller's
//! half and the protocol are in `controllers/src/volumes/local_path/request.rs`. `proof` has the checks
//! before a removal.

mod proof;

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use client::{Informer, Queue, View, errors};
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kube::Api;
use kube::api::{ObjectMeta, Patch, PatchParams};
use serde_json::json;
use tokio::time::timeout;

use self::proof::Refusal;
use crate::context::Context;
use crate::files;
use crate::selinux::Label;
use crate::volumes::cleanup;

pub(crate) const ROOT: &str = "/var/lib/trireme-volumes";
const PREFIX: &str = "local-path.trireme.io/";
/// `true` on a Node whose agent serves requests.
const SUPPORTED: &str = "trireme.io/local-path";
/// Keeps the host's users away from the volumes, which any user of a pod may write.
const ROOT_MODE: u32 = 0o700;
const VOLUME_MODE: u32 = 0o777;
/// Removing a large volume must not hold up the others.
const WORKERS: usize = 4;
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(60));
const API_TIMEOUT: Duration = Duration::from_secs(30);
/// Bounds an error in an annotation.
const ERROR_CHARS_MAX: usize = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    Create,
    Delete,
    /// Deletes the directory only if it is empty, is not mounted and has no volume.
    Cancel,
}

impl Request {
    /// Parses `VERB` or `VERB: ERROR`; answers are not requests.
    fn parse(value: &str) -> Option<Self> {
        let verb = value.split(':').next()?;
        let all = [Self::Create, Self::Delete, Self::Cancel];
        all.into_iter().find(|request| request.verb() == verb)
    }

    fn verb(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Delete => "delete",
            Self::Cancel => "cancel",
        }
    }

    fn answer(self, result: &io::Result<()>) -> String {
        match (self, result) {
            (Self::Create, Ok(())) => "created".into(),
            (_, Ok(())) => "deleted".into(),
            (_, Err(error)) => format!("{}: {:.ERROR_CHARS_MAX$}", self.verb(), error.to_string()),
        }
    }

    /// Idempotent, and durable when it returns.
    fn execute(self, root: &Path, volume: &str) -> io::Result<()> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        if !volume.starts_with("pvc-") || !volume.bytes().all(is_plain) {
            return Err(io::Error::other("not the name of a provisioned volume"));
        }
        files::create_dirs(root, ROOT_MODE)?;
        Label::Runtime.apply(root);
        let directory = root.join(volume);
        match self {
            Self::Create => {
                files::create_dirs(&directory, VOLUME_MODE)?;
                // An earlier attempt may have ended before it set the mode.
                files::set_mode(&directory, VOLUME_MODE)?;
            }
            Self::Delete => match proof::find_mount(volume)? {
                Some(table) => return Err(io::Error::other(Refusal::Mounted(table))),
                None => cleanup::remove(&directory)?,
            },
            Self::Cancel if proof::find_mount(volume)?.is_some() => {}
            Self::Cancel => match files::if_exists(fs::remove_dir(&directory)) {
                Err(error) if error.kind() != ErrorKind::DirectoryNotEmpty => return Err(error),
                _ => {}
            },
        }
        File::open(root)?.sync_all()
    }
}

/// A work item.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    /// Sets the annotation [`SUPPORTED`].
    Announce,
    /// Serves the request for a volume.
    Volume(String),
}

/// Serves the requests on the agent's own Node until the agent stops.
pub(crate) fn start(context: &Context, node: Informer<Node>) {
    start_in(context, &node, ROOT.into());
}

fn start_in(context: &Context, node: &Informer<Node>, root: PathBuf) {
    let queue = Queue::with_wait("local-path", context.seams.rng.clone(), RETRY_BACKOFF);
    let subscription = node.wake(&queue, |old, new| {
        new.map_or_else(Vec::new, |new| new_work(old.map(|old| &**old), new))
    });
    let worker = Worker {
        nodes: Api::all(context.client.clone()),
        context: context.clone(),
        root,
    };
    context.spawn("local-path", async move {
        let _subscription = subscription;
        futures::future::join_all((0..WORKERS).map(|_| worker.run(&queue))).await;
    });
}

/// The work that a change of the Node brings. A request that only gained an error is not new: it
/// waits for its back-off.
fn new_work(old: Option<&Node>, new: &Node) -> Vec<Work> {
    let annotations = new.metadata.annotations.iter().flatten();
    let volumes = annotations.filter_map(|(key, value)| {
        let (volume, request) = (key.strip_prefix(PREFIX)?, Request::parse(value)?);
        let before = old.and_then(|old| Request::parse(old.annotation(key)?));
        (before != Some(request)).then(|| Work::Volume(volume.into()))
    });
    let announce = (new.annotation(SUPPORTED) != Some("true")).then_some(Work::Announce);
    volumes.chain(announce).collect()
}

struct Worker {
    context: Context,
    nodes: Api<Node>,
    root: PathBuf,
}

impl Worker {
    async fn run(&self, queue: &Queue<Work>) {
        while let Some(work) = queue.next().await {
            let result = match &work {
                Work::Announce => self.annotate(SUPPORTED.into(), "true".into(), None).await,
                Work::Volume(volume) => self.serve(volume).await,
            };
            match result {
                Ok(()) => queue.forget(&work),
                Err(error) => {
                    tracing::debug!(?work, %error, "a local-path request failed; retrying");
                    queue.retry(work.clone());
                }
            }
            queue.done(&work);
        }
    }

    async fn serve(&self, volume: &str) -> io::Result<()> {
        let key = format!("{PREFIX}{volume}");
        // Not from the cache: a deletion may have been withdrawn while the watch was broken.
        let node = call(self.nodes.get_opt(&self.context.config.name)).await?;
        let node = node.unwrap_or_default();
        let Some(request) = node.annotation(&key).and_then(Request::parse) else {
            return Ok(());
        };
        let result = self.check_and_execute(request, volume).await;
        if let Err(error) = &result {
            tracing::warn!(volume, ?request, %error, "cannot change a local-path directory");
        }
        let version = node.metadata.resource_version.clone();
        self.annotate(key, request.answer(&result), version).await?;
        result
    }

    async fn check_and_execute(&self, request: Request, name: &str) -> io::Result<()> {
        let node = &self.context.config.name;
        match request {
            Request::Create => {}
            Request::Delete => {
                let volume = self.volume(name).await?;
                proof::check_reclaimable(volume.as_ref(), node, &self.root.join(name))
                    .map_err(io::Error::other)?;
            }
            Request::Cancel => {
                let volume = self.volume(name).await?;
                if volume.is_some_and(|volume| proof::is_on(&volume, node)) {
                    return Err(io::Error::other(Refusal::Provisioned));
                }
            }
        }
        let (root, name) = (self.root.clone(), name.to_string());
        let execute = move || request.execute(&root, &name);
        self.context.tasks.blocking(execute).await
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

    /// Sets an annotation; with a version, only if the Node still has it.
    async fn annotate(
        &self,
        key: String,
        value: String,
        version: Option<String>,
    ) -> io::Result<()> {
        let metadata = ObjectMeta {
            annotations: Some([(key, value)].into()),
            resource_version: version,
            ..ObjectMeta::default()
        };
        let patch = Patch::Merge(json!({"metadata": metadata}));
        let (name, params) = (&self.context.config.name, PatchParams::default());
        call(self.nodes.patch(name, &params, &patch))
            .await
            .map(drop)
    }
}

async fn call<T>(request: impl Future<Output = kube::Result<T>>) -> io::Result<T> {
    let response = timeout(API_TIMEOUT, request).await?;
    response.map_err(|error| io::Error::other(errors::message(&error)))
}

#[cfg(test)]
mod tests;
