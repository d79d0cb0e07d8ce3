//! One request, from its head to its response: who asks, whether they may, and who answers.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use api::selector::{FieldSelector, LabelSelector};
use api::status::Status;
use apiserver_access::audit::event::{AUDIT_ID, Annotations, Event};
use apiserver_access::audit::policy::Stage;
use apiserver_access::authentication::node_owner::{self, Holder};
use apiserver_access::authentication::{Credentials, Identity, bearer, impersonation};
use apiserver_access::authorization::{Attributes, Decision};
use apiserver_protocol::body::{Body, RequestBody, StreamError};
use apiserver_protocol::error::Outcome;
use apiserver_protocol::request::Peer;
use apiserver_protocol::request::{Query, RequestInfo};
use apiserver_protocol::request::{is_long_running, is_mutating};
use apiserver_protocol::respond::{self, Reply};
use apiserver_protocol::user::{MASTERS, User};
use apiserver_storage::failure;
use futures::{FutureExt, StreamExt, future};
use http::header::{
    ACCEPT_ENCODING, AUTHORIZATION, CACHE_CONTROL, CONTENT_LENGTH, HeaderName, HeaderValue,
    RETRY_AFTER,
};
use http::request::Parts;
use http::{Method, Request, Response};
use http_body::Body as _;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::upgrade::OnUpgrade;
use spans::Span;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::endpoints::{paths, policy_stream, resource, tunnel};
use crate::estimate::estimate;
use crate::flow::{Class, Permit};
use crate::heartbeats;
use crate::instance::{Api, JOIN_PATH};
use crate::streams::{self, Arrival, aggregated};
use crate::trace;
use crate::tracking::{Running, Tracked};

/// Bodies are as large as upstream takes them.
pub const BODY_MAX: usize = 3 * 1024 * 1024;
/// The part of its time that a request may wait for its turn.
const WAITING_PART: u32 = 4;
/// Nodes choose a server by these, whatever its cache holds.
const HEALTH_PATHS: [&str; 3] = ["/healthz", "/livez", "/readyz"];
const SCHEMA_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-flowschema-uid");
const LEVEL_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid");
/// Of requests that end by themselves: how long they look for their place to start.
const LONG_RUNNING_START: Duration = Duration::from_secs(30);

/// Answers a request.
pub fn handle<B: Into<RequestBody>>(
    api: &Arc<Api>,
    peer: &Peer,
    request: Request<B>,
) -> impl Future<Output = Response<Tracked>> {
    handle_converted(api, peer, request.map(Into::into))
}

/// Not generic, so that it is compiled once.
async fn handle_converted(
    api: &Arc<Api>,
    peer: &Peer,
    mut request: Request<RequestBody>,
) -> Response<Tracked> {
    let upgrade = hyper::upgrade::on(&mut request);
    let (mut parts, body) = request.into_parts();
    let query = Query::parse(parts.uri.query().unwrap_or_default());
    let info = RequestInfo::new(&parts.method, parts.uri.path(), &query);
    let mut running = Running::start(api, &parts, &query, &info);
    let mut trail = Trail::of(api, &parts);
    let retirements = api.authenticator.retirements();
    let asked = Asked {
        api,
        peer,
        info: &info,
        query: &query,
        retirements: &retirements,
    };
    let answered = asked.answer(&mut parts, body, upgrade, &mut trail);
    let mut reply = match AssertUnwindSafe(answered).catch_unwind().await {
        Ok(Ok(reply)) => reply,
        Ok(Err(status)) => resource::refusal(&status, &parts.headers, &query),
        Err(_) => {
            tracing::error!(
                verb = info.verb,
                path = info.path,
                "a request handler panicked; please report this bug"
            );
            if let Some(mut event) = trail.audit.take() {
                event.panicked();
                event.record(Stage::Panic);
            }
            let why = "This request caused apiserver to panic. Look in the logs for details.";
            resource::refusal(&Status::internal(why), &parts.headers, &query)
        }
    };
    respond::warn(&mut reply, &trail.warnings);
    if let Some(class) = &trail.class {
        for (name, uid) in [
            (SCHEMA_UID, &class.schema_uid),
            (LEVEL_UID, &class.level_uid),
        ] {
            if let Ok(uid) = HeaderValue::from_bytes(uid.as_bytes()) {
                reply.headers_mut().insert(name, uid);
            }
        }
    }
    running.permitted(trail.permit);
    if trail.is_refused {
        running.terminated("429");
    }
    if let Ok(id) = HeaderValue::from_bytes(trail.id.as_bytes()) {
        reply.headers_mut().insert(AUDIT_ID, id);
    }
    if !reply.headers().contains_key(CACHE_CONTROL) {
        let private = HeaderValue::from_static("no-cache, private");
        reply.headers_mut().insert(CACHE_CONTROL, private);
    }
    running.audited(trail.audit, &reply);
    if parts.method == Method::HEAD {
        reply = head_of(reply);
    }
    let code = reply.status().as_u16();
    reply.map(|body| Tracked::new(body, code, running))
}

