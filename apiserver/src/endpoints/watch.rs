//! WATCH: a cursor into a resource's changes, and what each change is to the one who watches.

mod extension;

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use api::codec::{Encoding, protobuf};
use api::conform::{Unknown, conform};
use api::doc::Doc;
use api::minor::Minor;
use api::page;
use api::schema::Type;
use api::status::Status;
use apiserver_protocol::body::Body;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::metrics::scope;
use apiserver_protocol::respond::{self, Form, Reply};
use apiserver_storage::cache::Behind;
use apiserver_storage::collection::{self, Change, Collection, Cursor, Pulled, Tree};
use apiserver_storage::failure;
use apiserver_storage::{Cache, Interest, Object, Subscription};
use bytes::{BufMut, Bytes, BytesMut};
use futures::{StreamExt, stream};
use http::header::UPGRADE;
use seams::metrics::{Counter, Histogram};
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::bookmarks::Schedule;
use super::compact;
use super::list::{wait_filled, wait_for};
use super::selection::Selection;
use super::shape::{self, Include, Shape, TableOptions};
use super::table;
use super::views::{self, Reader};
use crate::instance::Api;
use crate::registry::{Call, Row};
use extension::Extension;

/// Changes that are taken from the ring at once.
const PULL: usize = 256;
/// Frames are gathered into pieces of about this size.
pub(super) const PIECE: usize = 64 * 1024;
/// Smaller pieces, such as most single events, are not compressed: that would cost CPU for every watcher.
const DEFLATE_BYTES_MIN: usize = 16 * 1024;
/// The last bookmark comes this long before the end.
const LAST_BOOKMARK: Duration = Duration::from_secs(2);
/// A watch without a timeout of its own ends after this long, and up to twice that.
const TIMEOUT_MIN: Duration = Duration::from_secs(1800);
/// Whoever asks for more gets this: clocks have an end.
const TIMEOUT_MAX: Duration = Duration::from_hours(24 * 365);

