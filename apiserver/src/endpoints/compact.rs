//! One client's compact watch: a position in the log of a [`CompactFeed`], whose bytes it only copies.

use std::sync::Arc;
use std::time::Duration;

use apiserver_protocol::body::Body;
use apiserver_protocol::negotiate;
use apiserver_protocol::respond::{self, Reply};
use apiserver_protocol::user::User;
use apiserver_storage::{Collection, Interest, Subscription};
use bytes::{Bytes, BytesMut};
use compact_watch::{Block, Kind, MEDIA_TYPE, PARAMETER, Projection};
use futures::{StreamExt, stream};
use seams::metrics::Counter;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use super::bookmarks::Schedule;
use super::resource::accept_of;
use super::selection::Selection;
use super::watch::PIECE;
use crate::compact_feed::{Batch, CompactFeed, Log};
use crate::instance::Api;
use crate::registry::Call;

/// A feed that needs longer to load is taken for broken.
const LOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// A due bookmark polls for the feed's progress, because changes outside the projection wake nobody.
const POLL_MIN: Duration = Duration::from_millis(5);
const POLL_MAX: Duration = Duration::from_millis(250);

/// The feed that a watch requests, if it can serve that watch.
pub(super) fn requested<'a>(
    api: &'a Api,
    call: &Call<'_>,
    selection: &Selection,
) -> Option<&'a CompactFeed> {
    let is_cluster_wide = selection.is_everything() && selection.namespace.is_empty();
    if !is_cluster_wide || !call.row.is_stored_version() || !call.query.flag("allowWatchBookmarks")
    {
        return None;
    }
    let name = negotiate::clauses(accept_of(call.headers))
        .first()?
        .parameter(PARAMETER);
    let feed = api
        .compact_feeds
        .iter()
        .find(|it| it.projection.name == name)?;
    // The request was authorized for the resource in its path.
    let resource = call.row.resource();
    (feed.projection.group == resource.group && feed.projection.resource == resource.name)
        .then_some(feed)
}

/// Responds with a compact watch, or returns `None` to leave the request to the plain one.
pub(super) async fn watch(
    api: &Arc<Api>,
    call: &Call<'_>,
    feed: &CompactFeed,
    resumed_from: Option<u64>,
    lifetime: Duration,
    scope: CancellationToken,
) -> Option<Reply> {
    let collection = call.stored().ok()?.collection.clone();
    if collection.has_unreadable("") {
        return None;
    }
    let deadline = call.deadline.min(Instant::now() + LOAD_TIMEOUT);
    let log = timeout_at(deadline, feed.subscribe()).await.ok()??;
    let start = match resumed_from {
        Some(revision) => Batch {
            revision,
            ..Batch::default()
        },
        None => log.borrow().snapshot(),
    };
    let resource = call.row.resource();
    let sent = api
        .metrics
        .watch_events
        .of(&[resource.group, resource.version, resource.name]);
    sent.inc_by(start.events as u64);
    let watcher = Watcher {
        api: api.clone(),
        projection: feed.projection,
        collection,
        log,
        snapshot: start.bytes,
        after: start.revision,
        next_delivery: Instant::now(),
        own_pods: own_pods(api, feed.projection, call.user),
        urgent_until: Instant::now(),
        schedule: Schedule::of(call.user),
        next_bookmark: Instant::now(),
        due_bookmark: None,
        is_over: false,
        sent,
    };
    let pieces = stream::unfold(watcher, |mut watcher| async move {
        let piece = watcher.next().await?;
        Some((Ok(piece), watcher))
    });
    let end = scope.run_until_cancelled_owned(sleep(lifetime));
    Some(respond::raw(
        200,
        MEDIA_TYPE,
        Body::pieces(pieces.take_until(end)),
    ))
}

/// Subscribes to the pods of a node, if they depend on the projection.
fn own_pods(api: &Api, projection: &Projection, user: &User) -> Option<Subscription> {
    let node = projection.pause_max.and(user.node_name())?;
    let pods = api.storage.collection("", "pods")?;
    Some(pods.subscribe(Interest::Field(node.into())))
}

struct Watcher {
    api: Arc<Api>,
    projection: &'static Projection,
    collection: Arc<Collection>,
    log: watch::Receiver<Log>,
    /// The part that is yet to be sent.
    snapshot: Bytes,
    /// With the snapshot, the client has all changes up to this revision.
    after: u64,
    next_delivery: Instant,
    /// With it, the projection limits a pause only when one of the node's pods has changed.
    own_pods: Option<Subscription>,
    /// The limit holds until then, since what the pod needs may not be in the log yet.
    urgent_until: Instant,
    schedule: Schedule,
    next_bookmark: Instant,
    due_bookmark: Option<Bookmark>,
    is_over: bool,
    sent: Counter,
}

/// A revision of the cache, which holds for the client once the log has reached a version of the collection.
struct Bookmark {
    revision: u64,
    version: u64,
}