/// What HEAD gets of an answer. A body would break the stream in HTTP/2, where hyper does not hold it back.
fn head_of(mut reply: Reply) -> Reply {
    let length = reply.body().size_hint().exact();
    if let Some(length) = length.filter(|length| *length > 0) {
        reply.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
    reply.map(|_| Body::empty())
}

/// What a request leaves behind on its way.
struct Trail {
    /// Its name in the audit log.
    id: String,
    /// What its client is to be told besides.
    warnings: Vec<String>,
    /// What is recorded of it.
    audit: Option<Box<Event>>,
    /// Where it belongs in priority and fairness.
    class: Option<Class>,
    /// Its right to run.
    permit: Option<Permit>,
    /// There was no place for it.
    is_refused: bool,
}

impl Trail {
    fn annotate(&mut self, annotations: &[(String, String)]) {
        if let Some(event) = &mut self.audit {
            for (key, text) in annotations {
                event.annotate(key, text);
            }
        }
    }

    fn of(api: &Api, parts: &Parts) -> Self {
        let id = parts.headers.get(AUDIT_ID).and_then(|id| id.to_str().ok());
        let id = id.filter(|id| !id.is_empty()).map(str::to_string);
        Self {
            id: id.unwrap_or_else(|| api.uuid()),
            warnings: Vec::new(),
            audit: None,
            class: None,
            permit: None,
            is_refused: false,
        }
    }
}

/// What is asked, and over which connection.
#[derive(Clone, Copy)]
struct Asked<'a> {
    api: &'a Arc<Api>,
    peer: &'a Peer,
    info: &'a RequestInfo,
    query: &'a Query,
    /// Subscribed before the request is authenticated.
    retirements: &'a watch::Receiver<()>,
}

