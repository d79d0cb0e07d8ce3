//! A whole API server for tests, over a store of one member in this process or any other: requests in,
//! responses out, without connections, authentication and authorization.
#![allow(
    clippy::unwrap_used,
    missing_docs,
    reason = "for tests, of this crate and of those that take the feature `testing`"
)]

pub mod extremes;
mod lossy;
pub mod webhooks;

use std::any::Any;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::doc::Doc;
use api::minor::Minor;
use apiserver_access::audit;
use apiserver_access::authentication;
use apiserver_access::authentication::static_tokens::StaticTokens;
use apiserver_access::authorization::Wanted;
use apiserver_access::authorization::bootstrap_policy;
use apiserver_access::outbound::backend::{Backends, KubeletFiles};
use apiserver_access::service_account_tokens::{self, Issuer, SigningKey};
use apiserver_protocol::body::Body;
use apiserver_protocol::discovery::{Addresses, Build};
use apiserver_protocol::request::{Query, RequestInfo};
use apiserver_protocol::user::{MASTERS, User};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use http_body_util::BodyExt;
use raft_store::Store;
use raft_store::engine::Engine;
use raft_store::engine::memory::MemoryEngine;
use raft_store::member::Member;
use raft_store::member::config::{Config, Start};
use raft_store::pb::etcdserverpb::PutRequest;
use raft_store::release;
use seams::{RealDisk, Seams, Tasks};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::{Instant, timeout};

pub use lossy::{Lie, Lossy};
pub use seams::wait::{eventually, until};

use crate::aggregation::ProxyCertificate;
use crate::controllers::bootstrap;
use crate::endpoints::resource::{self, Incoming};
use crate::in_process::InProcess;
use crate::instance::Api;
use crate::server;
use crate::start::Parts;
use crate::tls::Tls;

/// Where clients reach a server.
const ADDRESS: &str = "192.0.2.1:6443";
const ISSUER: &str = "https://kubernetes.default.svc";
/// The token of somebody who may do everything.
pub const ADMIN_TOKEN: &str = "admin-token";
/// How long a test waits for a state before it fails.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// A server; more of them may share its store.
pub struct Server {
    pub api: Arc<Api>,
    pub tasks: Tasks,
    shared: Arc<Shared>,
}

/// What servers share: the store, and the key of their tokens.
struct Shared {
    store: Arc<dyn Store>,
    key: String,
    /// Ends with the last server.
    _kept: Box<dyn Any + Send + Sync>,
}

/// A store in memory: the only member of its cluster.
pub struct OneMember {
    pub member: Member,
    _dir: TempDir,
}

/// What a request came to.
#[derive(Debug)]
pub struct Answer {
    pub code: u16,
    pub doc: Doc,
    /// The texts of the Warning headers.
    pub warnings: Vec<String>,
}

impl Answer {
    /// The document of a success.
    #[track_caller]
    pub fn ok(self) -> Doc {
        assert!(self.code < 300, "{}: {}", self.code, self.doc);
        self.doc
    }

    /// Code and message of a refusal.
    #[track_caller]
    pub fn refusal(&self) -> (u16, &str) {
        assert!(self.code >= 400, "{}: {}", self.code, self.doc);
        (self.code, self.doc.root().text(&["message"]))
    }
}

impl Server {
    /// A server over a new store in memory, once every cluster's own objects are there.
    pub async fn start() -> Self {
        Self::start_at(Minor::NEWEST).await
    }

    /// The same in a cluster that serves `minor` until [`Self::finalize`].
    pub async fn start_at(minor: Minor) -> Self {
        let one = OneMember::start().await;
        let store = Arc::new(one.member.clone());
        Self::founding(store, "one", one, minor).await
    }

    /// Raises the format level, and waits until this server has the newest minor and its roles.
    pub async fn finalize(&self) {
        self.put_raw(release::KEY, &release::NEWEST.to_string())
            .await;
        until("the newest minor is served", || async {
            self.api.minor() == Minor::NEWEST
                && bootstrap_policy::plan_all(self.api.objects()).is_empty()
        })
        .await;
    }

    /// A server over any store. What is `kept` ends with the last server that shares it.
    pub async fn over(store: Arc<dyn Store>, name: &str, kept: impl Send + Sync + 'static) -> Self {
        Self::founding(store, name, kept, Minor::NEWEST).await
    }

