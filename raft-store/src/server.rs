//! The etcd v3 services over gRPC and HTTP, on one port.
//!
//! - `grpc` frames calls; `kv`, `lease`, `turns`, `cluster`, `maintenance`, `auth`, `health` and [`watch`]
//!   answer them from a [`Member`]; `gateway` answers the same in JSON; `http` answers the plain paths.
//! - `start` starts a member with these services.
//! - `takeover` is the one method that etcd lacks.
//! - `credentials` identifies callers, `access` checks their methods, and `passwords` hashes.
//! - `trace` makes spans of calls.
//!
//! A request is validated where it is carried out, in the member, because the in-process `Store`
//! needs the same checks; here are only the checks that belong to the transport.

mod access;
mod auth;
mod cluster;
mod credentials;
mod gateway;
mod grpc;
mod health;
mod http;
mod kv;
mod lease;
mod listing;
mod maintenance;
mod passwords;
mod start;
pub(crate) mod takeover;
mod trace;
mod turns;
pub mod watch;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use ::http::request::Parts;
use ::http::{HeaderMap, Request, Response, header};
use bytes::Bytes;
use futures::{FutureExt, Stream};
use http_body_util::Either;
use hyper::body::Incoming;
use prost::Message;
use seams::{Seams, Tasks};
use tokio::time::timeout_at;
use tonic::Status;
use tonic::metadata::MetadataMap;
use tower_service::Service;

use crate::auth::Need;
use crate::codec::Codec;
use crate::error::Error;
use crate::member::{Countersigning, Member};
use crate::metrics::Metrics;
use crate::pb::etcdserverpb::SnapshotRequest;
use crate::rpc::listen::{Acceptor, Handler, Security};
use crate::rpc::tls::{ClientCertificate, TlsError};
use credentials::{Credentials, Tokens};
use grpc::{Answer, Asked, Call, Method};
use passwords::Passwords;
use watch::{WatchConfig, WatchParts, WatchService};

pub use crate::member::{CLUSTER_VERSION, ETCD_VERSION};
pub use cluster::check_peer_urls;

/// The metadata key by which a client asks to fail rather than wait without a leader.
const REQUIRE_LEADER: &str = "hasleader";
/// The metadata key of a login's token.
pub(crate) const TOKEN: &str = "token";
/// The metadata key that carries a write's audit stamp from `RemoteStore`; etcd ignores it.
pub(crate) const AUDIT: &str = "trireme-audit-bin";

/// All services of one member. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Server {
    inner: Arc<Inner>,
}

struct Inner {
    member: Member,
    metrics: Arc<Metrics>,
    seams: Seams,
    tasks: Tasks,
    max_request_bytes: usize,
    watch: WatchService,
    tokens: Arc<Tokens>,
    passwords: Passwords,
}

/// The context of one call.
struct Scope {
    /// Has the caller's permissions, unlike the server's own handle.
    member: Member,
    server: Arc<Inner>,
}

impl Server {
    /// The services of a member; streams end with `tasks`.
    pub(crate) fn new(member: Member, tasks: Tasks) -> Server {
        let (config, metrics) = (member.config(), member.metrics().clone());
        metrics.grpc.name(grpc::METHOD_NAMES);
        let about = member.clone();
        let watch = WatchService::new(WatchParts {
            hub: member.watch_hub().clone(),
            leader: member.leader_watch(),
            header: Arc::new(move || about.header()),
            config: WatchConfig {
                progress_interval: config.watch_progress_interval,
                leader_grace: config.watch_leaderless_grace,
                ..WatchConfig::default()
            },
        });
        Server {
            inner: Arc::new(Inner {
                tokens: Arc::default(),
                passwords: Passwords::new(&tasks),
                max_request_bytes: config.limits.request_bytes,
                seams: member.seams().clone(),
                member,
                metrics,
                tasks,
                watch,
            }),
        }
    }

    /// Countersigns tokens from now on.
    pub(crate) fn countersign_tokens(&self, settings: &Countersigning) -> Result<(), TlsError> {
        let inner = &self.inner;
        inner.tokens.follow(settings, &inner.member, &inner.tasks)
    }

    /// Serves clients on `addr` (`host:port`); yields the bound address.
    pub(crate) async fn listen(&self, addr: &str, security: Security) -> io::Result<SocketAddr> {
        let Inner { seams, tasks, .. } = &*self.inner;
        crate::rpc::listen::listen_with(addr, security, &*seams.net, tasks, self.clone()).await
    }

