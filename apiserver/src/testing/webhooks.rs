//! Webhook servers over TLS and builders of admission configuration, for tests.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use apiserver_access::audit::event::Annotations;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rustls::ServerConfig;
use rustls_pki_types::PrivateKeyDer;
use seams::{Seams, Tasks, lock};
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;

use crate::registry::myself;
use crate::testing::{Answer, Server};

pub const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";
pub const MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub const MUTATING: &str = "mutatingwebhookconfigurations";
pub const VALIDATING: &str = "validatingwebhookconfigurations";

/// How a webhook answers.
pub enum Reply {
    /// The members of `response`; the UID is added.
    Response(Value),
    /// A status and a body.
    Raw(u16, String),
    Never,
}

pub fn allow() -> Reply {
    Reply::Response(json!({"allowed": true}))
}

pub fn deny(message: &str) -> Reply {
    Reply::Response(json!({"allowed": false, "status": {"message": message}}))
}

pub fn patch(operations: &Value) -> Reply {
    let patch = STANDARD.encode(operations.to_string());
    Reply::Response(json!({"allowed": true, "patchType": "JSONPatch", "patch": patch}))
}

/// A call that a webhook server received.
#[derive(Debug, Clone)]
pub struct Received {
    pub path: String,
    pub authorization: String,
    pub request: Value,
}

type Handler = dyn Fn(&str, &Value) -> Reply + Send + Sync;

struct State {
    handler: Box<Handler>,
    received: Mutex<Vec<Received>>,
    connections: AtomicUsize,
    /// Calls of `/gated` take a permit before they answer.
    gate: Semaphore,
}

/// A webhook server on loopback. Its certificate is for that and for `hook.default.svc`.
pub struct Backend {
    pub address: SocketAddr,
    pub ca_bundle: String,
    state: Arc<State>,
    tasks: Tasks,
}