/// Who watches what, from where on.
struct Watcher {
    api: Arc<Api>,
    row: Arc<Row>,
    /// Tables keep the columns that the watch began with.
    minor: Minor,
    selection: Selection,
    shape: Shape,
    encoding: Encoding,
    extension: Option<Extension>,
    collection: Arc<Collection>,
    cursor: Cursor,
    /// Changes up to here were known to the client when it came. This stays: a revision may have several.
    since: u64,
    /// Changes up to here are known to it now, which bookmarks tell.
    after: u64,
    initial: VecDeque<Arc<Object>>,
    /// The initial objects end with a bookmark of this revision.
    initial_end: Option<u64>,
    bookmarks: bool,
    with_columns: bool,
    bookmark_schedule: Schedule,
    next_bookmark: Instant,
    /// One is sent once all is that happened before.
    is_bookmark_due: bool,
    end: Instant,
    subscription: Subscription,
    /// Rings when the CRD of a custom resource changes.
    definition_bell: Option<Subscription>,
    /// Goes off when a bookmark is due or the watch ends. Set anew only then, and not for every event.
    alarm: Pin<Box<Sleep>>,
    /// The server ends, or is cut off from the store.
    stopped: Pin<Box<WaitForCancellationFutureOwned>>,
    is_over: bool,
    sent: Counter,
    sizes: Histogram,
    /// When it was asked for and how far it reaches, for metrics.
    asked: (Instant, &'static str),
}

/// Answers with a stream of changes.
///
/// # Errors
///
/// If parameters make no sense or the place to start from cannot be had.
pub async fn watch(
    api: &Arc<Api>,
    row: &Arc<Row>,
    call: &Call<'_>,
    shape: Shape,
    form: Form,
) -> Outcome<Reply> {
    let asked = (Instant::now(), scope(call.info));
    let selection = Selection::read(call)?;
    let is_bounded = super::staleness::enforce(call).await?;
    // A server that is cut off has nothing new to tell.
    let scope = api.storage.quorum.regained(call.deadline).await;
    let scope =
        scope.ok_or_else(|| failure::of_read(&Behind::Late(api.storage.cache.applied())))?;
    let interest = selection.interest(row.resource().namespaced);
    let mut start = start(call, &interest, is_bounded).await?;
    if shape == Shape::Whole
        && (start.is_resumed || start.ends_with_bookmark)
        && let Some(feed) = compact::requested(api, call, &selection)
    {
        let resumed_from = start.is_resumed.then_some(start.after);
        let reply = compact::watch(
            api,
            call,
            feed,
            resumed_from,
            lifetime(call)?,
            scope.clone(),
        );
        if let Some(reply) = reply.await {
            return Ok(reply);
        }
    }
    let collection = call.stored()?.collection.clone();
    let extension = Extension::requested(call.headers, form.encoding, &collection);
    let is_history = matches!(extension, Some(Extension::History(_)));
    if is_history {
        start.after = api.storage.cache.replayed_until();
        start.initial = None;
        start.ends_with_bookmark = false;
    }
    let initial = start
        .initial
        .map(|tree| collection.narrow(&tree, start.after, &interest));
    let subscription = collection.subscribe(interest);
    let bookmarks = Schedule::of(call.user);
    let now = Instant::now();
    // Whoever resumes wants to know at once that nothing is missing any more.
    let first_bookmark = match start.is_resumed {
        true => now,
        false => now + bookmarks.until_next(&*api.seams.clock),
    };
    let gvr = [
        row.resource().group,
        row.resource().version,
        row.resource().name,
    ];
    let mut watcher = Watcher {
        api: api.clone(),
        row: row.clone(),
        minor: call.minor,
        selection,
        shape,
        encoding: form.encoding,
        extension,
        collection,
        cursor: start.cursor,
        since: start.after,
        after: start.after,
        initial: VecDeque::new(),
        initial_end: start.ends_with_bookmark.then_some(start.after),
        bookmarks: call.query.flag("allowWatchBookmarks"),
        with_columns: true,
        next_bookmark: first_bookmark,
        is_bookmark_due: false,
        end: now + lifetime(call)?,
        subscription,
        bookmark_schedule: bookmarks,
        definition_bell: views::definition_bell(api, row),
        alarm: Box::pin(sleep_until(now)),
        stopped: Box::pin(scope.cancelled_owned()),
        is_over: false,
        sent: api.metrics.watch_events.of(&gvr),
        sizes: api.metrics.watch_event_sizes.of(&gvr),
        asked,
    };
    watcher.set_alarm();
    if let Some(tree) = initial {
        let reader = Reader::of(call, shape).selecting(&watcher.selection);
        if watcher.selection.needs_views() {
            watcher.take_initial(&reader.tree(&tree, &watcher.selection, "").await?)?;
        } else {
            watcher.take_initial(&tree)?;
            let initial = std::mem::take(&mut watcher.initial);
            watcher.initial = reader.objects(initial.into()).await?.into();
        }
    }
    let media_type = match form.encoding {
        Encoding::Protobuf => "application/vnd.kubernetes.protobuf;stream=watch",
        _ => "application/json",
    };
    if let Some(refusal) = start.refusal {
        let frame = watcher.error(&refusal);
        return Ok(respond::raw(200, media_type, frame));
    }
    let pieces = stream::unfold(watcher, |mut watcher| async move {
        let piece = watcher.next().await?;
        Some((piece, watcher))
    });
    let mut reply = match start.ends_with_bookmark && is_gzip_negotiated(call) {
        true => respond::gzip::reply(media_type, pieces.map(Ok), DEFLATE_BYTES_MIN),
        false => respond::raw(200, media_type, Body::pieces(pieces.map(Ok))),
    };
    if is_history {
        extension::confirm_history(reply.headers_mut());
    }
    Ok(reply)
}

/// Whether a WatchList is compressed. A WebSocket splits the body into events, so it needs them plain.
fn is_gzip_negotiated(call: &Call<'_>) -> bool {
    respond::takes_gzip(call.headers)
        && !call.headers.contains_key(UPGRADE)
        && api::gates::is_on("WatchListCompression", call.minor)
}

/// How long a watch goes on: as long as is asked, or so that not all end together.
fn lifetime(call: &Call<'_>) -> Outcome<Duration> {
    let seconds = call.query.integer("timeoutSeconds")?.unwrap_or_default();
    Ok(match u64::try_from(seconds) {
        Ok(seconds) if seconds > 0 => Duration::from_secs(seconds).min(TIMEOUT_MAX),
        _ => {
            let jitter = call.context.seams.rng.next_u64() % TIMEOUT_MIN.as_secs();
            TIMEOUT_MIN + Duration::from_secs(jitter)
        }
    })
}

/// Where a watch starts.
struct Start {
    cursor: Cursor,
    after: u64,
    initial: Option<Tree>,
    ends_with_bookmark: bool,
    /// It goes on from where the client knows everything.
    is_resumed: bool,
    /// The stream is this error and nothing else.
    refusal: Option<Box<Status>>,
}

async fn start(call: &Call<'_>, interest: &Interest, is_bounded: bool) -> Outcome<Start> {
    let query = call.query;
    let collection = &call.stored()?.collection;
    let text = query.text("resourceVersion");
    let wanted =
        page::resource_version(text).map_err(|error| Status::bad_request(error.to_string()))?;
    // Whoever names no version wants what is there first, and may be told where that ends.
    let starts_anew = wanted == 0 && query.text("resourceVersionMatch").is_empty();
    let sends_initial = query.maybe_flag("sendInitialEvents");
    let sends_initial = sends_initial.or_else(|| starts_anew.then_some(true));
    let cache: &Cache = &call.context.storage.cache;
    match (sends_initial, wanted) {
        (Some(true), 0) if text.is_empty() && !is_bounded => {
            let caught_up = cache.catch_up(call.deadline).await;
            caught_up.map_err(|error| failure::of_read(&error))?;
        }
        (Some(true), 1..) => wait_for(call, wanted).await?,
        _ => wait_filled(call).await?,
    }
    let applied = cache.applied();
    if wanted == 0 || sends_initial == Some(true) {
        let (tree, latest, cursor) = collection.state();
        return Ok(Start {
            cursor,
            after: latest.max(applied),
            initial: (sends_initial != Some(false)).then_some(tree),
            ends_with_bookmark: sends_initial == Some(true) && query.flag("allowWatchBookmarks"),
            is_resumed: false,
            refusal: None,
        });
    }
    let cursor = collection.resume(interest, wanted);
    let (cursor, refusal) =
        match cursor.filter(|_| views::can_resume(call.context, call.row, wanted)) {
            Some(cursor) => (cursor, None),
            None => {
                let message = format!("too old resource version: {wanted} ({applied})");
                let (_, _, cursor) = collection.state();
                (cursor, Some(Box::new(Status::expired(message))))
            }
        };
    Ok(Start {
        cursor,
        after: wanted,
        initial: None,
        ends_with_bookmark: false,
        is_resumed: true,
        refusal,
    })
}

impl Watcher {
    fn take_initial(&mut self, tree: &Tree) -> Outcome<()> {
        let one = self.selection.one(self.row.resource().namespaced);
        if let Some((namespace, name)) = one {
            let found = tree.get(&*apiserver_storage::keys::local(namespace, name));
            found.map_or(Ok(()), |object| object.readable())?;
            let found = found.filter(|object| self.selection.matches(object));
            self.initial.extend(found.cloned());
            return Ok(());
        }
        for (key, object) in collection::within(tree, &self.selection.namespace) {
            if self.selection.selects(key, object)? {
                self.initial.push_back(object.clone());
            }
        }
        Ok(())
    }

