//! Credentials, and requests whose responses are counted rather than decoded.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use client::Remote;
use client::remote::{Config, Source, Timings};
use client::transport::transport;
use deploy::pki::{self, Authority, Pair};
use futures::{Stream, StreamExt, stream};
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use kube::client::Body;
use seams::{Backoff, RealRng, Seams, Tasks};
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::scale::process::address;

pub(crate) const PORT: u16 = 6443;
/// A name in every server's certificate.
pub(crate) const SERVER_NAME: &str = "kubernetes";
pub(crate) const CLIENT_GO_TIMINGS: Timings = Timings {
    ping_interval: Duration::from_secs(30),
    ping_timeout: Duration::from_secs(15),
    connect: Duration::from_secs(10),
};
pub(crate) const POLL: Duration = Duration::from_millis(100);
/// The servers' own limit.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY: Backoff = Backoff::new(POLL, Duration::from_secs(5));
const RETRIES: u32 = 20;

pub(crate) fn url(number: u8) -> String {
    format!("https://{}:{PORT}", address(number))
}

/// Polls a condition. The phase's deadline bounds it.
pub(crate) async fn until(mut holds: impl AsyncFnMut() -> bool) {
    while !holds().await {
        sleep(POLL).await;
    }
}

/// Yields `0..count` at a fixed rate, each with the time at which it was due.
pub(crate) fn paced(per_second: u32, count: u32) -> impl Stream<Item = (u32, Instant)> {
    let start = Instant::now();
    stream::iter(0..count).then(move |at| async move {
        let due = start + Duration::from_secs(at.into()) / per_second;
        sleep_until(due).await;
        (at, due)
    })
}

/// A user's own key and certificate.
pub(crate) struct Credentials(Config);

impl Credentials {
    pub(crate) fn issue(pki: &Path, user: &str, group: &str) -> Result<Self> {
        let authority = Authority::open(Pair::at(pki, "api-ca"))?;
        // In memory, because each file is synced.
        let scratch = tempfile::tempdir_in("/dev/shm")?;
        let pair = authority.ensure(scratch.path(), "user", &pki::Request::client(user, group))?;
        let read = |path: &Path| fs::read(path).map(Source::Bytes);
        Ok(Self(Config {
            ca: Some(read(authority.certificate())?),
            certificate: Some((read(&pair.cert)?, read(&pair.key)?)),
            server_name: Some(SERVER_NAME.into()),
            ..Config::default()
        }))
    }

    pub(crate) fn config(&self, servers: &[u8], timings: Timings) -> Config {
        Config {
            servers: servers.iter().copied().map(url).collect(),
            timings,
            ..self.0.clone()
        }
    }
}

/// Clones share their connections.
#[derive(Clone)]
pub(crate) struct Api(pub(crate) kube::Client);

impl Api {
    pub(crate) fn new(user: &Credentials, servers: &[u8], tasks: &Tasks) -> Result<Self> {
        let remote = Remote::new(
            &user.config(servers, CLIENT_GO_TIMINGS),
            &Seams::real(),
            tasks,
        )?;
        Ok(Self(kube::Client::new(transport(remote), "default")))
    }

    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<Response<Body>> {
        let request = request(method, path, body)?;
        Ok(timeout(REQUEST_TIMEOUT, self.0.send(request)).await??)
    }

    /// Returns the size of a successful response.
    pub(crate) async fn call(&self, method: Method, path: &str, body: &Value) -> Result<usize> {
        drain(self.send(method, path, body).await?).await
    }

    pub(crate) async fn size(&self, path: &str) -> Result<usize> {
        self.call(Method::GET, path, &Value::Null).await
    }

    pub(crate) async fn text(&self, path: &str) -> Result<String> {
        let request = Request::get(path).body(Vec::new())?;
        Ok(timeout(REQUEST_TIMEOUT, self.0.request_text(request)).await??)
    }

    /// Creates or deletes an object, with retries. An earlier attempt may have done it.
    pub(crate) async fn insist(&self, method: Method, path: &str, body: &Value) -> Result<()> {
        let done = if method == Method::DELETE {
            StatusCode::NOT_FOUND
        } else {
            StatusCode::CONFLICT
        };
        let (mut backoff, mut retries) = (RETRY, 0);
        loop {
            let result = match self.send(method.clone(), path, body).await {
                Ok(response) if response.status() == done => return Ok(()),
                Ok(response) => drain(response).await,
                Err(error) => Err(error),
            };
            if result.is_ok() || retries == RETRIES {
                return result.map(drop).with_context(|| format!("{method} {path}"));
            }
            retries += 1;
            sleep(backoff.next(&RealRng)).await;
        }
    }

    pub(crate) async fn create(&self, (path, object): (String, Value)) -> Result<()> {
        self.insist(Method::POST, &path, &object).await
    }
}

/// One attempt on a new connection, so that no client's backoff delays it. An object that exists is a success.
pub(crate) async fn try_create(
    user: &Credentials,
    server: u8,
    (path, object): &(String, Value),
    tasks: &Tasks,
) -> Result<()> {
    let remote = Remote::new(
        &user.config(&[server], CLIENT_GO_TIMINGS),
        &Seams::real(),
        tasks,
    )?;
    let response = remote.send_once(request(Method::POST, path, object)?).await;
    let status = response.ok().context("no response")?.status();
    ensure!(
        status.is_success() || status == StatusCode::CONFLICT,
        "{status}"
    );
    Ok(())
}

fn request(method: Method, path: &str, body: &Value) -> Result<Request<Body>> {
    let body = match body {
        Value::Null => Vec::new(),
        _ => serde_json::to_vec(body)?,
    };
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header("content-type", "application/json");
    Ok(request.body(body.into())?)
}

/// The body of a successful response.
pub(crate) async fn success(response: Response<Body>) -> Result<Body> {
    let status = response.status();
    if !status.is_success() {
        let body = timeout(REQUEST_TIMEOUT, response.into_body().collect())
            .await??
            .to_bytes();
        bail!("{status}: {}", String::from_utf8_lossy(&body).trim());
    }
    Ok(response.into_body())
}

async fn drain(response: Response<Body>) -> Result<usize> {
    let (mut body, mut size) = (success(response).await?, 0);
    while let Some(frame) = timeout(REQUEST_TIMEOUT, body.frame()).await? {
        size += frame?.data_ref().map_or(0, |data| data.len());
    }
    Ok(size)
}
