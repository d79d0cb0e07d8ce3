//! The HTTPS port of a standalone controller manager or scheduler. As upstream, it serves health checks to everybody,
//! and metrics to users whom the API server authenticates and authorizes.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use apiserver::tls::Tls;
use apiserver_access::authentication::certificate::{self, Trust};
use apiserver_protocol::user::{MASTERS, User};
use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use client::remote::{self, Remote};
use client::{Identity, review};
use deploy::config::ComponentOptions;
use http::StatusCode;
use http::header::AUTHORIZATION;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use k8s_openapi::api::authentication::v1::UserInfo;
use k8s_openapi::api::authorization::v1::NonResourceAttributes;
use kube::Client;
use seams::net::{accept, accepting};
use seams::{BoxedStream, Evidence, Seams};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::Process;

/// A connection takes requests for this long, and is closed after the timeout whatever its state.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(5);
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(20);
/// Probes and scrapers need a few; further connections wait in the listen queue.
const CONNECTIONS_MAX: usize = 256;
const PUBLIC_PATHS: [&str; 3] = ["/healthz", "/livez", "/readyz"];

/// The client's certificate chain; empty if it sent none.
#[derive(Clone)]
struct Chain(Arc<[CertificateDer<'static>]>);

/// Authentication and authorization, delegated to the API server.
struct Guard {
    client_ca: Option<Arc<Trust>>,
    tokens: Option<Client>,
    access: Option<Client>,
    seams: Seams,
}

/// Serves the port, if the settings ask for it, until the process ends.
pub(crate) async fn serve(
    options: &ComponentOptions,
    default_port: u16,
    process: &Process,
) -> Result<()> {
    let Some(address) = options.address(default_port) else {
        return Ok(());
    };
    let acceptor = acceptor(options, address, process)?;
    let guard = Arc::new(Guard::new(options, process)?);
    let router = process
        .probes
        .router()
        .layer(middleware::from_fn_with_state(guard, check));
    let listener = process.seams.net.listen(&address.to_string()).await;
    let mut listener = listener.with_context(|| format!("cannot listen on {address}"))?;
    tracing::info!(%address, "serving health and metrics over HTTPS");
    let (tasks, slots) = (
        process.tasks.clone(),
        Arc::new(Semaphore::new(CONNECTIONS_MAX)),
    );
    let serve = move |evidence: Evidence| async move {
        while let Ok(slot) = slots.clone().acquire_owned().await {
            let (stream, peer) = accept(&mut *listener, &evidence).await;
            let served = timeout(
                CONNECTION_TIMEOUT,
                connection(stream, acceptor(), router.clone()),
            );
            let ends = tasks.token();
            tasks.spawn("https connection", async move {
                if let Some(Ok(Err(error))) = ends.run_until_cancelled(served).await {
                    tracing::debug!(%peer, %error, "HTTPS connection failed");
                }
                drop(slot);
            });
        }
    };
    let ends = process.tasks.token();
    process
        .tasks
        .core(accepting(address), |evidence| async move {
            ends.run_until_cancelled(serve(evidence)).await;
        });
    Ok(())
}

/// Yields the acceptor with the current certificate.
type Acceptor = Box<dyn Fn() -> TlsAcceptor + Send + Sync>;

fn acceptor(
    options: &ComponentOptions,
    address: SocketAddr,
    process: &Process,
) -> Result<Acceptor> {
    let (policy, disk) = (
        crate::roles::apiserver::tls_policy(&options.common),
        &process.seams.disk,
    );
    if let (Some(cert), Some(key)) = (&options.tls_cert_file, &options.tls_private_key_file) {
        let tls = Tls::load_with(cert, key, policy, &**disk);
        let tls =
            tls.with_context(|| format!("cannot use {} and {}", cert.display(), key.display()))?;
        tls.watch(disk.clone(), &process.tasks);
        return Ok(Box::new(move || tls.acceptor()));
    }
    let own =
        rcgen::generate_simple_self_signed(["localhost".to_string(), address.ip().to_string()])?;
    let acceptor = policy.acceptor(
        own.cert.pem().as_bytes(),
        own.signing_key.serialize_pem().as_bytes(),
    )?;
    Ok(Box::new(move || acceptor.clone()))
}

async fn connection(stream: BoxedStream, acceptor: TlsAcceptor, router: Router) -> io::Result<()> {
    let stream = acceptor.accept(stream).await?;
    let chain = Chain(
        stream
            .get_ref()
            .1
            .peer_certificates()
            .unwrap_or_default()
            .into(),
    );
    let (stream, service) = (
        TokioIo::new(stream),
        TowerToHyperService::new(router.layer(Extension(chain))),
    );
    let builder = auto::Builder::new(TokioExecutor::new());
    let mut serving = pin!(builder.serve_connection(stream, service));
    if let Ok(served) = timeout(CONNECTION_AGE_MAX, serving.as_mut()).await {
        return served.map_err(io::Error::other);
    }
    serving.as_mut().graceful_shutdown();
    serving.await.map_err(io::Error::other)
}

async fn check(
    State(guard): State<Arc<Guard>>,
    Extension(chain): Extension<Chain>,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path().to_string();
    if PUBLIC_PATHS.contains(&path.as_str()) {
        return next.run(request).await;
    }
    let header = request.headers().get(AUTHORIZATION);
    let token = header.and_then(|header| api::bearer_token::parse(header.as_bytes()));
    match guard.admit(&chain, token, path).await {
        Ok(()) => next.run(request).await,
        Err(rejection) => rejection.into_response(),
    }
}

type Rejection = (StatusCode, String);

impl Guard {
    fn new(options: &ComponentOptions, process: &Process) -> Result<Guard> {
        let (seams, tasks) = (&process.seams, &process.tasks);
        let client = |path: &Path| {
            let config = remote::Config::kubeconfig(path, None, &*seams.disk)?;
            anyhow::Ok(
                Remote::access("trireme", &config, seams, tasks)?
                    .client(&Identity::Component, None),
            )
        };
        let trust = |path: &Path| {
            let pem = seams
                .disk
                .read_text(path)
                .with_context(|| format!("cannot read {}", path.display()))?;
            let trust = Arc::new(
                Trust::new(pem.as_bytes()).map_err(|why| anyhow!("{}: {why}", path.display()))?,
            );
            trust.watch(path.to_path_buf(), seams.disk.clone(), tasks);
            anyhow::Ok(trust)
        };
        Ok(Guard {
            client_ca: options.client_ca_file.as_deref().map(trust).transpose()?,
            tokens: options
                .authentication_kubeconfig
                .as_deref()
                .map(client)
                .transpose()?,
            access: options
                .authorization_kubeconfig
                .as_deref()
                .map(client)
                .transpose()?,
            seams: seams.clone(),
        })
    }

    async fn admit(
        &self,
        chain: &Chain,
        token: Option<String>,
        path: String,
    ) -> Result<(), Rejection> {
        let user = self.authenticate(chain, token).await?;
        if user.groups.iter().flatten().any(|group| group == MASTERS) {
            return Ok(());
        }
        let name = user.username.clone().unwrap_or_default();
        let forbidden = (
            StatusCode::FORBIDDEN,
            format!("forbidden: User {name:?} cannot get path {path:?}"),
        );
        let Some(access) = &self.access else {
            return Err(forbidden);
        };
        let mut spec = review::subject(user);
        spec.non_resource_attributes = Some(NonResourceAttributes {
            path: Some(path),
            verb: Some("get".into()),
        });
        match review::is_allowed(access, spec).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(forbidden),
            Err(error) => Err(unavailable(error)),
        }
    }

    async fn authenticate(
        &self,
        chain: &Chain,
        token: Option<String>,
    ) -> Result<UserInfo, Rejection> {
        let unauthorized = || (StatusCode::UNAUTHORIZED, "Unauthorized".to_string());
        if let Some(trust) = &self.client_ca {
            let found = certificate::authenticate(trust, &chain.0, self.seams.clock.wall());
            if let Some(identity) = found.map_err(|_| unauthorized())? {
                return Ok(user_info(identity.user, "system:authenticated"));
            }
        }
        let (Some(tokens), Some(token)) = (&self.tokens, token) else {
            return Ok(user_info(
                User::new("system:anonymous", &[]),
                "system:unauthenticated",
            ));
        };
        let user = review::authenticate(tokens, &token).await;
        user.map_err(unavailable)?.ok_or_else(unauthorized)
    }
}

fn user_info(mut user: User, group: &str) -> UserInfo {
    user.groups.push(group.to_string());
    UserInfo {
        username: Some(user.name),
        groups: Some(user.groups),
        ..UserInfo::default()
    }
}

fn unavailable(error: kube::Error) -> Rejection {
    tracing::warn!(
        error = client::errors::message(&error),
        "cannot review a request for metrics"
    );
    (
        StatusCode::INTERNAL_SERVER_ERROR,
        "the API server did not review the request".to_string(),
    )
}
