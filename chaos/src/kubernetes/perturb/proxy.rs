//! The API server as the operator sees it: a proxy that records its requests and injects one perturbation.
//!
//! `listener` gives each instance of the operator a port. `writes` intercepts the targeted write, and `reads` serves
//! an earlier state.

mod listener;
mod reads;
mod writes;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result};
use api::query::Query;
use api::request::RequestInfo;
use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderValue};
use http::request::Parts;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use seams::lock;
use serde_json::Value;
use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;
use tower::BoxError;

use super::activity::Activity;
use super::normalize::{Ignore, LEASES, UNOBSERVED, qualified};
use super::plan::Perturbation;
use super::reference::{Usage, Write};
use super::{REQUEST_DEADLINE, WATCH_TIMEOUT};
use crate::history::Recorder;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{self, NAMESPACES};
use crate::kubernetes::servers::{BODY_MAX_BYTES, Servers};
pub(super) use listener::Credentials;
use reads::Lag;

/// Headers that belong to one connection, or would make a body unreadable.
const DROPPED_HEADERS: [header::HeaderName; 6] = [
    header::ACCEPT_ENCODING,
    header::CONNECTION,
    header::EXPECT,
    header::HOST,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];

type Body = UnsyncBoxBody<Bytes, BoxError>;
type Response = http::Response<Body>;

pub(super) struct Proxy {
    servers: Servers,
    recorder: Recorder,
    activity: Activity,
    ignored: Vec<Ignore>,
    perturbation: Option<Perturbation>,
    state: Mutex<State>,
    /// Held during a write, so that no other write passes the targeted one.
    write_lock: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    step: usize,
    /// The writes of this step.
    writes: Vec<Write>,
    usage: Usage,
    lag: Option<Arc<Lag>>,
    /// The revision before the targeted write.
    target_revision: Option<i64>,
    is_perturbed: bool,
    expects_request: bool,
}

/// The operator from one perturbation to the next, including the restarts after its own exits.
#[derive(Default)]
pub(super) struct Instance {
    /// Once this is set, its requests hang until it is `resumed`.
    pub(super) fate: SetOnce<Fate>,
    pub(super) resumed: CancellationToken,
    /// The verb and resource of its requests. A new pair shows that it is still starting.
    requests: Mutex<BTreeSet<(String, String)>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Killed,
    Deposed,
}

impl Instance {
    /// Whether it has passed discovery and leader election.
    pub(super) fn is_working(&self) -> bool {
        let requests = lock(&self.requests);
        !self.fate.initialized() && requests.iter().any(|(_, resource)| resource != LEASES)
    }

    pub(super) fn has_connected(&self) -> bool {
        !lock(&self.requests).is_empty()
    }

    pub(super) fn strike(&self, fate: Fate) {
        // The first fate counts.
        let _ = self.fate.set(fate);
    }

    fn is_cut_off(&self) -> bool {
        self.fate.initialized() && !self.resumed.is_cancelled()
    }
}

/// A request of the operator.
struct Call {
    parts: Parts,
    body: Bytes,
    query: Query,
    info: RequestInfo,
    /// With its group.
    resource: String,
}

impl Proxy {
    pub(super) fn new(
        servers: &Servers,
        recorder: &Recorder,
        activity: &Activity,
        ignored: &[Ignore],
        perturbation: Option<&Perturbation>,
    ) -> Arc<Self> {
        Arc::new(Proxy {
            servers: servers.clone(),
            recorder: recorder.clone(),
            activity: activity.clone(),
            ignored: ignored.to_vec(),
            perturbation: perturbation.cloned(),
            state: Mutex::default(),
            write_lock: tokio::sync::Mutex::default(),
        })
    }

    pub(super) fn begin_step(&self, step: usize) {
        let mut state = lock(&self.state);
        state.step = step;
        state.writes.clear();
        state.expects_request = false;
    }

    pub(super) fn step(&self) -> usize {
        lock(&self.state).step
    }

    pub(super) fn writes(&self) -> Vec<Write> {
        lock(&self.state).writes.clone()
    }

    pub(super) fn usage(&self) -> Usage {
        lock(&self.state).usage.clone()
    }

    pub(super) fn target_revision(&self) -> Option<i64> {
        lock(&self.state).target_revision
    }

    /// Whether the perturbation has affected the operator.
    pub(super) fn is_perturbed(&self) -> bool {
        lock(&self.state).is_perturbed
    }

    /// Notes that the operator has yet to react to something. Its next request counts as activity.
    pub(super) fn expect_request(&self) {
        lock(&self.state).expects_request = true;
    }

    pub(super) fn expects_request(&self) -> bool {
        lock(&self.state).expects_request
    }