    /// The last piece of the stream, if a change that may concern this watcher is unreadable: the events before it,
    /// then 500, or 410 if a new list would succeed.
    fn end_at_unreadable(&mut self, changes: &[Arc<Change>]) -> Option<Bytes> {
        let at = changes.iter().position(|change| {
            !change.is_readable()
                && change.revision > self.since
                && self.selection.covers(&change.key)
        })?;
        let events = self.gather(&changes[..at]).unwrap_or_default();
        let status = match self.collection.try_get(&changes[at].key) {
            Err(error) => Status::internal(error),
            Ok(_) => {
                let (after, revision) = (self.after, changes[at].revision);
                Status::expired(format!("too old resource version: {after} ({revision})"))
            }
        };
        self.is_over = true;
        Some([events, self.error(&status)].concat().into())
    }

    /// The next piece of the stream; none at its end.
    async fn next(&mut self) -> Option<Bytes> {
        if self.is_over {
            return None;
        }
        let mut out = BytesMut::new();
        while out.len() < PIECE {
            let Some(object) = self.initial.pop_front() else {
                break;
            };
            let frame = self.frame("ADDED", &object);
            self.put(&frame, &mut out);
        }
        if self.initial.is_empty() {
            self.initial.shrink_to_fit();
        }
        if self.initial.is_empty()
            && let Some(revision) = self.initial_end.take()
        {
            let bookmark = self.bookmark(revision, true);
            out.put_slice(&bookmark);
            let ((began, scope), of) = (self.asked, self.row.resource());
            let labels = [of.group, of.version, of.name, scope];
            let took = began.elapsed().as_secs_f64();
            self.api.metrics.watch_lists.of(&labels).observe(took);
        }
        if !out.is_empty() {
            return Some(out.freeze());
        }
        self.follow().await
    }