impl Asked<'_> {
    async fn answer(
        self,
        parts: &mut Parts,
        body: RequestBody,
        upgrade: OnUpgrade,
        trail: &mut Trail,
    ) -> Outcome<Reply> {
        self.check_timeout(parts, trail)?;
        let deadline = Instant::now() + self.time_allowed();
        if parts.headers.contains_key(AUTHORIZATION) {
            self.wait_for_cache(deadline).await?;
        }
        let mut user = self.identify(parts, trail).await?;
        if !user.is_in(MASTERS) {
            self.wait_for_cache(deadline).await?;
        }
        let path = &self.info.path;
        if !HEALTH_PATHS.iter().any(|health| path.starts_with(health)) {
            node_owner::verify(&self.api.storage, &mut user, deadline).await?;
        }
        let span = trace::request(parts, self.info, &user, &trail.id);
        let arrival = Arrival {
            parts,
            body,
            upgrade,
            peer: self.peer.address,
            retirements: self.retirements,
        };
        // Boxed, so that the futures around it are cheap to move, and to keep while the cache fills.
        let served = Box::pin(self.serve(arrival, &user, trail, deadline));
        let outcome = span.around(served).await;
        trace::answered(span, &outcome);
        outcome
    }

    /// A cache that is being filled holds an old revision, in which revoked tokens and bindings still exist. Requests
    /// for resources wait for it before they are authenticated and authorized; health checks and metrics do not.
    async fn wait_for_cache(self, deadline: Instant) -> Outcome<()> {
        let cache = &self.api.storage.cache;
        if self.info.is_resource && cache.applied() == 0 {
            let filled = Box::pin(cache.catch_up(deadline)).await;
            filled.map_err(|error| failure::of_read(&error))?;
        }
        Ok(())
    }

    /// Who sends the request. From here on it is recorded.
    async fn identify(self, parts: &mut Parts, trail: &mut Trail) -> Outcome<User> {
        let begin = |parts: &Parts, user: Option<&User>| {
            let auditor = self.api.auditor.as_ref()?;
            Event::begin(auditor, self.peer, parts, self.info, &trail.id, user)
        };
        let identity = match self.authenticate(parts).await {
            Ok(identity) => identity,
            Err(status) => {
                if let Some(mut event) = begin(parts, None) {
                    event.wait_for_log().await?;
                    event.fails(&status);
                    event.record(Stage::ResponseStarted);
                }
                return Err(status);
            }
        };
        if let Some(mut event) = begin(parts, Some(&identity.user)) {
            event.record_received().await?;
            for (key, value) in &identity.annotations {
                event.annotate(key, value);
            }
            if event.wants_response() {
                // Recorded as it is sent.
                parts.headers.remove(ACCEPT_ENCODING);
            }
            trail.audit = Some(event);
        }
        trail.warnings.extend(identity.warnings);
        if bearer::is_misplaced(&parts.headers) {
            let why = "the provided Authorization header contains extra space before the bearer token, and is ignored";
            trail.warnings.push(why.to_string());
        }
        Ok(identity.user)
    }

    async fn authenticate(self, parts: &Parts) -> Outcome<Identity> {
        let credentials = Credentials {
            headers: &parts.headers,
            peer: &self.peer.certificates,
        };
        let authenticator = &self.api.authenticator;
        let found = match &self.peer.user {
            Some(user) => Ok(Some(Identity::of(user.clone()))),
            None => {
                authenticator
                    .authenticate(&credentials, &self.info.path)
                    .await
            }
        };
        let metrics = &self.api.metrics;
        let result = match &found {
            Ok(Some(_)) => "success",
            Ok(None) => "failure",
            Err(_) => "error",
        };
        metrics.authentications.of(&[result]).inc();
        match found {
            Ok(Some(identity)) => {
                streams::proxy::reject_reflected(self.api, &parts.headers, &identity.user)?;
                let kind = kind_of_name(&identity.user.name);
                metrics.users.of(&[kind]).inc();
                Ok(identity)
            }
            Ok(None) => Err(Status::unauthorized().into()),
            Err(error) => {
                tracing::debug!(peer = %self.peer.address, error, "authentication failed");
                Err(Status::unauthorized().into())
            }
        }
    }

    /// Answers a request of somebody who is known.
    async fn serve(
        self,
        arrival: Arrival<'_>,
        user: &User,
        trail: &mut Trail,
        deadline: Instant,
    ) -> Outcome<Reply> {
        let Self {
            api, info, query, ..
        } = self;
        if tunnel::serves(&info.path) {
            return tunnel::answer(api, self.peer, arrival, &info.path, query);
        }
        let parts = arrival.parts;
        let acting = self.act(user, parts, trail).await?;
        let actor = acting.as_ref().unwrap_or(user);
        let queued = Span::child("queue");
        heartbeats::wait_for_batch(api, info).await;
        if let Err(refusal) = self.take_turn(actor, trail).await {
            return Ok(refusal);
        }
        drop(queued);
        // Parsed only now, so that flow control charges the work to its user.
        let selectors = selectors(info, query);
        let wanted = attributes(actor, info, &selectors);
        if policy_stream::serves(&info.path) {
            let audit = trail.audit.as_deref_mut();
            let answer = policy_stream::answer(api, self.peer, &wanted, query, audit, deadline);
            return Ok(self.while_trusted(user, Box::pin(answer).await?));
        }
        if let Some(handler) = api.upgrade_handler(&parts.method, &info.path, wanted.user) {
            let body = match parts.method {
                Method::GET => Vec::new(),
                _ => read(arrival.body, deadline).await?,
            };
            let response =
                timeout_at(deadline, handler.respond(wanted.user, &info.path, &body)).await;
            let response = response.map_err(|_| failure::of_deadline())??;
            return Ok(respond::raw(200, "application/octet-stream", response));
        }
        require(api, &wanted, trail).await?;
        let user = wanted.user;
        if let Some(backend) = aggregated::route(api, info, deadline).await? {
            return Box::pin(aggregated::answer(
                api, &backend, arrival, info, user, deadline,
            ))
            .await;
        }
        if info.is_handed_on() {
            let mut notes = streams::Notes::default();
            let answer = streams::answer(api, arrival, query, info, user, deadline, &mut notes);
            let answered = Box::pin(answer).await;
            trail.warnings.extend(notes.warnings);
            trail.annotate(&notes.annotations);
            return answered;
        }
        if info.is_resource && parts.method == Method::HEAD {
            return Err(Status::method_not_allowed().into());
        }
        let body = match parts.method {
            Method::GET | Method::HEAD => Vec::new(),
            _ => read(arrival.body, deadline).await?,
        };
        if let Some(event) = &mut trail.audit {
            event.sends(&parts.headers, &body);
        }
        if !info.is_resource {
            if info.path == JOIN_PATH
                && parts.method == Method::POST
                && let Some(join) = api.join.get()
            {
                let response = timeout_at(deadline, join.respond(api, user, &body)).await;
                let response = response.map_err(|_| failure::of_deadline())??;
                return Ok(respond::raw(200, "application/json", response));
            }
            return Ok(Box::pin(paths::answer(api, self.peer, parts, query, info, deadline)).await);
        }
        let incoming = resource::Incoming {
            info,
            query,
            headers: &parts.headers,
            user,
            body,
            deadline,
        };
        let mut reply = resource::answer(api, incoming).await;
        heartbeats::announce_slack(api, info, user, &mut reply);
        let annotations = reply.extensions_mut().remove::<Annotations>();
        if let Some(Annotations(all)) = annotations {
            trail.annotate(&all);
        }
        Ok(match &*info.verb {
            "watch" => {
                let reply = self.while_trusted(user, reply);
                streams::watch::answer(
                    api,
                    &parts.headers,
                    arrival.upgrade,
                    self.retirements,
                    reply,
                )
            }
            _ => reply,
        })
    }

    /// The impersonated user, if there is one.
    async fn act(self, user: &User, parts: &Parts, trail: &mut Trail) -> Outcome<Option<User>> {
        if !impersonation::is_wanted(&parts.headers) {
            return Ok(None);
        }
        let Some(acts_as) = impersonation::wanted(&mut parts.headers.clone())? else {
            return Ok(None);
        };
        let selectors = selectors(self.info, self.query);
        let wanted = attributes(user, self.info, &selectors);
        let acting = impersonation::impersonate(&self.api.authorizer, &acts_as, &wanted).await?;
        if let Some(event) = &mut trail.audit {
            event.acts_as(&acting.user, &acting.constraint);
        }
        Ok(Some(acting.user))
    }

    /// Ends a watch before the first piece that follows a retirement of keys, so that its client authenticates again.
    ///
    /// A node's is also cut once it has lost its name. A machine that opened its watches while the name was free would
    /// otherwise run the pods of the one that registered.
    fn while_trusted(self, user: &User, reply: Reply) -> Reply {
        let (storage, retirements) = (self.api.storage.clone(), self.retirements.clone());
        let node = Holder::of_user(user).map(|(node, holder)| (node.to_string(), holder));
        let is_current =
            move |_: &_| future::ready(retirements.has_changed().is_ok_and(|changed| !changed));
        let if_owner = move |piece| {
            if let Some((node, holder)) = &node {
                node_owner::recorded_owner(&*storage, node, holder)
                    .map_err(|status| StreamError::other(status.message.clone()))?;
            }
            piece
        };
        reply.map(|body| match body {
            Body::Pieces(pieces) => Body::pieces(pieces.take_while(is_current).map(if_owner)),
            whole @ Body::Whole(_) => whole,
        })
    }

    /// Rejects an invalid `timeout` parameter. As upstream, this comes before authentication and is audited.
    fn check_timeout(self, parts: &Parts, trail: &Trail) -> Outcome<()> {
        let text = self.query.text("timeout");
        if text.is_empty() || is_long_running(self.info) {
            return Ok(());
        }
        let Err(error) = api::values::duration::parse(text) else {
            return Ok(());
        };
        let status = Status::bad_request(format!(
            "invalid timeout specified in the request URL - {error}"
        ));
        if let Some(auditor) = &self.api.auditor
            && let Some(mut event) =
                Event::begin(auditor, self.peer, parts, self.info, &trail.id, None)
        {
            event.fails(&status);
            event.record(Stage::ResponseStarted);
        }
        Err(status.into())
    }

    fn time_allowed(self) -> Duration {
        if is_long_running(self.info) {
            return LONG_RUNNING_START;
        }
        let asked = api::values::duration::parse(self.query.text("timeout")).unwrap_or_default();
        match u64::try_from(asked) {
            Ok(nanos) if nanos > 0 => Duration::from_nanos(nanos).min(self.api.request_timeout),
            _ => self.api.request_timeout,
        }
    }

    /// Waits until it is the request's turn.
    ///
    /// # Errors
    ///
    /// The answer to those for whom there is no place.
    async fn take_turn(self, user: &User, trail: &mut Trail) -> Result<(), Reply> {
        let Self {
            api, info, query, ..
        } = self;
        if is_long_running(info) && info.verb != "watch" {
            return Ok(());
        }
        let count = |seats, is_rejected| {
            let now = api.seams.clock.now();
            seams::lock(&api.clients).record(&user.name, seats, is_rejected, now);
        };
        if api.memory.refuses(info, query, user) {
            count(1, true);
            trail.is_refused = true;
            return Err(too_many());
        }
        let Some((class, flow, seats_max)) = api.flow.classify(info, user) else {
            return Ok(());
        };
        let kind = match is_mutating(info) {
            true => "mutating",
            false => "readOnly",
        };
        let work = estimate(api, info, query, seats_max);
        let patience = match is_long_running(info) {
            true => self.api.request_timeout,
            false => self.time_allowed(),
        };
        let deadline = Instant::now() + patience / WAITING_PART;
        let seats = work.seats;
        let permit = api.flow.enter((&class, flow), work, kind, deadline).await;
        count(seats, permit.is_none());
        trail.class = Some(class);
        trail.is_refused = permit.is_none();
        trail.permit = permit;
        if !trail.is_refused {
            return Ok(());
        }
        Err(too_many())
    }
}