    /// Waits for the writes that are in flight.
    pub(super) async fn drain(&self) {
        drop(self.write_lock.lock().await);
    }

    /// The current revision of the store.
    pub(super) async fn revision(&self) -> Result<i64> {
        let request = Request::list(NAMESPACES, "").query("limit", 1);
        let list = self.servers.retry(&request, REQUEST_DEADLINE).await;
        resource::revision(&list.into_result()?).context("a list has no resourceVersion")
    }

    /// Records the start of the perturbation's effect.
    fn begin_fault(&self) {
        lock(&self.state).is_perturbed = true;
        if let Some(perturbation) = &self.perturbation {
            let id = perturbation.to_string();
            self.recorder.nemesis(perturbation.kind(), id.into());
        }
    }

    pub(super) fn end_fault(&self) {
        self.recorder.nemesis("heal", Value::Null);
        self.activity.touch();
    }

    /// An error closes the connection, or resets the HTTP/2 stream.
    async fn handle(
        self: Arc<Self>,
        instance: Arc<Instance>,
        request: http::Request<Incoming>,
    ) -> Result<Response, BoxError> {
        let call = Call::read(request).await?;
        if instance.is_cut_off() {
            instance.resumed.cancelled().await;
        }
        if !call.info.is_resource || call.info.is_handed_on() {
            return self.forward(&call).await;
        }
        let is_new =
            lock(&instance.requests).insert((call.info.verb.clone(), call.resource.clone()));
        let is_work = call.resource != LEASES && !UNOBSERVED.contains(&call.resource.as_str());
        let is_reaction = is_work && std::mem::take(&mut lock(&self.state).expects_request);
        if is_new || is_reaction {
            self.activity.touch();
        }
        match call.info.is_get {
            true => self.read(call).await,
            false => {
                // A write that was sent arrives even if its sender has given up. The run's runtime owns the task.
                tokio::spawn(async move { self.write(&instance, &call).await }).await?
            }
        }
    }

    async fn forward(&self, call: &Call) -> Result<Response, BoxError> {
        self.forward_to(call, None).await
    }

    async fn forward_to(&self, call: &Call, uri: Option<&str>) -> Result<Response, BoxError> {
        let response = self.servers.forward(call.to_http(uri)?).await?;
        Ok(response.map(BodyExt::boxed_unsync))
    }
}

impl Call {
    async fn read(request: http::Request<Incoming>) -> Result<Call, BoxError> {
        let (mut parts, body) = request.into_parts();
        let body = body.map_err(Into::into).boxed_unsync();
        let query = Query::parse(parts.uri.query().unwrap_or_default());
        let info = RequestInfo::new(&parts.method, parts.uri.path(), &query);
        for name in DROPPED_HEADERS {
            parts.headers.remove(name);
        }
        if info.is_resource {
            accept_json(&mut parts.headers)?;
        }
        Ok(Call {
            parts,
            body: collect(body).await?,
            query,
            resource: qualified(&info.resource, &info.group),
            info,
        })
    }

    /// The request to the server, with another path and query if those are given.
    fn to_http(&self, uri: Option<&str>) -> http::Result<http::Request<kube::client::Body>> {
        let original = self.parts.uri.path_and_query().map(|uri| uri.as_str());
        let mut request = http::Request::builder()
            .method(&self.parts.method)
            .uri(uri.or(original).unwrap_or("/"))
            .body(self.body.clone().into())?;
        request.headers_mut().clone_from(&self.parts.headers);
        Ok(request)
    }

    /// The path of the collection that the request is about.
    fn collection(&self) -> String {
        let RequestInfo {
            group,
            version,
            namespace,
            resource,
            ..
        } = &self.info;
        let root = match group.as_str() {
            "" => format!("/api/{version}"),
            group => format!("/apis/{group}/{version}"),
        };
        match self.info.is_in_namespace {
            true => format!("{root}/namespaces/{namespace}/{resource}"),
            false => format!("{root}/{resource}"),
        }
    }
}

/// Requests JSON in place of binary encodings. client-go decodes a response by its `Content-Type`.
fn accept_json(headers: &mut HeaderMap) -> Result<(), BoxError> {
    if let Some(accept) = headers.get_mut(header::ACCEPT) {
        let text = accept.to_str()?;
        let text = text.replace("application/vnd.kubernetes.protobuf", "application/json");
        *accept = HeaderValue::from_bytes(text.as_bytes())?;
    }
    Ok(())
}

async fn collect(body: Body) -> Result<Bytes, BoxError> {
    let collected = Limited::new(body, BODY_MAX_BYTES).boxed_unsync().collect();
    let collected = tokio::time::timeout(REQUEST_DEADLINE, collected).await??;
    Ok(collected.to_bytes())
}

fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(Into::into).boxed_unsync()
}