    fn put(&self, frame: &Bytes, out: &mut BytesMut) {
        self.count(frame);
        out.put_slice(frame);
    }

    fn count(&self, frame: &Bytes) {
        self.sent.inc();
        self.sizes.observe(frame.len() as f64);
    }

    /// What changes are to this watcher, in one piece. Where that is one frame, it is not copied.
    fn gather(&mut self, changes: &[Arc<Change>]) -> Option<Bytes> {
        let frames = changes.iter().filter_map(|change| {
            let event = self.change(change)?;
            let extension = self.extension.as_ref();
            extension
                .and_then(|one| one.extend(&self.api, change, &event))
                .or(Some(event))
        });
        let mut frames: Vec<Bytes> = frames.collect();
        frames.iter().for_each(|frame| self.count(frame));
        if frames.len() < 2 {
            return frames.pop();
        }
        let mut piece = BytesMut::with_capacity(frames.iter().map(Bytes::len).sum());
        frames.iter().for_each(|frame| piece.put_slice(frame));
        Some(piece.freeze())
    }

    fn last_bookmark(&self) -> Instant {
        self.end - LAST_BOOKMARK
    }

    fn set_alarm(&mut self) {
        let bookmark = self.next_bookmark.min(self.last_bookmark());
        let next = match self.bookmarks {
            true => bookmark.min(self.end),
            false => self.end,
        };
        self.alarm.as_mut().reset(next);
    }

    fn schedule_bookmark(&mut self) {
        self.next_bookmark =
            Instant::now() + self.bookmark_schedule.until_next(&*self.api.seams.clock);
    }

    fn pull(&mut self) -> Pulled {
        if let Some(Extension::History(changes)) = &mut self.extension {
            return Pulled::Changes(changes.drain(..PULL.min(changes.len())).collect());
        }
        self.collection
            .pull_for(&mut self.subscription, &mut self.cursor, PULL)
    }

    /// The revision from which the client resumes. An indexed watcher may have slept through many.
    fn final_revision(&mut self) -> u64 {
        let applied = self.api.storage.cache.applied();
        match self.pull() {
            // The CRD of a custom resource may have changed meanwhile.
            Pulled::Changes(changes) if changes.is_empty() && self.row.custom().is_none() => {
                self.after.max(applied)
            }
            _ => self.after,
        }
    }

