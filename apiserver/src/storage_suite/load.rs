//! Clients of several API servers: they write, list and watch the same few objects, and go to another server when
//! one does not answer.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::doc::Node;
use futures::future::join_all;
use http_body_util::BodyExt;
use seams::Seams;
use tokio::time::{sleep, timeout};

use super::judge::{Event, Read, Write};
use super::stores::{SIZE, Stores};
use super::{count, name, revision};
use crate::testing::{Answer, PATIENCE, Server, eventually, until};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// So few that writers get in each other's way.
const OBJECTS: u64 = 4;
/// Writes that prove that work goes on.
const PROOF: u64 = 20;
/// The longest pause of a client.
const PAUSE_MILLIS: u64 = 10;

/// What clients share.
pub(super) struct Load {
    seams: Seams,
    /// The API servers that run.
    servers: Mutex<[Option<Arc<Server>>; SIZE]>,
    /// How long a client waits for an answer before it asks another server.
    patience: Duration,
    pub(super) failures: AtomicU64,
    /// Writes that were acknowledged.
    written: AtomicU64,
    /// The latest revision that anybody was told of.
    known: AtomicU64,
    /// Nothing is written any more.
    pub(super) is_over: AtomicBool,
    /// Where watches begin.
    pub(super) first: u64,
    /// Where they end, once that is known.
    pub(super) last: AtomicU64,
}

impl Load {
    pub(super) async fn start(stores: &Stores, servers_stay: bool) -> Arc<Self> {
        let mut load = Self {
            seams: Seams::real(),
            servers: Mutex::default(),
            patience: if servers_stay {
                PATIENCE
            } else {
                Duration::from_secs(1)
            },
            failures: AtomicU64::new(0),
            written: AtomicU64::new(0),
            known: AtomicU64::new(0),
            is_over: AtomicBool::new(false),
            first: 0,
            last: AtomicU64::new(u64::MAX),
        };
        join_all((0..SIZE).map(|at| load.serve(at, stores))).await;
        load.first = eventually("a first list", || load.list(true))
            .await
            .revision;
        Arc::new(load)
    }

    /// Starts an API server.
    pub(super) async fn serve(&self, at: usize, stores: &Stores) {
        let server = Server::over(stores.at(at), &format!("server-{at}"), ()).await;
        self.servers.lock().unwrap()[at] = Some(Arc::new(server));
    }

    /// Ends an API server. Clients that wait for an answer find out by themselves.
    pub(super) fn end(&self, at: usize) {
        let server = self.servers.lock().unwrap()[at].take();
        server.unwrap().tasks.cancel();
    }

    pub(super) async fn goes_on(&self) {
        let wanted = self.written.load(Ordering::Relaxed) + PROOF;
        until("writes go on", || async {
            self.written.load(Ordering::Relaxed) >= wanted
        })
        .await;
    }

    /// One of the servers, after a moment.
    async fn any_server(&self) -> Arc<Server> {
        let pause = self.seams.rng.below(PAUSE_MILLIS);
        sleep(Duration::from_millis(pause)).await;
        let servers = self.servers.lock().unwrap();
        let servers: Vec<_> = servers.iter().flatten().collect();
        let at = self.seams.rng.below(servers.len() as u64) as usize;
        servers[at].clone()
    }

    /// The answer of any server; none if it is not known what became of the request.
    async fn ask(&self, method: &str, path: &str, body: &str) -> Option<Answer> {
        let server = self.any_server().await;
        let answer = timeout(self.patience, server.ask(method, path, body)).await;
        match answer {
            Ok(answer) if answer.code < 429 => Some(answer),
            failed => {
                println!("{method} {path}: {failed:?}");
                self.failures.fetch_add(1, Ordering::Relaxed);
                None
            }
        }
    }

    pub(super) async fn write(self: Arc<Self>, writer: usize) -> Vec<Write> {
        let mut writes = Vec::new();
        while !self.is_over.load(Ordering::Relaxed) {
            if let Some(write) = self.write_one(writer).await {
                let revision = write.revision.unwrap_or_default();
                self.known.fetch_max(revision, Ordering::SeqCst);
                self.written.fetch_add(1, Ordering::Relaxed);
                writes.push(write);
            }
        }
        writes
    }

    /// Makes, changes or deletes an object, unless somebody else is faster.
    async fn write_one(&self, writer: usize) -> Option<Write> {
        let name = format!("m{}", self.seams.rng.below(OBJECTS));
        let path = format!("{MAPS}/{name}");
        let found = self.ask("GET", &path, "").await?;
        let (replaced, count) = (revision(found.doc.root()), count(found.doc.root()) + 1);
        let ends = replaced > 0 && self.seams.rng.below(8) == 0;
        let version = match replaced {
            0 => String::new(),
            replaced => format!(r#","resourceVersion":"{replaced}""#),
        };
        let object = format!(
            r#"{{"metadata":{{"name":"{name}"{version}}},"data":{{"count":"{count}","by":"{writer}"}}}}"#
        );
        let done = match (replaced, ends) {
            (0, _) => self.ask("POST", MAPS, &object).await?,
            (_, false) => self.ask("PUT", &path, &object).await?,
            (_, true) => {
                let options = format!(r#"{{"preconditions":{{"resourceVersion":"{replaced}"}}}}"#);
                self.ask("DELETE", &path, &options).await?
            }
        };
        (done.code < 300).then(|| Write {
            name,
            replaced,
            revision: (!ends).then(|| revision(done.doc.root())),
        })
    }

    pub(super) async fn read(self: Arc<Self>) -> Vec<Read> {
        let mut reads = Vec::new();
        while !self.is_over.load(Ordering::Relaxed) {
            let is_latest = reads.len() % 2 == 0;
            reads.extend(self.list(is_latest).await);
        }
        reads
    }

    /// The latest list, or any that is not older than what is known.
    pub(super) async fn list(&self, is_latest: bool) -> Option<Read> {
        let known = self.known.load(Ordering::SeqCst);
        let path = match is_latest {
            true => MAPS.to_string(),
            false => format!("{MAPS}?resourceVersion={known}"),
        };
        let list = self.ask("GET", &path, "").await?.ok();
        let items = list.root().get("items").into_iter();
        let items = items.flat_map(Node::children);
        let read = Read {
            known,
            revision: revision(list.root()),
            objects: items
                .map(|item| (name(item).to_string(), revision(item)))
                .collect(),
        };
        self.known.fetch_max(read.revision, Ordering::SeqCst);
        Some(read)
    }

    /// Follows all changes, at one server after the other.
    pub(super) async fn watch(self: Arc<Self>) -> Vec<Event> {
        let mut told = Vec::new();
        let mut version = self.first;
        while version < self.last.load(Ordering::Relaxed) {
            let path = format!(
                "{MAPS}?watch=true&allowWatchBookmarks=true&timeoutSeconds=1&resourceVersion={version}"
            );
            let server = self.any_server().await;
            let Ok(mut body) = timeout(self.patience, server.watch(&path)).await else {
                continue;
            };
            while let Ok(Some(Ok(frame))) = timeout(self.patience, body.frame()).await {
                for event in super::events(&frame.into_data().unwrap()) {
                    version = event.revision;
                    match &*event.kind {
                        "BOOKMARK" => {}
                        "ERROR" => return [told, vec![event]].concat(),
                        _ => told.push(event),
                    }
                }
            }
        }
        told
    }
}
