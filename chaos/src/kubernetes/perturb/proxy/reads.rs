//! Serves an earlier state, as an API server whose cache lags does.
//!
//! It keeps the API's guarantees: a read without a `resourceVersion` stays consistent, and a watch skips no event
//! without expiring.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use api::status::{Qualified, Status};
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::StatusCode;
use http::header::{ACCEPT, CONTENT_TYPE};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use seams::lock;
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tower::BoxError;

use super::super::normalize::LEASES;
use super::super::plan::Fault;
use super::{Call, Proxy, Response, WATCH_TIMEOUT, collect, full};
use crate::kubernetes::resource::{self, INITIAL_EVENTS_END};
use crate::kubernetes::servers::Watch;

/// A period in which the cache stays at one revision.
pub(in super::super) struct Lag {
    revision: i64,
    has_effect: AtomicBool,
    ended: CancellationToken,
}

impl Lag {
    /// Whether the operator has read stale data or waits for an event.
    pub(in super::super) fn has_effect(&self) -> bool {
        self.has_effect.load(Ordering::Relaxed)
    }
}

impl Proxy {
    /// Holds the cache at `revision`, for the resources that the perturbation concerns, unless it lags already.
    pub(in super::super) fn begin_lag(&self, revision: i64) -> Arc<Lag> {
        let lag = Arc::new(Lag {
            revision,
            has_effect: AtomicBool::new(false),
            ended: CancellationToken::new(),
        });
        lock(&self.state).lag.get_or_insert(lag).clone()
    }

    pub(in super::super) fn end_lag(&self) {
        if let Some(lag) = lock(&self.state).lag.take() {
            lag.ended.cancel();
        }
        self.end_fault();
    }

    fn lag_of(&self, resource: &str) -> Option<Arc<Lag>> {
        let lag = lock(&self.state).lag.clone()?;
        let applies = match self.perturbation.as_ref()?.lagging_resource() {
            Some(only) => only == resource,
            // The operator could not become the leader.
            None => resource != LEASES,
        };
        applies.then_some(lag)
    }

    fn note_effect(&self, lag: &Lag) {
        if !lag.has_effect.swap(true, Ordering::Relaxed) {
            self.begin_fault();
            self.activity.touch();
        }
    }

    pub(super) async fn read(self: Arc<Self>, call: Call) -> Result<Response, BoxError> {
        let is_watch = call.info.verb == "watch";
        let is_cached = accepts_any_revision(&call);
        if is_watch || is_cached {
            let usage = &mut lock(&self.state).usage;
            usage.has_watches |= is_watch;
            usage.followed.insert(call.resource.clone());
            if is_cached && call.resource != LEASES {
                usage.cached.insert(call.resource.clone());
            }
        }
        let Some(lag) = self.lag_of(&call.resource).filter(|_| is_cached) else {
            return match is_watch {
                true => self.watch(call, None).await,
                false => self.forward(&call).await,
            };
        };
        let response = self.list_at(&call, lag.revision).await?;
        if !response.status().is_success() {
            return Ok(response);
        }
        self.note_effect(&lag);
        if call.info.verb == "list" {
            return Ok(response);
        }
        let list: Value = serde_json::from_slice(&collect(response.into_body()).await?)?;
        if is_watch {
            return self.watch(call, Some(list)).await;
        }
        let (code, body) = match resource::items(&list).first() {
            Some(item) => (StatusCode::OK, typed(item.clone(), &list).to_string()),
            None => {
                let resource = Qualified {
                    group: &call.info.group,
                    name: &call.info.resource,
                };
                let status = Status::not_found(resource, &call.info.name);
                (StatusCode::NOT_FOUND, status.to_doc().to_string())
            }
        };
        let response = http::Response::builder().status(code);
        let response = response.header(CONTENT_TYPE, "application/json");
        Ok(response.body(full(body))?)
    }

    async fn list_at(&self, call: &Call, revision: i64) -> Result<Response, BoxError> {
        let uri = uri_at(call, revision, ("resourceVersionMatch", "Exact"));
        let mut request = call.to_http(Some(&uri))?;
        if let Some(accept) = request.headers_mut().get_mut(ACCEPT) {
            let text = accept.to_str()?;
            let text = text.replace("PartialObjectMetadata;", "PartialObjectMetadataList;");
            *accept = text.try_into()?;
        }
        let response = self.servers.forward(request).await?;
        Ok(response.map(BodyExt::boxed_unsync))
    }