    /// Waits for changes and gathers them.
    async fn follow(&mut self) -> Option<Bytes> {
        loop {
            let before = self.api.storage.cache.applied();
            if seams::Mutant::BookmarkAhead.is_planted()
                && self.bookmarks
                && self.next_bookmark <= Instant::now()
            {
                self.schedule_bookmark();
                self.set_alarm();
                return Some(self.bookmark(before.max(self.after), false));
            }
            match self.pull() {
                Pulled::Behind => {
                    self.is_over = true;
                    let message = format!("too old resource version: {} ({before})", self.after);
                    return Some(self.error(&Status::expired(message)));
                }
                Pulled::Changes(mut changes) => {
                    let is_drained = changes.is_empty();
                    if self.row.custom().is_some() {
                        changes = match Box::pin(self.viewed(changes)).await {
                            Ok(changes) => changes?,
                            Err(status) => {
                                self.is_over = true;
                                return Some(self.error(&status));
                            }
                        };
                    }
                    if let Some(piece) = self.end_at_unreadable(&changes) {
                        return Some(piece);
                    }
                    if let Some(piece) = self.gather(&changes) {
                        return Some(piece);
                    }
                    if !is_drained {
                        continue;
                    }
                    if matches!(self.extension, Some(Extension::History(_))) {
                        return None;
                    }
                    self.after = self.after.max(before);
                    if std::mem::take(&mut self.is_bookmark_due) {
                        return Some(self.bookmark(self.after, false));
                    }
                }
            }
            tokio::select! {
                () = self.subscription.changed() => {}
                () = views::rung(&mut self.definition_bell) => {}
                () = self.alarm.as_mut() => {
                    let now = Instant::now();
                    if now >= self.end {
                        return None;
                    }
                    let is_last = now >= self.last_bookmark();
                    self.schedule_bookmark();
                    self.bookmarks &= !is_last;
                    self.set_alarm();
                    self.is_bookmark_due = true;
                }
                () = self.stopped.as_mut() => {
                    // The client goes on at another server from here.
                    self.is_over = true;
                    let revision = self.final_revision();
                    return self.bookmarks.then(|| self.bookmark(revision, false));
                }
            }
        }
    }

    /// Changes of custom objects as this watcher is to see them; none once all have been sent that came before its
    /// CRD changed how objects read.
    async fn viewed(&mut self, mut changes: Vec<Arc<Change>>) -> Outcome<Option<Vec<Arc<Change>>>> {
        // After the pull: the cache applies a CRD before any object that is newer.
        if let Some(end) = views::follow_definition(&self.api, &mut self.row) {
            changes.retain(|change| change.revision < end);
            if changes.is_empty() {
                return Ok(None);
            }
        }
        let selection = &self.selection;
        changes.retain(|change| change.revision > self.since && selection.covers(&change.key));
        let reader = Reader::of_watch(&self.api, &self.row, self.shape).selecting(selection);
        reader
            .changes(changes, selection.needs_views())
            .await
            .map(Some)
    }

    /// What a change is to this watcher.
    fn change(&mut self, change: &Change) -> Option<Bytes> {
        if change.revision <= self.since || !self.selection.is_in_namespace(&change.key) {
            return None;
        }
        self.after = change.revision;
        if !change.is_readable() {
            return None;
        }
        let before = change.before.as_ref();
        let (was, is) = if self.selection.is_everything() {
            (before.is_some(), change.now.is_some())
        } else {
            let meant = |object: &Arc<Object>| self.selection.matches(object);
            (
                before.is_some_and(meant),
                change.now.as_ref().is_some_and(meant),
            )
        };
        match (was, is) {
            (false, false) => None,
            (false, true) if before.is_some() => {
                change.now.as_ref().map(|now| self.frame("ADDED", now))
            }
            (false, true) => self.shared(change, "ADDED", change.now.as_ref()?),
            (true, true) => self.shared(change, "MODIFIED", change.now.as_ref()?),
            (true, false) => match &change.last {
                Some(last) => self.shared(change, "DELETED", last),
                // It is there still, but not for this watcher: what it was, as of now.
                None => before.map(|before| self.frame("DELETED", &before.at(change.revision))),
            },
        }
    }