impl Backend {
    /// `handler` gets the path and the AdmissionRequest.
    pub async fn start(handler: impl Fn(&str, &Value) -> Reply + Send + Sync + 'static) -> Self {
        let names = ["127.0.0.1", "hook.default.svc"].map(String::from);
        let own = rcgen::generate_simple_self_signed(names).unwrap();
        let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).unwrap();
        let provider = x509::crypto_provider();
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key);
        let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
        let seams = Seams::real();
        let mut listener = seams.net.listen("127.0.0.1:0").await.unwrap();
        let backend = Self {
            address: listener.local_addr().unwrap(),
            ca_bundle: STANDARD.encode(own.cert.pem()),
            state: Arc::new(State {
                handler: Box::new(handler),
                received: Mutex::default(),
                connections: AtomicUsize::new(0),
                gate: Semaphore::new(0),
            }),
            tasks: seams.tasks(),
        };
        let (state, tasks) = (backend.state.clone(), backend.tasks.clone());
        let accept = async move {
            while let Ok((stream, _)) = listener.accept().await {
                state.connections.fetch_add(1, Ordering::Relaxed);
                let (state, handshake) = (state.clone(), acceptor.accept(stream));
                let serve = async move {
                    let stream = TokioIo::new(handshake.await.ok()?);
                    let service = service_fn(|request| answer(state.clone(), request));
                    let connection = http1::Builder::new().serve_connection(stream, service);
                    connection.await.ok()
                };
                tasks.spawn("connection", tasks.token().run_until_cancelled_owned(serve));
            }
        };
        let accept = backend.tasks.token().run_until_cancelled_owned(accept);
        backend.tasks.spawn("webhook", accept);
        backend
    }

    pub fn received(&self) -> Vec<Received> {
        lock(&self.state.received).clone()
    }

    /// The paths that were called since the last call of this.
    pub fn take_paths(&self) -> Vec<String> {
        let received = std::mem::take(&mut *lock(&self.state.received));
        received.into_iter().map(|one| one.path).collect()
    }

    pub fn connections(&self) -> usize {
        self.state.connections.load(Ordering::Relaxed)
    }

    /// Lets calls of `/gated` answer from now on.
    pub fn open_gate(&self) {
        self.state.gate.add_permits(1);
    }

    /// A webhook `NAME.example.com` at `/NAME` for one resource of any group, with further fields.
    pub fn webhook(&self, name: &str, resource: &str, more: &Value) -> Value {
        let url = format!("https://{}/{name}", self.address);
        let webhook = json!({
            "name": format!("{name}.example.com"),
            "clientConfig": {"url": url, "caBundle": self.ca_bundle},
            "rules": [rule(resource)],
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        });
        merged(webhook, more)
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

async fn answer(
    state: Arc<State>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let review: Value = serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap();
    let (path, request) = (head.uri.path(), &review["request"]);
    let authorization = head.headers.get("authorization");
    lock(&state.received).push(Received {
        path: path.to_string(),
        authorization: authorization
            .map_or("", |value| value.to_str().unwrap())
            .into(),
        request: request.clone(),
    });
    if path == "/gated" {
        drop(state.gate.acquire().await);
    }
    let (code, body) = match (state.handler)(path, request) {
        Reply::Response(members) => {
            let response = merged(json!({"uid": request["uid"]}), &members);
            let (kind, version) = (&review["kind"], &review["apiVersion"]);
            let review = json!({"kind": kind, "apiVersion": version, "response": response});
            (200, review.to_string())
        }
        Reply::Raw(code, body) => (code, body),
        Reply::Never => std::future::pending().await,
    };
    Ok(Response::builder().status(code).body(body.into()).unwrap())
}

/// An object with the members of another one put over its own.
pub fn merged(mut base: Value, more: &Value) -> Value {
    for (key, value) in more.as_object().into_iter().flatten() {
        base[key] = value.clone();
    }
    base
}

/// A rule for all operations on a resource of any group.
pub fn rule(resource: &str) -> Value {
    json!({"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": [resource]})
}

/// Creates the webhook configuration `hooks`, in place of an earlier one.
pub async fn configure(server: &Server, resource: &str, webhooks: &[Value]) {
    let path = format!("{GROUP}/{resource}");
    server.ask("DELETE", &format!("{path}/hooks"), "").await;
    let body = json!({"metadata": {"name": "hooks"}, "webhooks": webhooks});
    server.create(&path, &body.to_string()).await.ok();
}

/// Creates a policy for a resource and a binding, both of one name and in place of earlier ones.
/// The policy mutates if it has `mutations`.
pub async fn enforce(server: &Server, name: &str, resource: &str, specs: [Value; 2]) {
    let [policy, binding] = specs;
    let constraints = json!({"matchConstraints": {"resourceRules": [rule(resource)]}});
    let (phase, of_policy, of_binding) = match policy.get("mutations") {
        Some(_) => (
            "mutating",
            json!({"reinvocationPolicy": "Never"}),
            json!({}),
        ),
        None => (
            "validating",
            json!({}),
            json!({"validationActions": ["Deny"]}),
        ),
    };
    let policy = merged(merged(constraints, &of_policy), &policy);
    let binding = merged(merged(json!({"policyName": name}), &of_binding), &binding);
    for (suffix, spec) in [("policies", policy), ("policybindings", binding)] {
        let path = format!("{GROUP}/{phase}admission{suffix}");
        server.ask("DELETE", &format!("{path}/{name}"), "").await;
        let body = json!({"metadata": {"name": name}, "spec": spec});
        server.create(&path, &body.to_string()).await.ok();
    }
}

/// The spec of a policy with one validation.
pub fn requiring(expression: &str) -> Value {
    json!({"validations": [{"expression": expression}]})
}

pub fn config_map(name: &str, data: &Value) -> String {
    json!({"metadata": {"name": name}, "data": data}).to_string()
}

/// A dry run of creating the ConfigMap `m`.
pub async fn try_config_map(server: &Server, data: &Value) -> Answer {
    let path = format!("{MAPS}?dryRun=All");
    server.create(&path, &config_map("m", data)).await
}

/// The audit annotations of [`try_config_map`].
pub async fn annotations(server: &Server, data: &Value) -> Value {
    let (path, body) = (format!("{MAPS}?dryRun=All"), config_map("m", data));
    let (user, headers) = (myself(), [("content-type", "application/json")]);
    let sent = server.send(&user, "POST", &path, &headers, body.as_bytes());
    let (head, _) = sent.await;
    let Annotations(all) = head.extensions.get().cloned().unwrap();
    all.into_iter().collect()
}

pub fn value(answer: Answer) -> Value {
    serde_json::from_str(&answer.ok().to_string()).unwrap()
}

pub const POD: &str =
    r#"{"metadata":{"name":"p"},"spec":{"containers":[{"name":"c","image":"i"}]}}"#;
pub const PODS: &str = "/api/v1/namespaces/default/pods";
pub const DEPLOYMENT: &str = r#"{"metadata":{"name":"d"},"spec":{"selector":{"matchLabels":{"a":"b"}},
    "template":{"metadata":{"labels":{"a":"b"}},"spec":{"containers":[{"name":"c","image":"i"}]}}}}"#;
pub const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