    /// Serves only `/health`, `/livez`, `/readyz`, `/version` and `/metrics` on `addr`, for
    /// probes and scrapers that have no client certificate.
    pub(crate) async fn listen_http(
        &self,
        addr: &str,
        security: Security,
    ) -> io::Result<SocketAddr> {
        let Inner { seams, tasks, .. } = &*self.inner;
        crate::rpc::listen::listen(
            addr,
            security,
            &*seams.net,
            tasks,
            HttpOnly(self.inner.clone()),
        )
        .await
    }
}

impl Acceptor for Server {
    fn waives_certificate(&self) -> bool {
        let member = &self.inner.member;
        !member.config().always_require_client_certificate && member.mvcc().auth().is_enabled()
    }

    fn token_retirements(&self) -> Option<tokio::sync::watch::Receiver<()>> {
        Some(self.inner.tokens.retirements())
    }

    fn handler(self, certificate: ClientCertificate) -> impl Handler {
        Everything(self.inner, Credentials::new(&certificate))
    }
}

#[derive(Clone)]
struct Everything(Arc<Inner>, Credentials);

impl Handler for Everything {
    type Body = Answer;

    fn handle(self, request: Request<Incoming>) -> impl Future<Output = Response<Answer>> + Send {
        let credentials = self.1.with_token(request.headers());
        self.0.answer(request, credentials)
    }
}

#[derive(Clone)]
struct HttpOnly(Arc<Inner>);

impl Handler for HttpOnly {
    type Body = Answer;

    async fn handle(self, request: Request<Incoming>) -> Response<Answer> {
        let credentials = Credentials::new(&ClientCertificate::NotRequired);
        let credentials = credentials.with_token(request.headers());
        self.0.answer_path(request, credentials).await
    }
}

/// A call with what is kept of its request. Thousands may be answered at once, and each is moved
/// several times before it is: what the headers say is read at once, and they go.
struct Question {
    call: Call,
    requires_leader: bool,
    credentials: Credentials,
    /// The audit stamp that came with a write.
    audit: Bytes,
    body: Asked,
    /// What else came, where the call is none of the frequent ones.
    parts: Option<Box<Parts>>,
}

/// What `$call(scope, message)` makes of a request's body.
macro_rules! called {
    ($scope:ident, $body:expr, $call:path) => {
        match $scope.server.read($body).await {
            Ok((message, _)) => $call($scope, message)
                .await
                .map_err(|e| crate::rpc::status::status(&e)),
            Err(status) => Err(status),
        }
    };
}

/// Answers a unary call by `$call(scope, message)`.
macro_rules! unary {
    ($scope:ident, $begun:ident, $request:ident, $call:path) => {
        Answer::unary(
            called!($scope, $request.into_body(), $call),
            $begun,
            &$scope.server.metrics.grpc,
        )
    };
}

/// Answers a write by `$call(scope, message, audit stamp)`, if it is not too large.
macro_rules! write {
    ($scope:ident, $question:ident, $call:path) => {{
        let result = match $scope.server.read($question.body).await {
            Ok((_, len)) if len > $scope.server.max_request_bytes => {
                Err(crate::rpc::status::status(&Error::RequestTooLarge))
            }
            Ok((message, _)) => $call($scope, message, $question.audit)
                .await
                .map_err(|e| crate::rpc::status::status(&e)),
            Err(status) => Err(status),
        };
        Answer::unary(result, $question.call, &$scope.server.metrics.grpc)
    }};
}

