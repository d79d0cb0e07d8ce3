//! An informer that moves to another server at random points of its stream, and records each connection.
//!
//! Like a real client, it does not know about restores: it resumes until a server answers 410.

use std::time::Duration;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout_at};

use super::config_maps::{Contents, Selector, contents, value};
use crate::dice::Dice;
use crate::kubernetes::log::ChangeKind;
use crate::kubernetes::resource::{self, INITIAL_EVENTS_END};
use crate::kubernetes::servers::{BACKOFF, Watch};
use crate::kubernetes::workload::Context;

/// The `f` of the notes that hold a [`Connection`].
pub(in crate::kubernetes) const CONNECTION: &str = "watch";
/// The `f` of the notes that hold a [`FinalCache`].
pub(in crate::kubernetes) const FINAL_CACHE: &str = "final-cache";
const CONNECTION_MEAN: Duration = Duration::from_millis(1500);
/// The pause between connections, in which a backlog builds up.
const PAUSE_MEAN: Duration = Duration::from_millis(500);
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);

/// A frame of a watch stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::kubernetes) enum Frame {
    /// The type, the name, the revision and the value.
    Event(ChangeKind, String, i64, String),
    Bookmark(i64),
}

/// One connection of an informer.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(in crate::kubernetes) struct Connection {
    pub(in crate::kubernetes) selector: Selector,
    pub(in crate::kubernetes) server: usize,
    /// Whether the previous connection was to another server.
    pub(in crate::kubernetes) has_moved: bool,
    /// The epoch in which the informer listed.
    pub(in crate::kubernetes) epoch: usize,
    /// The revision after which it watched.
    pub(in crate::kubernetes) from: i64,
    /// The objects at `from`, if the connection began with a list or with initial events.
    pub(in crate::kubernetes) initial: Option<Contents>,
    pub(in crate::kubernetes) frames: Vec<Frame>,
    /// Whether it ended with 410.
    pub(in crate::kubernetes) is_expired: bool,
}

/// An informer's cache after the last write, and a consistent list.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(in crate::kubernetes) struct FinalCache {
    pub(in crate::kubernetes) cache: Contents,
    pub(in crate::kubernetes) listed: Contents,
}

pub(super) struct Informer {
    workload: &'static str,
    selector: Selector,
    dice: Dice,
    server: usize,
    /// The revision to resume from, and the epoch of the last list.
    cursor: Option<(i64, usize)>,
    cache: Contents,
}

impl Informer {
    pub(super) fn new(workload: &'static str, selector: Selector, dice: Dice) -> Informer {
        Informer {
            workload,
            selector,
            dice,
            server: 0,
            cursor: None,
            cache: Contents::new(),
        }
    }

    /// Watches until the workload is stopped.
    pub(super) async fn run(&mut self, context: &Context) {
        while context.sleep(self.dice.exponential(PAUSE_MEAN)).await {
            if self.dice.chance(5) {
                self.cursor = None;
            }
            self.connect(context).await;
        }
    }

    /// Watches until the cache equals a consistent list or the time is up, and records both.
    pub(super) async fn converge(&mut self, context: &Context) -> Result<()> {
        let deadline = Instant::now() + CONVERGENCE_TIMEOUT;
        let mut backoff = BACKOFF;
        loop {
            let list = context
                .ensure(self.selector.list(context, self.workload))
                .await?;
            let listed = contents(resource::items(&list));
            if listed == self.cache || Instant::now() >= deadline {
                context.note(
                    FINAL_CACHE,
                    json!(FinalCache {
                        cache: self.cache.clone(),
                        listed
                    }),
                );
                return Ok(());
            }
            self.connect(context).await;
            sleep(backoff.next_exact()).await;
        }
    }

    async fn connect(&mut self, context: &Context) {
        let server = context.server(&mut self.dice);
        let mut connection = Connection {
            selector: self.selector.clone(),
            server,
            has_moved: self.cursor.is_some() && server != self.server,
            epoch: context.servers.epoch(),
            ..Connection::default()
        };
        let Some(watch) = self.open(context, &mut connection).await else {
            return;
        };
        if let Some(initial) = &connection.initial {
            self.cache.clone_from(initial);
        }
        self.server = server;
        self.cursor = Some((connection.from, connection.epoch));
        if let Some(mut watch) = watch {
            self.follow(&mut watch, &mut connection).await;
        }
        self.cursor = self.cursor.filter(|_| !connection.is_expired);
        context.note(CONNECTION, json!(connection));
    }

    /// Finds the starting point of a connection, and opens its stream if the server allows.
    async fn open(
        &mut self,
        context: &Context,
        connection: &mut Connection,
    ) -> Option<Option<Watch>> {
        let (servers, server) = (&context.servers, connection.server);
        let list = self.selector.list(context, self.workload);
        let watch = list
            .clone()
            .query("allowWatchBookmarks", true)
            .timeout(CONVERGENCE_TIMEOUT);
        if let Some(cursor) = self.cursor {
            (connection.from, connection.epoch) = cursor;
        } else if self.dice.chance(50) {
            let request = watch
                .query("sendInitialEvents", true)
                .query("resourceVersionMatch", "NotOlderThan");
            let mut watch = servers.watch(server, &request).await.ok()?;
            let initial = timeout_at(
                Instant::now() + CONNECTION_MEAN * 4,
                initial_events(&mut watch),
            );
            let (revision, objects) = initial.await.ok()??;
            (connection.from, connection.initial) = (revision, Some(contents(&objects)));
            return Some(Some(watch));
        } else {
            let reply = servers.send(server, &list).await;
            connection.from = reply.revision()?;
            connection.initial = Some(contents(resource::items(&reply.body)));
        }
        let watch = servers
            .watch(server, &watch.query("resourceVersion", connection.from))
            .await;
        connection.is_expired = watch.as_ref().is_err_and(|reply| reply.is(410));
        (watch.is_ok() || connection.is_expired || connection.initial.is_some()).then(|| watch.ok())
    }

    async fn follow(&mut self, watch: &mut Watch, connection: &mut Connection) {
        let deadline = Instant::now() + self.dice.exponential(CONNECTION_MEAN);
        while let Ok(Ok(Some(event))) = timeout_at(deadline, watch.next()).await {
            let object = &event["object"];
            let Some(revision) = resource::revision(object) else {
                connection.is_expired = object["code"] == 410;
                return;
            };
            self.cursor = Some((revision, connection.epoch));
            let Ok(kind) = ChangeKind::deserialize(&event["type"]) else {
                connection.frames.push(Frame::Bookmark(revision));
                continue;
            };
            let (name, value) = (resource::name(object).to_owned(), value(object).to_owned());
            match kind {
                ChangeKind::Deleted => self.cache.remove(&name),
                _ => self.cache.insert(name.clone(), (revision, value.clone())),
            };
            connection
                .frames
                .push(Frame::Event(kind, name, revision, value));
            if self.dice.chance(3) {
                return;
            }
        }
    }
}

/// Reads the initial events of a streaming list, up to the bookmark with their revision.
async fn initial_events(watch: &mut Watch) -> Option<(i64, Vec<Value>)> {
    let mut objects = Vec::new();
    loop {
        let mut event = watch.next().await.ok()??;
        let object = event["object"].take();
        match event["type"].as_str()? {
            "ADDED" => objects.push(object),
            "BOOKMARK" if object["metadata"]["annotations"][INITIAL_EVENTS_END] == "true" => {
                return Some((resource::revision(&object)?, objects));
            }
            "BOOKMARK" => {}
            _ => return None,
        }
    }
}
