//! LIST: which state of the objects, and which page of it. `encode` writes the page.

mod encode;

use std::sync::Arc;
use std::time::Duration;

use api::field::FieldError;
use api::page::{self, Continue};
use api::status::Status;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::respond::{Form, Reply};
use apiserver_storage::Object;
use apiserver_storage::cache::Behind;
use apiserver_storage::collection::{self, Tree};
use apiserver_storage::failure;
use tokio::time::Instant;

use super::selection::Selection;
use super::shape::Shape;
use super::views::Reader;
use super::{staleness, table};
use crate::registry::Call;

/// How long a read waits for a revision that is in the future here.
const FUTURE_WAIT: Duration = Duration::from_secs(3);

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
    answer(call, page(call, shape).await?, shape, form).await
}

/// Answers with a page of objects.
///
/// # Errors
///
/// If the list cannot be encoded before the deadline.
pub async fn answer(call: &Call<'_>, page: Page, shape: Shape, form: Form) -> Outcome<Reply> {
    match shape {
        Shape::Table(options) => table::many(call, page, options, form),
        _ => encode::reply(call, page, shape, form).await,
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