impl Inner {
    fn answer(
        self: Arc<Self>,
        request: Request<Incoming>,
        credentials: Credentials,
    ) -> impl Future<Output = Response<Answer>> + Send + 'static {
        match Method::of(request.uri().path()) {
            Some(method) => self
                .serve(method, request.map(Either::Left), credentials)
                .left_future(),
            // Boxed, as all that is seldom, so that the future of the frequent calls stays small.
            None => Box::pin(self.answer_other(request, credentials)).right_future(),
        }
    }

    /// Answers whatever is no call of a service that there is.
    async fn answer_other(
        self: Arc<Self>,
        request: Request<Incoming>,
        credentials: Credentials,
    ) -> Response<Answer> {
        let path = request.uri().path();
        if let Some(method) = gateway::method_of(path) {
            return gateway::answer(&self, method, request, credentials).await;
        }
        let kind = request.headers().get(header::CONTENT_TYPE);
        if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
            if path == takeover::PATH {
                return takeover::answer(&self, request, credentials).await;
            }
            return Answer::refusal(missing(path));
        }
        if gateway::name_of(path).is_some() {
            return gateway::refusal(&missing(path));
        }
        self.answer_path(request, credentials).await
    }

    async fn answer_path(
        &self,
        request: Request<Incoming>,
        credentials: Credentials,
    ) -> Response<Answer> {
        match self.admit_path(request.uri().path(), credentials).await {
            Ok(()) => http::answer(self, &request).await,
            Err(error) => gateway::refusal(&crate::rpc::status::status(&error)),
        }
    }

    /// Where a certificate was waived, only health checks and the version are open to all. On every listener, the
    /// paths that name the members need what the member list needs.
    async fn admit_path(&self, path: &str, credentials: Credentials) -> Result<(), Error> {
        let names_members = matches!(path, "/topology" | "/takeover");
        let is_waived = credentials.lacks_certificate();
        if !is_waived && !names_members {
            return Ok(());
        }
        let member = self.tokens.resolve(&self.member, credentials).await?;
        match path.split('/').nth(1) {
            Some("health" | "livez" | "readyz" | "version") => {
                Ok(member.check_access(Need::Connection)?)
            }
            _ if is_waived => member.authorize(Need::Root).await,
            _ => member.precheck(Need::Identity).await,
        }
    }

    /// Answers a call, in a span if somebody collects them.
    fn serve(
        self: Arc<Self>,
        method: Method,
        request: Request<Asked>,
        credentials: Credentials,
    ) -> impl Future<Output = Response<Answer>> + Send + 'static {
        let span = trace::start(method, request.headers(), &credentials);
        let question = self.begin(method, request, credentials);
        let answer = self.answer_call(question);
        match span {
            None => answer.left_future(),
            Some(span) => Box::pin(trace::around(span, answer)).right_future(),
        }
    }

    fn begin(&self, method: Method, request: Request<Asked>, credentials: Credentials) -> Question {
        let (parts, body) = request.into_parts();
        Question {
            call: Call::begin(method, &parts.headers, &self.metrics.grpc),
            requires_leader: requires_leader(&parts.headers),
            credentials,
            audit: audit(&parts.headers),
            body,
            parts: (!method.is_frequent()).then(|| Box::new(parts)),
        }
    }

    async fn answer_call(self: Arc<Self>, question: Question) -> Response<Answer> {
        let call = question.call;
        if let Err(error) = self.admit(call.method, question.requires_leader) {
            return Answer::error(crate::rpc::status::status(&error), call, &self.metrics.grpc);
        }
        let answer = std::pin::pin!(self.dispatch(question));
        match call.deadline {
            None => answer.await,
            // What the client has given up need not be finished; a write may have happened.
            Some(deadline) => match timeout_at(deadline, answer).await {
                Ok(response) => response,
                Err(_) => {
                    let late = Status::deadline_exceeded("context deadline exceeded");
                    Answer::error(late, call, &self.metrics.grpc)
                }
            },
        }
    }

    async fn dispatch(self: &Arc<Self>, question: Question) -> Response<Answer> {
        let member = match self
            .tokens
            .resolve(&self.member, question.credentials)
            .await
        {
            Ok(member) => member,
            Err(error) => {
                return Answer::error(
                    crate::rpc::status::status(&error),
                    question.call,
                    &self.metrics.grpc,
                );
            }
        };
        let scope = &Scope {
            member,
            server: self.clone(),
        };
        if let Some(parts) = question.parts {
            let request = Request::from_parts(*parts, question.body);
            return Box::pin(self.answer_seldom(scope, question.call, request)).await;
        }
        match question.call.method {
            Method::Put => write!(scope, question, kv::put),
            Method::Txn => write!(scope, question, kv::txn),
            Method::DeleteRange => write!(scope, question, kv::delete_range),
            // Only Range is left.
            _ => {
                let result = called!(scope, question.body, kv::range);
                Answer::range(result, question.call, &self.metrics.grpc)
            }
        }
    }

    async fn answer_status(
        &self,
        scope: &Scope,
        call: Call,
        request: Request<Asked>,
    ) -> Response<Answer> {
        let mut headers = match maintenance::roll_call(&scope.member, request.headers()).await {
            Ok(headers) => headers,
            Err(error) => {
                return Answer::error(crate::rpc::status::status(&error), call, &self.metrics.grpc);
            }
        };
        headers.extend(maintenance::releases(&self.member, request.headers()).await);
        let mut response = unary!(scope, call, request, maintenance::status_call);
        response.headers_mut().extend(headers);
        response
    }

    async fn answer_seldom(
        &self,
        scope: &Scope,
        call: Call,
        request: Request<Asked>,
    ) -> Response<Answer> {
        use Method as M;
        if let Err(error) = access::admit(&scope.member, call.method).await {
            return Answer::error(crate::rpc::status::status(&error), call, &self.metrics.grpc);
        }
        match call.method {
            M::Compact => unary!(scope, call, request, kv::compact),
            M::LeaseGrant => unary!(scope, call, request, lease::grant),
            M::LeaseRevoke => unary!(scope, call, request, lease::revoke),
            M::LeaseTimeToLive => unary!(scope, call, request, lease::time_to_live),
            M::LeaseLeases => unary!(scope, call, request, lease::leases),
            M::MemberAdd => unary!(scope, call, request, cluster::add),
            M::MemberRemove => unary!(scope, call, request, cluster::remove),
            M::MemberUpdate => unary!(scope, call, request, cluster::update),
            M::MemberList => unary!(scope, call, request, cluster::list),
            M::MemberPromote => unary!(scope, call, request, cluster::promote),
            M::Alarm => unary!(scope, call, request, maintenance::alarm),
            M::Status => self.answer_status(scope, call, request).await,
            M::Defragment => unary!(scope, call, request, maintenance::defragment),
            M::Hash => unary!(scope, call, request, maintenance::hash),
            M::HashKv => unary!(scope, call, request, maintenance::hash_kv),
            M::MoveLeader => unary!(scope, call, request, maintenance::move_leader),
            M::Downgrade => unary!(scope, call, request, maintenance::downgrade),
            M::Lock => unary!(scope, call, request, turns::lock),
            M::Unlock => unary!(scope, call, request, turns::unlock),
            M::Campaign => unary!(scope, call, request, turns::campaign),
            M::Proclaim => unary!(scope, call, request, turns::proclaim),
            M::Leader => unary!(scope, call, request, turns::leader),
            M::Resign => unary!(scope, call, request, turns::resign),
            M::AuthStatus => unary!(scope, call, request, auth::status),
            M::Authenticate => unary!(scope, call, request, auth::authenticate),
            M::AuthEnable => unary!(scope, call, request, auth::enable),
            M::AuthDisable => unary!(scope, call, request, auth::disable),
            M::UserAdd => unary!(scope, call, request, auth::user_add),
            M::UserGet => unary!(scope, call, request, auth::user_get),
            M::UserList => unary!(scope, call, request, auth::user_list),
            M::UserDelete => unary!(scope, call, request, auth::user_delete),
            M::UserChangePassword => unary!(scope, call, request, auth::user_change_password),
            M::UserGrantRole => unary!(scope, call, request, auth::user_grant_role),
            M::UserRevokeRole => unary!(scope, call, request, auth::user_revoke_role),
            M::RoleAdd => unary!(scope, call, request, auth::role_add),
            M::RoleGet => unary!(scope, call, request, auth::role_get),
            M::RoleList => unary!(scope, call, request, auth::role_list),
            M::RoleDelete => unary!(scope, call, request, auth::role_delete),
            M::RoleGrantPermission => unary!(scope, call, request, auth::role_grant_permission),
            M::RoleRevokePermission => unary!(scope, call, request, auth::role_revoke_permission),
            M::HealthCheck => unary!(scope, call, request, health::check),
            _ => {
                let response = self
                    .answer_stream(scope.member.clone(), call.method, request)
                    .await;
                Answer::stream(response, call, &self.metrics.grpc)
            }
        }
    }

    async fn answer_stream(
        &self,
        member: Member,
        method: Method,
        mut request: Request<Asked>,
    ) -> Response<tonic::body::Body> {
        let tasks = self.tasks.clone();
        match method {
            Method::RangeStream => {
                let call = async move |message| kv::range_stream(member, tasks, message).await;
                self.server_stream(request, call).await
            }
            Method::Snapshot => {
                let call =
                    async move |_: SnapshotRequest| Ok(maintenance::snapshot(&member, &tasks));
                self.server_stream(request, call).await
            }
            Method::Observe => {
                let call = async move |message| Ok(turns::observe(member, message));
                self.server_stream(request, call).await
            }
            Method::HealthWatch => {
                let quarantined = member.quarantine_watch();
                let call = async move |message| Ok(health::watch(message, quarantined, &tasks));
                self.server_stream(request, call).await
            }
            Method::LeaseKeepAlive => {
                let required = requires_leader(request.headers());
                let call = tower::service_fn(move |calls: tonic::Request<_>| {
                    let (member, tasks) = (member.clone(), tasks.clone());
                    let answers = lease::keep_alive(member, tasks, calls.into_inner(), required);
                    std::future::ready(Ok(tonic::Response::new(answers)))
                });
                self.codec().streaming(call, request).await
            }
            // Only Watch is left.
            _ => {
                request.extensions_mut().insert(member);
                match self.watch.clone().call(request).await {
                    Ok(response) => response,
                    Err(never) => match never {},
                }
            }
        }
    }

    /// Runs a call that answers one message with a stream.
    async fn server_stream<Q, R, S, C>(
        &self,
        request: Request<Asked>,
        call: C,
    ) -> Response<tonic::body::Body>
    where
        Q: Message + Default + Send + 'static,
        R: Message + Default + Send + 'static,
        S: Stream<Item = Result<R, Status>> + Send + 'static,
        C: AsyncFnOnce(Q) -> Result<S, Status>,
    {
        let mut call = Some(call);
        let service = tower::service_fn(|message: tonic::Request<Q>| {
            let call = call.take();
            async move {
                let call = call.ok_or_else(|| Status::internal("called twice"))?;
                Ok(tonic::Response::new(call(message.into_inner()).await?))
            }
        });
        self.codec().server_streaming(service, request).await
    }

    fn codec<R, Q>(&self) -> tonic::server::Grpc<Codec<R, Q>>
    where
        R: Message + Default + Send + 'static,
        Q: Message + Default + Send + 'static,
    {
        tonic::server::Grpc::new(Codec::default())
            .max_decoding_message_size(grpc::max_message_bytes(self.max_request_bytes))
    }

    /// Reads the message of a unary call; yields it with its length in bytes.
    async fn read<M: Message + Default>(&self, body: Asked) -> Result<(M, usize), Status> {
        let max = grpc::max_message_bytes(self.max_request_bytes);
        grpc::read_message(body, max, &self.metrics.grpc).await
    }

    /// Refuses what cannot be served now, before the message is read.
    fn admit(&self, method: Method, requires_leader: bool) -> Result<(), Error> {
        // A range may be serializable; that is known once it is decoded.
        let served_by_learners = matches!(
            method,
            Method::Range
                | Method::Status
                | Method::Snapshot
                | Method::HealthCheck
                | Method::HealthWatch
        );
        if !served_by_learners && self.member.is_restricted_learner() {
            return Err(Error::NotSupportedForLearner);
        }
        if requires_leader && self.member.leader().is_none() {
            return Err(Error::NoLeader);
        }
        Ok(())
    }
}