/// Names of users as metrics have them: few, and nobody's own.
fn kind_of_name(name: &str) -> &str {
    match name {
        "admin" | "client" | "kube_proxy" | "kubelet" => name,
        "system:serviceaccount:kube-system:default" => name,
        _ if name.contains('@') => "email_id",
        _ => "other",
    }
}

type Selectors = (Option<FieldSelector>, Option<LabelSelector>);

/// The selectors of a list; none where they make no sense, which is found out later, and none of old
/// watches, as upstream has it.
fn selectors(info: &RequestInfo, query: &Query) -> Selectors {
    if info.is_old_watch || !matches!(&*info.verb, "list" | "watch" | "deletecollection") {
        return (None, None);
    }
    (
        FieldSelector::parse(query.text("fieldSelector")).ok(),
        LabelSelector::parse(query.text("labelSelector")).ok(),
    )
}

fn attributes<'a>(
    user: &'a User,
    info: &'a RequestInfo,
    (fields, labels): &'a Selectors,
) -> Attributes<'a> {
    Attributes {
        user,
        verb: &info.verb,
        is_resource: info.is_resource,
        group: &info.group,
        version: &info.version,
        resource: &info.resource,
        subresource: &info.subresource,
        namespace: &info.namespace,
        name: &info.name,
        path: &info.path,
        field_selector: fields.as_ref(),
        label_selector: labels.as_ref(),
    }
}