    /// A frame that most watchers of the change send alike.
    fn shared(&mut self, change: &Change, kind: &str, object: &Arc<Object>) -> Option<Bytes> {
        if self.shape != Shape::Whole || !self.row.is_stored_version() {
            return Some(self.frame(kind, object));
        }
        let at = match self.encoding {
            Encoding::Json => 0,
            Encoding::Protobuf => 1,
            Encoding::Yaml => return Some(self.frame(kind, object)),
        };
        Some(change.frame(at, || self.frame(kind, object)))
    }

    fn frame(&mut self, kind: &str, object: &Arc<Object>) -> Bytes {
        if let Shape::Table(options) = self.shape {
            return self.table_frame(kind, object, options);
        }
        let bytes = shape::one(&self.row, object, self.shape, self.encoding);
        wrap(kind, &bytes, self.encoding)
    }

    fn table_frame(&mut self, kind: &str, object: &Object, options: TableOptions) -> Bytes {
        let now = self.api.moment();
        let with_columns = std::mem::take(&mut self.with_columns);
        let table = table::write(&self.row, self.minor, object, options, with_columns, now);
        wrap(kind, &table, self.encoding)
    }

    /// Tells the client how far it is.
    fn bookmark(&mut self, revision: u64, ends_initial: bool) -> Bytes {
        let mut doc = Doc::new();
        let top = doc.top();
        let (kind, api_version, schema): (_, _, Option<&Type>) = match self.shape {
            Shape::Metadata(version) => (
                "PartialObjectMetadata",
                version.api_version(),
                shape::metadata_schema(),
            ),
            _ => (
                self.row.resource().kind,
                &*self.row.api_version,
                Some(&*self.row.schema),
            ),
        };
        doc.set(top, "kind", kind);
        doc.set(top, "apiVersion", api_version);
        doc.set_path(&["metadata", "resourceVersion"], &revision.to_string());
        if ends_initial {
            let key = "k8s.io/initial-events-end";
            doc.set_path(&["metadata", "annotations", key], "true");
        }
        if let Some(schema) = schema {
            // Nothing in it can be of a wrong type.
            let _ = conform(&mut doc, schema, Unknown::Keep);
        }
        match (self.shape, schema) {
            (Shape::Table(mut options), _) => {
                if ends_initial && options.include == Include::Nothing {
                    options.include = Include::Metadata;
                }
                let text = Bytes::from(doc.to_string());
                self.table_frame("BOOKMARK", &Object::new(revision, text), options)
            }
            (_, Some(schema)) => {
                let bytes = respond::encode(&doc, schema, self.encoding);
                wrap("BOOKMARK", &bytes, self.encoding)
            }
            (_, None) => Bytes::new(),
        }
    }

    fn error(&self, status: &Status) -> Bytes {
        let doc = status.to_doc();
        let bytes = match respond::status_schema() {
            Some(schema) => respond::encode(&doc, schema, self.encoding),
            None => doc.to_string().into_bytes(),
        };
        wrap("ERROR", &bytes, self.encoding)
    }
}

/// An event as it stands in the stream.
fn wrap(kind: &str, object: &[u8], encoding: Encoding) -> Bytes {
    if encoding == Encoding::Protobuf {
        return protobuf::watch_event(kind, object).into();
    }
    let mut out = BytesMut::with_capacity(object.len() + kind.len() + 24);
    out.put_slice(b"{\"type\":\"");
    out.put_slice(kind.as_bytes());
    out.put_slice(b"\",\"object\":");
    out.put_slice(object);
    out.put_slice(b"}\n");
    out.freeze()
}