impl Watcher {
    /// The next piece of the stream; `None` at its end.
    async fn next(&mut self) -> Option<Bytes> {
        if !self.snapshot.is_empty() {
            return Some(self.snapshot.split_to(PIECE.min(self.snapshot.len())));
        }
        if self.is_over {
            return None;
        }
        if Instant::now() < self.next_delivery {
            self.pause().await;
        }
        loop {
            self.schedule_bookmark();
            let Some(piece) = self.read_log() else {
                self.is_over = true;
                return Some(Block::encode(Kind::Expired, self.after, "").into());
            };
            if !piece.is_empty() {
                return Some(piece);
            }
            let wake = match self.due_bookmark {
                Some(_) => Instant::now() + self.limited_pause().clamp(POLL_MIN, POLL_MAX),
                None => self.next_bookmark,
            };
            let _ = timeout_at(wake, self.log.changed()).await;
        }
    }

    fn limited_pause(&self) -> Duration {
        self.projection.limit(self.log.borrow().pause)
    }

    async fn pause(&mut self) {
        let Some(pods) = &mut self.own_pods else {
            return sleep_until(self.next_delivery).await;
        };
        if timeout_at(self.next_delivery, pods.changed()).await.is_ok() {
            self.next_delivery = Instant::now();
            self.urgent_until = self.next_delivery + self.log.borrow().pause;
        }
    }

    fn schedule_bookmark(&mut self) {
        let now = Instant::now();
        if now >= self.next_bookmark {
            self.next_bookmark = now + self.schedule.until_next(&*self.api.seams.clock);
            // In this order, the version covers the revision.
            let revision = self.api.storage.cache.applied();
            let version = self.collection.version();
            self.due_bookmark = Some(Bookmark { revision, version });
        }
    }

    /// The blocks to send now, if any; `None` if the watch has expired.
    fn read_log(&mut self) -> Option<Bytes> {
        self.log.has_changed().ok()?;
        let log = self.log.borrow_and_update();
        let bytes: usize = log.after(self.after)?.map(|it| it.bytes.len()).sum();
        let mut piece = BytesMut::with_capacity(bytes.min(PIECE));
        for batch in log.after(self.after)? {
            if piece.len() >= PIECE {
                return Some(piece.freeze());
            }
            piece.extend_from_slice(&batch.bytes);
            self.sent.inc_by(batch.events as u64);
            self.after = batch.revision;
        }
        if !piece.is_empty() && self.due_bookmark.is_none() {
            let pause = match self.own_pods {
                Some(_) if Instant::now() >= self.urgent_until => log.pause,
                _ => self.projection.limit(log.pause),
            };
            self.next_delivery = Instant::now() + self.api.seams.rng.jitter(pause);
        }
        if let Some(bookmark) = self.due_bookmark.take_if(|it| it.version <= log.version) {
            self.after = self.after.max(bookmark.revision);
            piece.extend_from_slice(&Block::encode(Kind::Bookmark, self.after, ""));
        }
        Some(piece.freeze())
    }
}

#[cfg(test)]
mod tests {
    use apiserver_protocol::user::NODES;
    use compact_watch::SERVICES;
    use futures::FutureExt;
    use tokio::time::timeout;

    use super::*;
    use crate::testing::{PATIENCE, Server};

    /// A node's watch of Services, at the start of a pause that outlasts the test.
    async fn paused(api: &Arc<Api>, node: &str) -> Watcher {
        let user = User::new(&format!("system:node:{node}"), &[NODES]);
        let mut feeds = api.compact_feeds.iter();
        let feed = feeds.find(|it| *it.projection == SERVICES).unwrap();
        let later = Instant::now() + Duration::from_hours(1);
        Watcher {
            api: api.clone(),
            projection: feed.projection,
            collection: api.storage.collection("", "services").unwrap().into_owned(),
            log: feed.subscribe().await.unwrap(),
            snapshot: Bytes::new(),
            after: api.storage.cache.applied(),
            next_delivery: later,
            own_pods: own_pods(api, feed.projection, &user),
            urgent_until: Instant::now(),
            schedule: Schedule::of(&user),
            next_bookmark: later,
            due_bookmark: None,
            is_over: false,
            sent: api.metrics.watch_events.of(&["", "v1", "services"]),
        }
    }

    #[tokio::test]
    async fn a_pod_ends_the_pause_of_its_node_only() {
        let server = Server::start().await;
        server.namespace("a").await;
        let mut own = paused(&server.api, "n1").await;
        let mut other = paused(&server.api, "n2").await;
        let service =
            r#"{"metadata":{"name":"s"},"spec":{"type":"ExternalName","externalName":"a.test"}}"#;
        server
            .create("/api/v1/namespaces/a/services", service)
            .await
            .ok();
        let pod = r#"{"metadata":{"name":"p"},"spec":{"nodeName":"n1","containers":[{"name":"c","image":"i"}]}}"#;
        server.create("/api/v1/namespaces/a/pods", pod).await.ok();

        let piece = timeout(PATIENCE, own.next()).await.unwrap().unwrap();
        assert_eq!(piece[0], Kind::Records as u8);
        let end = other.next_delivery;
        assert_eq!(other.next().now_or_never(), None);
        assert_eq!(other.next_delivery, end);
    }
}
