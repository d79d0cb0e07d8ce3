//! LIST: which state of the objects, which page of it, and how it is written.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use api::codec::Encoding;
use api::doc::{Doc, New};
use api::field::FieldError;
use api::page::{self, Continue};
use api::schema::{self, Type};
use api::status::Status;
use apiserver_protocol::body::Body;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::respond::{self, Form, Reply};
use apiserver_storage::Object;
use apiserver_storage::cache::Behind;
use apiserver_storage::collection::{self, Tree};
use apiserver_storage::failure;
use bytes::{BufMut, Bytes, BytesMut};
use futures::stream;
use tokio::time::Instant;

use super::selection::Selection;
use super::shape::{self, MetaVersion, Shape};
use super::views::Reader;
use super::{staleness, table};
use crate::registry::{Call, Row};

/// How long a read waits for a revision that is in the future here.
const FUTURE_WAIT: Duration = Duration::from_secs(3);
/// Pieces in which long lists leave.
const PIECE: usize = 64 * 1024;
/// Lists up to here leave in one piece.
const WHOLE_MAX: usize = 256 * 1024;

/// What a list is about.
struct Options {
    resource_version: String,
    limit: usize,
    token: Option<Continue>,
}

/// A page of a list.
pub struct Page {
    /// The objects.
    pub objects: Vec<Arc<Object>>,
    /// The revision that they are of; 0 if they are not stored.
    pub revision: u64,
    /// Where the next page starts; empty at the end.
    pub token: String,
    /// Objects behind this page, where that is known.
    pub remaining: Option<i64>,
}

impl Page {
    /// All there is of what is not stored.
    pub fn whole(objects: Vec<Arc<Object>>) -> Self {
        Self {
            objects,
            revision: 0,
            token: String::new(),
            remaining: None,
        }
    }
}

/// Answers with the objects that are selected.
///
/// # Errors
///
/// If parameters make no sense or the wanted state cannot be had.
pub async fn list(call: &Call<'_>, shape: Shape, form: Form) -> Outcome<Reply> {
    answer(call, page(call, shape).await?, shape, form)
}

/// Answers with a page of objects.
///
/// # Errors
///
/// If the list has no schema.
pub fn answer(call: &Call<'_>, page: Page, shape: Shape, form: Form) -> Outcome<Reply> {
    match shape {
        Shape::Table(options) => Ok(table::many(call, &page, options, form)),
        _ => write(call.row, page, shape, form),
    }
}

/// The page that a request asks for.
///
/// # Errors
///
/// If parameters make no sense or the wanted state cannot be had.
pub async fn page(call: &Call<'_>, shape: Shape) -> Outcome<Page> {
    let mut looked_at = 0;
    let selection = Selection::read(call)?;
    let reader = Reader::of(call, shape).selecting(&selection);
    let mut page = select(call, &selection, reader, &mut looked_at).await?;
    if !selection.needs_views() {
        page.objects = reader.objects(page.objects).await?;
    }
    let of = [call.row.resource().group, call.row.resource().name];
    let metrics = &call.context.metrics;
    let by_index = [of[0], of[1], ""];
    metrics.lists.of(&by_index).inc();
    metrics.listed.of(&by_index).inc_by(looked_at);
    let returned = u64::try_from(page.objects.len()).unwrap_or_default();
    metrics.returned.of(&of).inc_by(returned);
    Ok(page)
}

async fn select(
    call: &Call<'_>,
    selection: &Selection,
    reader: Reader<'_>,
    looked_at: &mut u64,
) -> Outcome<Page> {
    let options = Options::read(call)?;
    let (stored, revision) = options.state(call).await?;
    let start = options.token.as_ref().map_or("", |token| &token.start);
    let namespace = &selection.namespace;
    let start = match (&**namespace, start) {
        ("", start) => start.to_string(),
        (_, "") => String::new(),
        (namespace, start) => format!("{namespace}/{start}"),
    };
    let tree = match selection.needs_views() {
        true => reader.tree(&stored, selection, &start).await?,
        false => call.stored()?.collection.narrow(
            &stored,
            revision,
            &selection.interest(call.row.resource().namespaced),
        ),
    };
    let mut page = Page {
        objects: Vec::new(),
        revision,
        token: String::new(),
        remaining: None,
    };
    let one = selection.one(call.row.resource().namespaced);
    if let (Some((namespace, name)), true) = (one, start.is_empty()) {
        let found = tree.get(&*apiserver_storage::keys::local(namespace, name));
        found.map_or(Ok(()), |object| object.readable())?;
        let found = found.filter(|object| selection.matches(object));
        page.objects.extend(found.cloned());
        return Ok(page);
    }
    let mut rest = collection::from(&tree, namespace, &start);
    let mut last = None;
    for (key, object) in rest.by_ref() {
        *looked_at += 1;
        if !selection.selects(key, object)? {
            continue;
        }
        if page.objects.len() == options.limit {
            // This one starts the next page.
            let start = last.map_or_else(|| key.to_string(), |last: &Arc<str>| format!("{last}\0"));
            let start = match &**namespace {
                "" => start,
                namespace => start[namespace.len() + 1..].to_string(),
            };
            let token = Continue {
                resource_version: Some(revision),
                start,
            };
            page.token = token.encode();
            if selection.is_everything() {
                let behind = rest.count() + 1;
                page.remaining = i64::try_from(behind).ok();
            }
            call.stored()?.collection.pin(revision, stored);
            break;
        }
        last = Some(key);
        page.objects.push(object.clone());
    }
    Ok(page)
}