    async fn founding(
        store: Arc<dyn Store>,
        name: &str,
        kept: impl Send + Sync + 'static,
        newest_minor: Minor,
    ) -> Self {
        until("the store answers", || async {
            store.progress().await.is_ok()
        })
        .await;
        let shared = Shared {
            store: store.clone(),
            key: key(),
            _kept: Box::new(kept),
        };
        let parts = Parts {
            newest_minor,
            ..parts(name, ADDRESS, &shared.key)
        };
        Self::made_of(store, Arc::new(shared), parts).await
    }

    /// Another server over the same store.
    pub async fn another(&self, name: &str) -> Self {
        self.another_at(name, ADDRESS).await
    }

    /// Another server over the same store that clients reach elsewhere.
    pub async fn another_at(&self, name: &str, address: &str) -> Self {
        let store = self.shared.store.clone();
        Self::through(store, self.shared.clone(), name, address).await
    }

    /// Another server over the same store that is set up otherwise.
    pub async fn another_with(&self, name: &str, change: impl FnOnce(&mut Parts)) -> Self {
        let mut parts = parts(name, ADDRESS, &self.shared.key);
        change(&mut parts);
        Self::made_of(self.shared.store.clone(), self.shared.clone(), parts).await
    }

    /// Another server, which writes an audit log by one rule.
    pub async fn another_with_audit(&self, name: &str, rule: &Value, log: &Path) -> Self {
        let policy = json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [rule]});
        let config = audit::Config {
            policy: audit::policy::Policy::parse(policy.to_string().as_bytes()).unwrap(),
            log: Some(audit::log::Config {
                path: log.into(),
                ..audit::log::Config::default()
            }),
            webhook: None,
        };
        self.another_with(name, |parts| parts.audit = Some(config))
            .await
    }

    /// Another server, to which the answers of the store may be lost.
    pub async fn another_with_losses(&self, name: &str) -> (Self, Arc<Lossy>) {
        let lossy = Arc::new(Lossy::new(self.shared.store.clone()));
        let server = Self::through(lossy.clone(), self.shared.clone(), name, ADDRESS).await;
        (server, lossy)
    }

    /// Another server that starts without contact to the store's leader.
    pub fn another_cut_off(&self, name: &str) -> (Self, Arc<Lossy>) {
        let lossy = Arc::new(Lossy::new(self.shared.store.clone()));
        lossy.cut_off(true);
        let seams = Seams::real();
        let tasks = seams.tasks();
        let parts = parts(name, ADDRESS, &self.shared.key);
        let api = Api::start(lossy.clone(), parts, &seams, &tasks);
        let shared = self.shared.clone();
        (Self { api, tasks, shared }, lossy)
    }

    async fn through(
        store: Arc<dyn Store>,
        shared: Arc<Shared>,
        name: &str,
        address: &str,
    ) -> Self {
        let parts = parts(name, address, &shared.key);
        Self::made_of(store, shared, parts).await
    }

    async fn made_of(store: Arc<dyn Store>, shared: Arc<Shared>, parts: Parts) -> Self {
        let seams = Seams::real();
        let tasks = seams.tasks();
        let api = Api::start(store, parts, &seams, &tasks);
        let server = Self { api, tasks, shared };
        until("the cluster's own objects are there", || async {
            server.api.is_bootstrapped.load(Ordering::Acquire)
        })
        .await;
        server
    }

    /// Requests of a user through the whole chain of filters.
    pub fn service(&self, user: User) -> InProcess {
        InProcess::new(self.api.clone(), user)
    }

    /// Serves HTTPS with certificate and key of files, on a free port of this machine.
    pub async fn listen(&self, cert: &Path, key: &Path) -> SocketAddr {
        let seams = &self.api.seams;
        let tls = Tls::load(cert, key, &*seams.disk).unwrap();
        let listener = seams.net.listen("127.0.0.1:0").await.unwrap();
        server::serve(listener, tls, self.api.clone()).unwrap()
    }

    /// The store.
    pub fn store(&self) -> &Arc<dyn Store> {
        &self.shared.store
    }

    /// Reads a key directly from the store, without decryption.
    pub async fn get_raw(&self, key: &str) -> Option<raft_store::pb::mvccpb::KeyValue> {
        let request = raft_store::pb::etcdserverpb::RangeRequest {
            key: key.to_string().into(),
            ..Default::default()
        };
        self.store().range(request).await.unwrap().kvs.pop()
    }

    /// Writes a key directly to the store, bypassing validation and admission.
    pub async fn put_raw(&self, key: &str, value: &str) {
        let request = PutRequest {
            key: key.to_string().into(),
            value: value.to_string().into(),
            ..PutRequest::default()
        };
        self.store().put(request, Bytes::new()).await.unwrap();
    }

    /// A request of an administrator.
    pub async fn ask(&self, method: &str, path: &str, body: &str) -> Answer {
        self.ask_as(&bootstrap::myself(), method, path, body).await
    }

    /// A request of somebody. PATCH is a merge patch.
    pub async fn ask_as(&self, user: &User, method: &str, path: &str, body: &str) -> Answer {
        let content_type = match method {
            "PATCH" => "application/merge-patch+json",
            _ => "application/json",
        };
        let headers = [("content-type", content_type)];
        let (parts, body) = self
            .send(user, method, path, &headers, body.as_bytes())
            .await;
        let warnings = parts.headers.get_all("warning").iter();
        let warnings = warnings.filter_map(|value| {
            let text = value.to_str().ok()?.strip_prefix("299 - \"")?;
            Some(text.strip_suffix('"')?.replace("\\\"", "\""))
        });
        Answer {
            code: parts.status.as_u16(),
            doc: api::codec::json::parse(body.to_vec()).unwrap_or_default(),
            warnings: warnings.collect(),
        }
    }

    /// A request as it is, and the whole response.
    pub async fn send(
        &self,
        user: &User,
        method: &str,
        path: &str,
        headers: &[(&'static str, &str)],
        body: &[u8],
    ) -> (http::response::Parts, bytes::Bytes) {
        let method: Method = method.parse().unwrap();
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let query = Query::parse(query);
        let info = RequestInfo::new(&method, path, &query);
        let headers = headers.iter().map(|(name, value)| {
            (
                HeaderName::from_static(name),
                HeaderValue::from_bytes(value.as_bytes()).unwrap(),
            )
        });
        let headers: HeaderMap = headers.collect();
        let incoming = Incoming {
            info: &info,
            query: &query,
            headers: &headers,
            user,
            body: body.to_vec(),
            deadline: Instant::now() + PATIENCE,
        };
        let reply = self.answer(incoming).await;
        let (parts, body) = reply.into_parts();
        (parts, body.collect().await.unwrap().to_bytes())
    }

    /// Boxed, so that the endpoints are not compiled again in each test binary.
    fn answer<'a>(&'a self, incoming: Incoming<'a>) -> BoxFuture<'a, http::Response<Body>> {
        Box::pin(resource::answer(&self.api, incoming))
    }

    /// What a watch says until it has said something.
    pub async fn watch_until(&self, path: &str, what: &str) -> String {
        let mut body = self.watch(path).await;
        let mut text = String::new();
        while !text.contains(what) {
            let frame = timeout(PATIENCE, body.frame()).await.unwrap();
            let data = frame.unwrap().unwrap().into_data().unwrap();
            text.push_str(&String::from_utf8_lossy(&data));
        }
        text
    }

    /// The stream of a watch.
    pub async fn watch(&self, path: &str) -> Body {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let query = Query::parse(query);
        let incoming = Incoming {
            info: &RequestInfo::new(&Method::GET, path, &query),
            query: &query,
            headers: &HeaderMap::new(),
            user: &bootstrap::myself(),
            body: Vec::new(),
            deadline: Instant::now() + PATIENCE,
        };
        self.answer(incoming).await.into_body()
    }

    /// Creates an object at a collection's path.
    pub async fn create(&self, path: &str, body: &str) -> Answer {
        self.ask("POST", path, body).await
    }

    /// A namespace with the service account that every namespace has once controllers run.
    pub async fn namespace(&self, name: &str) {
        if self
            .ask("GET", &format!("/api/v1/namespaces/{name}"), "")
            .await
            .code
            == 404
        {
            let body = format!(r#"{{"metadata":{{"name":"{name}"}}}}"#);
            self.create("/api/v1/namespaces", &body).await.ok();
        }
        let path = format!("/api/v1/namespaces/{name}/serviceaccounts");
        let account = r#"{"metadata":{"name":"default"}}"#;
        self.create(&path, account).await.ok();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

impl OneMember {
    pub async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut config = config(dir.path().into());
        config.engine = Some(Arc::new(|dir: &Path| {
            let engine = MemoryEngine::open(Arc::new(RealDisk), dir)?;
            Ok(Arc::new(engine) as Arc<dyn Engine>)
        }));
        let member = Member::start(config, Seams::real());
        Self {
            member: member.await.unwrap(),
            _dir: dir,
        }
    }
}

impl Drop for OneMember {
    fn drop(&mut self) {
        self.member.tasks().cancel();
    }
}

fn config(dir: PathBuf) -> Config {
    let peer = "http://one.test:1".to_string();
    let start = Start::New {
        members: vec![("one".to_string(), vec![peer.clone()])],
        token: "test".to_string(),
    };
    let mut config = Config::new("one", dir, start);
    config.listen_peer = vec!["127.0.0.1:0".to_string()];
    config.advertise_peer = vec![peer];
    config.limits.log_segment_bytes = 4 << 20;
    config.limits.reserve_bytes = 0;
    config
}

/// A new key that signs tokens, in PEM.
pub fn key() -> String {
    let random = ring::rand::SystemRandom::new();
    let kind = &ring::signature::ECDSA_P256_SHA256_FIXED_SIGNING;
    let key = ring::signature::EcdsaKeyPair::generate_pkcs8(kind, &random).unwrap();
    let key = STANDARD.encode(key.as_ref());
    format!("-----BEGIN PRIVATE KEY-----\n{key}\n-----END PRIVATE KEY-----\n")
}

/// The settings of a server that accepts [`ADMIN_TOKEN`] and signs tokens with `key`.
pub fn parts(name: &str, address: &str, key: &str) -> Parts {
    let issuing = service_account_tokens::Config {
        issuer: ISSUER.to_string(),
        api_audiences: vec![ISSUER.to_string()],
        max_expiration_seconds: None,
        extends_expiration: true,
        jwks_uri: None,
        external_address: address.to_string(),
    };
    let key = SigningKey::from_pem(key.as_bytes()).unwrap();
    let issuer = Arc::new(Issuer::new(issuing, key, Vec::new()));
    let admin = format!("{ADMIN_TOKEN},admin,,{MASTERS}");
    Parts {
        name: name.to_string(),
        authentication: authentication::Config {
            api_audiences: vec![ISSUER.to_string()],
            static_tokens: Some(StaticTokens::parse(&admin, "").unwrap()),
            service_account_issuers: vec![ISSUER.to_string()],
            service_account_keys: Some(issuer.keys()),
            ..authentication::Config::default()
        },
        authorization: vec![Wanted::Node, Wanted::Rbac],
        issuer: Some(issuer),
        addresses: Addresses {
            default: address.to_string(),
            rules: Vec::new(),
        },
        backends: Backends::load(KubeletFiles::default(), Vec::new(), &Seams::real()).unwrap(),
        proxy_certificate: ProxyCertificate::default(),
        webhook_credentials: apiserver_access::admission::WebhookCredentials::default(),
        services: crate::allocation::Settings::default(),
        build: Build::default(),
        newest_minor: Minor::NEWEST,
        settings: Vec::new(),
        goaway_chance: 0.0,
        compaction_interval: apiserver_storage::compaction::INTERVAL,
        checkpoint: None,
        encryption: None,
        seats: 600,
        memory_limit: 0,
        audit: None,
        more_metrics: |_| (),
        options: crate::start::Options::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn objects_are_made_changed_and_deleted() {
        let server = Server::start().await;
        server.namespace("a").await;
        let path = "/api/v1/namespaces/a/configmaps";
        let made = server
            .create(path, r#"{"metadata":{"name":"m"},"data":{"x":"1"}}"#)
            .await
            .ok();
        assert_eq!(made.root().text(&["metadata", "namespace"]), "a");
        let one = format!("{path}/m");
        let changed = server
            .ask("PATCH", &one, r#"{"data":{"x":"2"}}"#)
            .await
            .ok();
        assert_eq!(changed.root().text(&["data", "x"]), "2");
        server.ask("DELETE", &one, "").await.ok();
        let gone = server.ask("GET", &one, "").await;
        assert_eq!(gone.refusal(), (404, "configmaps \"m\" not found"));
    }
}