/// The answer to those for whom there is no place.
fn too_many() -> Reply {
    let text = "Too many requests, please try again later.\n";
    let mut reply = respond::text_reply(429, text);
    let in_a_second = HeaderValue::from_static("1");
    reply.headers_mut().insert(RETRY_AFTER, in_a_second);
    reply
}

async fn require(api: &Api, wanted: &Attributes<'_>, trail: &mut Trail) -> Outcome<()> {
    let lacks_roles = api.storage.cache.applied() == 0;
    let mut decision = api.authorizer.authorize(wanted).await;
    if lacks_roles && matches!(decision, Decision::NoOpinion(_)) {
        // The cache fills only with a quorum. A failing liveness probe would restart a server that waits for one.
        if (wanted.verb, wanted.path) != ("get", "/livez") {
            let why = "the server is starting, and has not read the authorization rules yet";
            return Err(Status::unavailable(why).into());
        }
        decision = Decision::Allow("the liveness of a starting server is public".into());
    }
    let result = match &decision {
        Decision::Allow(_) => "allowed",
        Decision::Deny(_) => "denied",
        Decision::NoOpinion(_) => "no-opinion",
        Decision::Failed(_) => "error",
    };
    api.metrics.authorizations.of(&[result]).inc();
    if let Some(event) = &mut trail.audit {
        event.decided(&decision);
    }
    Ok(decision.require(wanted)?)
}

/// A body of bounded size.
async fn read(mut body: RequestBody, deadline: Instant) -> Outcome<Vec<u8>> {
    let collected = timeout_at(deadline, Limited::new(&mut body, BODY_MAX).collect()).await;
    let collected = collected.map_err(|_| failure::of_deadline())?;
    match collected {
        Ok(collected) => Ok(collected.to_bytes().into()),
        Err(error) if error.is::<LengthLimitError>() => {
            // Whoever is slower than that hears no answer.
            let _ = timeout_at(deadline, body.drain()).await;
            Err(Status::too_large(&format!("limit is {BODY_MAX}")).into())
        }
        Err(error) => {
            let why = format!("the body could not be read: {error}");
            Err(Status::bad_request(why).into())
        }
    }
}