impl Options {
    fn read(call: &Call<'_>) -> Outcome<Self> {
        let query = call.query;
        let token = match query.text("continue") {
            "" => None,
            token => Some(Continue::decode(token).map_err(|why| {
                let message = format!("invalid continue token: {why}");
                Status::bad_request(message)
            })?),
        };
        let options = Self {
            resource_version: query.text("resourceVersion").to_string(),
            limit: query.limit(),
            token,
        };
        let is_set = !matches!(&*options.resource_version, "" | "0");
        if options.token.is_some() && is_set {
            let message = "specifying resource version is not allowed when using continue";
            return Err(Status::bad_request(message).into());
        }
        Ok(options)
    }

    /// The state that is asked for.
    async fn state(&self, call: &Call<'_>) -> Outcome<(Tree, u64)> {
        let collection = &call.stored()?.collection;
        let cache = &call.context.storage.cache;
        match &self.token {
            Some(Continue {
                resource_version: Some(revision),
                start,
            }) => {
                wait_for(call, *revision).await?;
                let tree = collection.tree_at(*revision, true);
                let tree = tree.filter(|_| !cache.horizon.is_beyond(*revision));
                let tree = tree.ok_or_else(|| {
                    let token = Continue {
                        resource_version: None,
                        start: start.clone(),
                    };
                    Status::expired_token(token.encode())
                })?;
                return Ok((tree, *revision));
            }
            Some(_) if staleness::enforce(call).await? => return latest(call),
            Some(_) => {
                let caught_up = cache.catch_up(call.deadline).await;
                caught_up.map_err(|error| failure::of_read(&error))?;
                return latest(call);
            }
            None => {}
        }
        if seams::Mutant::CacheReadyBeforeSync.is_planted() && self.resource_version.is_empty() {
            wait_filled(call).await?;
            return latest(call);
        }
        let bad =
            |error: FieldError| Status::bad_request(format!("invalid resource version: {error}"));
        let wanted = page::resource_version(&self.resource_version).map_err(bad)?;
        let is_exact = call.query.is_exact();
        let is_bounded = !is_exact && staleness::enforce(call).await?;
        match (&*self.resource_version, wanted) {
            ("", _) if is_bounded => {}
            ("", _) => {
                let caught_up = cache.catch_up(call.deadline).await;
                caught_up.map_err(|error| failure::of_read(&error))?;
            }
            (_, 0) => wait_filled(call).await?,
            (_, wanted) => wait_for(call, wanted).await?,
        }
        if is_exact {
            let tree = collection.tree_at(wanted, self.limit < usize::MAX);
            let tree = tree.filter(|_| !cache.horizon.is_beyond(wanted));
            let tree = tree.ok_or_else(|| {
                Status::expired("The resourceVersion for the provided list is too old.")
            })?;
            return Ok((tree, wanted));
        }
        latest(call)
    }
}

/// The present state and its revision, which no later watch may miss anything after.
fn latest(call: &Call<'_>) -> Outcome<(Tree, u64)> {
    // In this order: what is applied meanwhile is in the state.
    let applied = call.context.storage.cache.applied();
    let (tree, latest, _) = call.stored()?.collection.state();
    Ok((tree, latest.max(applied)))
}

/// Waits until the cache has been filled for the first time.
///
/// # Errors
///
/// If the deadline passes first.
pub async fn wait_filled(call: &Call<'_>) -> Outcome<()> {
    let filled = call.context.storage.cache.wait_for(1, call.deadline).await;
    filled.map_err(|error| failure::of_read(&error))
}

/// Waits for a revision that another server may have told the client.
///
/// # Errors
///
/// If it stays in the future.
pub async fn wait_for(call: &Call<'_>, revision: u64) -> Outcome<()> {
    let cache = &call.context.storage.cache;
    let deadline = call.deadline.min(Instant::now() + FUTURE_WAIT);
    match cache.wait_for(revision, deadline).await {
        Ok(()) => Ok(()),
        Err(Behind::Late(0)) => Err(failure::of_read(&Behind::Late(0))),
        Err(Behind::Late(current)) => {
            Err(Status::too_large_resource_version(revision, current).into())
        }
        Err(error) => Err(failure::of_read(&error)),
    }
}

/// `metadata` of a list.
pub fn list_metadata(doc: &mut Doc, page: &Page) {
    let top = doc.top();
    let metadata = doc.object(top, "metadata");
    if page.revision > 0 {
        doc.set(metadata, "resourceVersion", &page.revision.to_string());
    }
    if !page.token.is_empty() {
        doc.set(metadata, "continue", &page.token);
    }
    if let Some(remaining) = page.remaining {
        doc.set(metadata, "remainingItemCount", remaining);
    }
}