/// What the caller of a method that there is not is told.
fn missing(path: &str) -> Status {
    Status::unimplemented(format!("unknown method {path}"))
}

fn requires_leader(headers: &HeaderMap) -> bool {
    headers
        .get(REQUIRE_LEADER)
        .is_some_and(|value| value == "true")
}

/// The audit stamp that came with a write; empty if none did.
fn audit(headers: &HeaderMap) -> Bytes {
    let Some(value) = headers.get(AUDIT) else {
        return Bytes::new();
    };
    let only = HeaderMap::from_iter([(::http::HeaderName::from_static(AUDIT), value.clone())]);
    let decoded = MetadataMap::from_headers(only)
        .get_bin(AUDIT)
        .map(|value| value.to_bytes());
    decoded.and_then(Result::ok).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_audit_stamp_survives_the_header() {
        let mut map = MetadataMap::new();
        map.insert_bin(
            AUDIT,
            tonic::metadata::MetadataValue::from_bytes(&[0, 255, 7]),
        );
        assert_eq!(audit(&map.into_headers()), Bytes::from_static(&[0, 255, 7]));
        assert_eq!(audit(&HeaderMap::new()), Bytes::new());
    }

    #[test]
    fn only_true_requires_a_leader() {
        let with = |value: &'static str| {
            HeaderMap::from_iter([(
                ::http::HeaderName::from_static(REQUIRE_LEADER),
                ::http::HeaderValue::from_static(value),
            )])
        };
        assert!(requires_leader(&with("true")));
        assert!(!requires_leader(&with("false")));
        assert!(!requires_leader(&HeaderMap::new()));
    }
}
