//! Finds and authenticates the cluster that a machine joins, and waits for one that is not there yet.
//!
//! Nothing that depends on the token or the secret is sent before the server has proved that it knows it.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use client::bootstrap_token::Token;
use client::remote::{Config, Remote, Source};
use client::{Identity, errors};
use deploy::config::values::Span;
use deploy::join::discovery::{self, DiscoveryError, Found, Pin};
use deploy::join::objects::cluster_info_path;
use deploy::join::secret::JoinSecret;
use kube::Client;
use seams::{Backoff, Seams, Tasks};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use crate::base::output::{chain, complain};
use crate::cli::SecretArguments;

/// How long `cluster-info` or a new token's signature may take: controllers may have to be elected first.
const PUBLICATION_TIMEOUT: Duration = Duration::from_secs(60);
/// A join secret signs when it is registered, so a valid one is rejected only while `cluster-info` is signed anew.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(15);
/// Bounds a request to a server that may be anything.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay before a wait is reported.
const REPORT_AFTER: Duration = Duration::from_secs(3);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(3));

/// The way to a cluster that is not trusted yet.
pub(super) struct Discovery {
    pub(super) server: String,
    pub(super) token: Token,
    pub(super) seams: Seams,
    pins: Vec<Pin>,
    /// How long the holder of a join secret waits for the cluster. `None` for a token, whose cluster exists.
    timeout: Option<Duration>,
    tasks: Tasks,
}

/// The join secret of a command, if it has one.
pub(super) fn secret(arguments: &SecretArguments) -> Result<Option<JoinSecret>> {
    match (&arguments.secret_file, &arguments.secret) {
        (Some(path), _) => read_secret(path).map(Some),
        (None, Some(text)) => text.parse().map(Some).context("cannot use the join secret"),
        (None, None) => Ok(None),
    }
}

pub(super) fn read_secret(path: &Path) -> Result<JoinSecret> {
    JoinSecret::read(path)
        .with_context(|| format!("cannot use the join secret in {}", path.display()))
}

pub(super) async fn get(api: &Client, path: &str) -> Result<Value, kube::Error> {
    let request = http::Request::get(path).body(Vec::new());
    let response = api.request(request.map_err(kube::Error::HttpError)?);
    let response = timeout(REQUEST_TIMEOUT, response).await;
    response.unwrap_or_else(|elapsed| Err(kube::Error::Service(elapsed.into())))
}

impl Discovery {
    pub(super) fn new(
        server: String,
        token: Token,
        pins: &[Pin],
        timeout: Option<Duration>,
    ) -> Discovery {
        let seams = Seams::real();
        Discovery {
            server,
            token,
            pins: pins.to_vec(),
            timeout,
            tasks: seams.tasks(),
            seams,
        }
    }

    /// Reads `cluster-info` anonymously, and verifies its signature and pin.
    pub(super) async fn find(&self) -> Result<Found> {
        let found = self.read(None).await?;
        if self.timeout.is_none() || self.pins.is_empty() {
            return Ok(found);
        }
        // Many machines have a join secret, and any of them could sign its own CA beside the pinned one.
        self.read(Some(found.pinned(&self.pins))).await
    }

    async fn read(&self, authority: Option<Vec<u8>>) -> Result<Found> {
        let server = &self.server;
        let anonymous = Config {
            servers: vec![server.clone()],
            is_insecure: authority.is_none(),
            ca: authority.map(Source::Bytes),
            ..Config::default()
        };
        let info = match get(&self.connect(&anonymous)?, &cluster_info_path()).await {
            Err(error) if errors::is_not_found(&error) || errors::is_forbidden(&error) => Value::Null,
            Err(error) if errors::status(&error).is_some_and(|status| status.code == 401) => bail!(
                "cannot read cluster-info from {server}, which rejects anonymous requests: while machines join, the \
                 masters need anonymous-auth=true, and no AlwaysAllow among their authorizers"
            ),
            info => info.with_context(|| {
                format!("cannot read cluster-info from {server}: check the URL and that the master is running")
            })?,
        };
        let data = serde_json::from_value(info["data"].clone()).unwrap_or_default();
        let found = discovery::judge(&data, &self.token, &self.pins);
        if self.timeout.is_none() {
            return Ok(found?);
        }
        // A secret outlives the master whose URL was published with it.
        Ok(Found {
            server: server.clone(),
            ..found.map_err(DiscoveryError::of_secret)?
        })
    }

    /// The UID of `cluster-info`. Unlike the CA, it identifies a cluster across rotations.
    pub(super) async fn cluster_id(&self, found: &Found) -> Result<String> {
        let anonymous = self.connect(&Config {
            servers: vec![self.server.clone()],
            ca: Some(Source::Bytes(found.authority.clone())),
            ..Config::default()
        })?;
        let info = get(&anonymous, &cluster_info_path()).await;
        let info =
            info.with_context(|| format!("cannot read cluster-info from {}", self.server))?;
        let uid = info["metadata"]["uid"].as_str();
        Ok(uid.context("cluster-info has no UID")?.to_string())
    }

    /// A client that verifies the server and presents the token.
    pub(super) fn client(&self, found: &Found) -> Result<Client> {
        self.connect(&Config {
            servers: vec![self.server.clone()],
            ca: Some(Source::Bytes(found.authority.clone())),
            token: Some(Source::Bytes(self.token.to_string().into_bytes())),
            ..Config::default()
        })
    }

    pub(super) fn connect(&self, config: &Config) -> Result<Client> {
        let access = Remote::access("trireme", config, &self.seams, &self.tasks)?;
        Ok(access.client(&Identity::Component, None))
    }

    /// Finds the cluster and runs `work`. Both are repeated after an error that may pass.
    pub(super) async fn retry<T>(&self, work: impl AsyncFn(Found) -> Result<T>) -> Result<T> {
        let (began, mut backoff) = (Instant::now(), BACKOFF);
        let (mut limit, mut since, mut is_reported) = (Duration::ZERO, began, false);
        loop {
            let attempt = async { work(self.find().await?).await };
            let error = match attempt.await {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            let next = retry_limit(&error, self.timeout);
            if next != limit {
                (limit, since, is_reported) = (next, Instant::now(), false);
            }
            if since.elapsed() >= limit {
                return Err(error);
            }
            if let Some(timeout) = self.timeout.filter(|timeout| began.elapsed() >= *timeout) {
                return Err(error.context(format!("gave up after {}", Span(timeout))));
            }
            if !is_reported && began.elapsed() > REPORT_AFTER {
                is_reported = true;
                complain(&format!(
                    "retrying for up to {}: {}",
                    Span(limit),
                    chain(&error)
                ));
            }
            sleep(backoff.next(&*self.seams.rng)).await;
        }
    }
}

/// For how long an error is retried.
fn retry_limit(error: &anyhow::Error, timeout: Option<Duration>) -> Duration {
    match (
        error.downcast_ref::<DiscoveryError>(),
        error.downcast_ref::<kube::Error>(),
    ) {
        (Some(DiscoveryError::Unknown(_) | DiscoveryError::NoSecrets), _) => PUBLICATION_TIMEOUT,
        (Some(DiscoveryError::WrongSecret), _) => REJECTION_TIMEOUT,
        // Waiting adds no name to the server's certificate. The transport reports TLS errors as text.
        (_, Some(error))
            if errors::is_transient(error)
                && !errors::chain(error).contains("not valid for name") =>
        {
            timeout.unwrap_or_default()
        }
        _ => Duration::ZERO,
    }
}