    /// Relays a watch. With a stale `list`, it begins with those objects and continues at their revision.
    async fn watch(self: Arc<Self>, call: Call, list: Option<Value>) -> Result<Response, BoxError> {
        let revision = list.as_ref().and_then(resource::revision);
        let uri = revision.map(|revision| uri_at(&call, revision, ("watch", "true")));
        let response = self.servers.forward(call.to_http(uri.as_deref())?).await?;
        if !response.status().is_success() {
            return Ok(response.map(BodyExt::boxed_unsync));
        }
        let (head, body) = response.into_parts();
        let is_watch_list = call.query.flag("sendInitialEvents");
        let relay = Relay {
            proxy: self,
            resource: call.resource,
            watch: Some(Watch::new(body, Instant::now() + WATCH_TIMEOUT)),
            is_listing: is_watch_list && list.is_none(),
        };
        let initial = list.map(|list| initial_events(&list, is_watch_list));
        let later = stream::unfold(relay, async |mut relay| Some((relay.next().await?, relay)));
        let lines = stream::iter(initial.unwrap_or_default()).chain(later);
        let frames = StreamBody::new(lines.map(|line| Ok(Frame::data(line))));
        Ok(Response::from_parts(head, frames.boxed_unsync()))
    }
}

/// Passes on the events of one watch, and holds back those after a lag's revision.
struct Relay {
    proxy: Arc<Proxy>,
    resource: String,
    /// `None` once it has expired.
    watch: Option<Watch>,
    /// Whether the events still belong to a consistent list.
    is_listing: bool,
}

impl Relay {
    async fn next(&mut self) -> Option<Bytes> {
        let line = Bytes::copy_from_slice(self.watch.as_mut()?.next_line().await.ok()??);
        let lag = self.proxy.lag_of(&self.resource);
        if lag.is_none() && !self.is_listing {
            return Some(line);
        }
        let event: Value = serde_json::from_slice(&line).ok()?;
        let is_bookmark = event["type"] == "BOOKMARK";
        let revision = resource::revision(&event["object"]);
        let lag = lag.filter(|lag| !self.is_listing && revision > Some(lag.revision));
        self.is_listing &= !is_bookmark;
        let Some(lag) = lag else {
            return Some(line);
        };
        if is_bookmark {
            return Some(Bytes::new());
        }
        self.proxy.note_effect(&lag);
        lag.ended.cancelled().await;
        if !matches!(
            self.proxy.perturbation.as_ref()?.fault,
            Fault::Coalesce { .. }
        ) {
            return Some(line);
        }
        self.watch = None;
        let expired = Status::expired("too old resource version").to_doc();
        Some(event_line("ERROR", &expired))
    }
}

fn accepts_any_revision(call: &Call) -> bool {
    call.query.text("resourceVersion") == "0"
        && call.info.subresource.is_empty()
        && call.query.maybe_flag("sendInitialEvents") != Some(false)
}

/// The collection with the request's selectors, at a revision.
fn uri_at(call: &Call, revision: i64, mode: (&str, &str)) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    for key in ["labelSelector", "fieldSelector", "timeoutSeconds"] {
        query.extend_pairs(call.query.get(key).map(|value| (key, value)));
    }
    if !call.info.name.is_empty() && call.query.get("fieldSelector").is_none() {
        query.append_pair(
            "fieldSelector",
            &format!("metadata.name={}", call.info.name),
        );
    }
    query.extend_pairs([("resourceVersion", revision.to_string().as_str()), mode]);
    format!("{}?{}", call.collection(), query.finish())
}

fn initial_events(list: &Value, has_bookmark: bool) -> Vec<Bytes> {
    let added = |item: &Value| event_line("ADDED", &typed(item.clone(), list));
    let mut events = Vec::from_iter(resource::items(list).iter().map(added));
    if has_bookmark {
        let end = json!({"metadata": {
            "resourceVersion": list["metadata"]["resourceVersion"],
            "annotations": {INITIAL_EVENTS_END: "true"},
        }});
        events.push(event_line("BOOKMARK", &typed(end, list)));
    }
    events
}

/// Adds the type that the items of a list lack.
fn typed(mut item: Value, list: &Value) -> Value {
    let kind = list["kind"]
        .as_str()
        .and_then(|kind| kind.strip_suffix("List"));
    if let Some(fields) = item.as_object_mut() {
        fields.entry("kind").or_insert(kind.into());
        fields
            .entry("apiVersion")
            .or_insert(list["apiVersion"].clone());
    }
    item
}

fn event_line(kind: &str, object: &impl Display) -> Bytes {
    format!("{{\"type\":\"{kind}\",\"object\":{object}}}\n").into()
}