fn write(row: &Row, page: Page, shape: Shape, form: Form) -> Outcome<Reply> {
    let (api_version, schema) = match shape {
        Shape::Metadata(version) => (
            version.api_version(),
            schema::kind("meta.k8s.io", version.name(), "PartialObjectMetadataList"),
        ),
        _ => (&*row.api_version, row.list.as_deref()),
    };
    let schema = schema.ok_or_else(|| Status::internal("the list has no schema"))?;
    let mut head = Doc::of_kind(api_version, &schema.name);
    let top = head.top();
    list_metadata(&mut head, &page);
    // Upstream's unstructured lists always have this key, and their items keep their type.
    let is_unstructured = shape == Shape::Whole && row.custom().is_some();
    if is_unstructured {
        head.set_path(&["metadata", "continue"], &page.token);
    }
    match form.encoding {
        Encoding::Json if !form.is_pretty => Ok(json(row, page, shape, &head, form)),
        // Only that list has its items under another tag.
        Encoding::Protobuf if shape != Shape::Metadata(MetaVersion::V1Beta1) => {
            Ok(protobuf(row, &page, shape, &head, schema, form))
        }
        _ => {
            let items = head.set(top, "items", New::List);
            for object in &page.objects {
                let bytes = shape::one(row, object, shape, Encoding::Json);
                let item = api::codec::json::parse(bytes.to_vec()).unwrap_or_default();
                let item = head.absorb(item);
                if shape == Shape::Whole && !is_unstructured {
                    head.remove(item, "kind");
                    head.remove(item, "apiVersion");
                }
                head.push_id(items, item);
            }
            Ok(respond::object(200, &head, schema, form))
        }
    }
}

/// The pieces of an element in a JSON list.
fn item(row: &Row, object: &Object, shape: Shape, out: &mut BytesMut) {
    if shape == Shape::Whole && row.custom().is_none() {
        out.put_u8(b'{');
        if row.is_stored_version() {
            out.put_slice(&object.as_item());
        } else {
            let bytes = shape::one(row, object, shape, Encoding::Json);
            out.put_slice(&Object::new(object.revision, bytes).as_item());
        }
    } else {
        out.put_slice(&shape::one(row, object, shape, Encoding::Json));
    }
}

/// A JSON list: in one piece if it is short, else in pieces that are made as they are sent.
fn json(row: &Row, page: Page, shape: Shape, head: &Doc, form: Form) -> Reply {
    let mut head = head.to_string().into_bytes();
    head.pop();
    head.extend_from_slice(b",\"items\":[");
    let total: usize = page.objects.iter().map(|object| object.json_len()).sum();
    if total <= WHOLE_MAX || form.is_gzip || !row.is_stored_version() {
        let mut out = BytesMut::with_capacity(head.len() + total + 4);
        out.put_slice(&head);
        for (at, object) in page.objects.iter().enumerate() {
            if at > 0 {
                out.put_u8(b',');
            }
            item(row, object, shape, &mut out);
        }
        out.put_slice(b"]}\n");
        return respond::bytes(200, out.freeze(), form);
    }
    let first = BytesMut::from(&*head);
    let todo: VecDeque<Arc<Object>> = page.objects.into();
    let is_custom = row.custom().is_some();
    let pieces = stream::unfold(Some((first, todo, true)), move |state| async move {
        let (mut out, mut todo, mut is_first) = state?;
        out.reserve(PIECE);
        while out.len() < PIECE {
            let Some(object) = todo.pop_front() else {
                out.put_slice(b"]}\n");
                return Some((Ok(out.freeze()), None));
            };
            if !is_first {
                out.put_u8(b',');
            }
            is_first = false;
            if let Shape::Metadata(version) = shape {
                let partial = shape::partial(&object.doc(), version);
                out.put_slice(partial.to_string().as_bytes());
            } else if is_custom {
                out.put_slice(&object.json());
            } else {
                out.put_u8(b'{');
                out.put_slice(&object.as_item());
            }
        }
        Some((Ok(out.freeze()), Some((BytesMut::new(), todo, is_first))))
    });
    respond::raw(200, "application/json", Body::pieces(pieces))
}

/// A protobuf list: the envelope, the list's metadata, then the elements under their tag.
fn protobuf(row: &Row, page: &Page, shape: Shape, head: &Doc, schema: &Type, form: Form) -> Reply {
    let mut metadata = Vec::new();
    api::codec::protobuf::encode(head, schema, &mut metadata);
    let items: Vec<Bytes> = page
        .objects
        .iter()
        .map(|object| {
            let bytes = shape::one(row, object, shape, Encoding::Protobuf);
            api::codec::protobuf::Envelope::open(&bytes)
                .map(|envelope| bytes.slice_ref(envelope.raw))
                .unwrap_or_default()
        })
        .collect();
    let of = |key| head.root().text(&[key]);
    let body = api::codec::protobuf::list(of("apiVersion"), of("kind"), &metadata, &items);
    respond::bytes(200, body, form)
}
