//! The API servers under test. Each request goes once to the server that its caller names.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use client::Remote;
use client::remote::link::{Failure, Streamed};
use client::remote::{Config, Timings};
use http_body_util::{BodyExt as _, Limited};
use seams::{Backoff, Seams, Tasks, lock};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::request::{Reply, Request};
use super::resource::CONFIG_MAPS;
use crate::history::Recorder;

/// The `f` of the record that begins an epoch.
pub(super) const EPOCH: &str = "epoch";
pub(super) const BODY_MAX_BYTES: usize = 256 << 20;
/// The deadline for the headers of a watch.
const WATCH_OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// A healed server must accept a write within this time. It includes the start of a process on a busy machine.
const RECOVERY_DEADLINE: Duration = Duration::from_secs(120);
const RECOVERY_PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// Between the attempts of a request.
pub const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// Lenient, so that a slow server keeps its connection and its answers are checked.
const TIMINGS: Timings = Timings {
    ping_interval: Duration::from_secs(2),
    ping_timeout: Duration::from_secs(6),
    connect: Duration::from_secs(2),
};

/// The API servers, numbered from 0. Clones share their connections.
#[derive(Clone)]
pub struct Servers {
    inner: Arc<Inner>,
}

struct Inner {
    endpoints: Vec<Mutex<Endpoint>>,
    epoch: watch::Sender<usize>,
    unique: AtomicU64,
    seams: Seams,
    tasks: Tasks,
}

#[derive(Clone)]
struct Endpoint {
    remote: Remote,
    /// Connections without a client certificate, which would take precedence over a token.
    anonymous: Remote,
    /// The path of the server's URL.
    prefix: String,
}

impl Endpoint {
    fn new(config: &Config, seams: &Seams, tasks: &Tasks) -> Result<Endpoint> {
        let url = config
            .servers
            .first()
            .context("no API server is configured")?;
        let uri: http::Uri = url
            .parse()
            .with_context(|| format!("{url:?} is not a URL"))?;
        let prefix = uri.path().trim_end_matches('/');
        let origin = url.trim_end_matches('/').trim_end_matches(prefix);
        let config = Config {
            servers: vec![origin.to_owned()],
            timings: TIMINGS,
            ..config.clone()
        };
        Ok(Endpoint {
            remote: Remote::new(&config, seams, tasks)?,
            anonymous: Remote::new(&config.without_credentials(), seams, tasks)?,
            prefix: prefix.to_owned(),
        })
    }
}

impl Servers {
    /// One server for each configuration: the first that it names.
    ///
    /// # Errors
    ///
    /// If there is no configuration or one is invalid.
    pub fn new(configs: &[Config], seams: &Seams, tasks: &Tasks) -> Result<Servers> {
        ensure!(!configs.is_empty(), "no API server is configured");
        let endpoint = |config| Endpoint::new(config, seams, tasks).map(Mutex::new);
        let inner = Inner {
            endpoints: configs.iter().map(endpoint).collect::<Result<_>>()?,
            epoch: watch::Sender::new(0),
            unique: AtomicU64::new(1),
            seams: seams.clone(),
            tasks: tasks.clone(),
        };
        Ok(Servers {
            inner: Arc::new(inner),
        })
    }

    /// The servers at `urls` with the credentials of a kubeconfig; without URLs, the kubeconfig's own server.
    ///
    /// # Errors
    ///
    /// If the kubeconfig is unreadable or invalid.
    pub fn from_kubeconfig(
        path: &Path,
        context: Option<&str>,
        urls: &[String],
        seams: &Seams,
        tasks: &Tasks,
    ) -> Result<Servers> {
        let config = Config::kubeconfig(path, context, &*seams.disk)?;
        let urls = if urls.is_empty() {
            &config.servers[..]
        } else {
            urls
        };
        let at = |url: &String| Config {
            servers: vec![url.clone()],
            ..config.clone()
        };
        Servers::new(&urls.iter().map(at).collect::<Vec<_>>(), seams, tasks)
    }

    /// The number of servers.
    pub fn count(&self) -> usize {
        self.inner.endpoints.len()
    }

    /// Replaces a server's address and credentials. Requests in flight continue.
    ///
    /// # Errors
    ///
    /// If there is no such server or the configuration is invalid.
    pub fn reconfigure(&self, server: usize, config: &Config) -> Result<()> {
        let endpoint = self.inner.endpoints.get(server).context("no such server")?;
        *lock(endpoint) = Endpoint::new(config, &self.inner.seams, &self.inner.tasks)?;
        Ok(())
    }

    /// Begins a new epoch: acknowledged writes may be rolled back. Call it when all old servers have stopped and no
    /// restored one has started.
    pub fn mark_restore(&self, recorder: &Recorder) {
        self.inner.epoch.send_modify(|epoch| {
            *epoch += 1;
            recorder.note("oracle", EPOCH, (*epoch).into());
        });
    }

    /// The number of restores so far.
    pub fn epoch(&self) -> usize {
        *self.inner.epoch.borrow()
    }

    /// Completes when this epoch has ended.
    pub(super) async fn epoch_ended(&self, epoch: usize) {
        // The sender lives as long as `self`.
        let _ = self
            .inner
            .epoch
            .subscribe()
            .wait_for(|now| *now != epoch)
            .await;
    }

    /// A number that this run has not used before.
    pub(super) fn unique(&self) -> u64 {
        self.inner.unique.fetch_add(1, Ordering::Relaxed)
    }

    /// Sends a request without recording it.
    pub async fn send(&self, server: usize, request: &Request) -> Reply {
        let deadline = Instant::now() + request.timeout;
        match self.open(server, request, deadline).await {
            Ok(response) => read(request, response, deadline).await,
            Err(reply) => reply,
        }
    }

    /// Sends an idempotent request to each server in turn until one accepts or rejects it, or the time is up.
    pub async fn retry(&self, request: &Request, within: Duration) -> Reply {
        let deadline = Instant::now() + within;
        let mut backoff = BACKOFF;
        loop {
            let server = self.inner.seams.rng.below(self.count() as u64) as usize;
            for server in (server..self.count()).chain(0..server) {
                let reply = self.send(server, request).await;
                let is_rejected = matches!(reply.code, Some(400..=407 | 409..=428));
                if reply.is_ok() || is_rejected || Instant::now() >= deadline {
                    return reply;
                }
            }
            sleep(backoff.next_exact()).await;
        }
    }

    /// Waits until the server acknowledges a write.
    ///
    /// # Errors
    ///
    /// The last failure, if the server does not recover in time.
    pub async fn wait_writable(&self, server: usize, namespace: &str) -> Result<()> {
        let body = json!({"metadata": {"generateName": "recovery-probe-"}});
        let request = Request::create(CONFIG_MAPS, namespace, body);
        let deadline = Instant::now() + RECOVERY_DEADLINE;
        loop {
            let reply = self.send(server, &request).await;
            if reply.is_ok() || Instant::now() >= deadline {
                return reply.into_result().map(drop);
            }
            sleep(RECOVERY_PROBE_INTERVAL).await;
        }
    }

    /// Opens a watch with the parameters of a list request. It ends at the request's timeout at the latest.
    ///
    /// # Errors
    ///
    /// The reply, if the server did not accept the watch.
    pub async fn watch(&self, server: usize, request: &Request) -> Result<Watch, Reply> {
        let request = request.clone().query("watch", true);
        let deadline = Instant::now() + request.timeout;
        let opened = deadline.min(Instant::now() + WATCH_OPEN_TIMEOUT);
        let response = self.open(server, &request, opened).await?;
        if !response.status().is_success() {
            return Err(read(&request, response, opened).await);
        }
        Ok(Watch::new(response.into_body(), deadline))
    }

    /// Sends another client's request to the first server, with our credentials.
    pub(super) async fn forward(
        &self,
        request: http::Request<kube::client::Body>,
    ) -> Result<http::Response<Streamed>, tower::BoxError> {
        let remote = lock(&self.inner.endpoints[0]).remote.clone();
        let response = remote.send_once(request).await;
        response.map_err(|(Failure::Unsent(error, _) | Failure::Unknown(error))| error)
    }

    async fn open(
        &self,
        server: usize,
        request: &Request,
        deadline: Instant,
    ) -> Result<http::Response<Streamed>, Reply> {
        let endpoint = self.inner.endpoints.get(server);
        let endpoint = lock(endpoint.ok_or_else(|| Reply::unsent("no such server"))?).clone();
        let http = request.to_http(&endpoint.prefix).map_err(Reply::unsent)?;
        let remote = if request.has_token {
            endpoint.anonymous
        } else {
            endpoint.remote
        };
        match timeout_at(deadline, remote.send_once(http)).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(Failure::Unsent(error, _))) => Err(Reply::unsent(error)),
            Ok(Err(Failure::Unknown(error))) => Err(Reply::lost(request.call.verb, error)),
            Err(_) => Err(Reply::lost(request.call.verb, "timed out")),
        }
    }
}

async fn read(request: &Request, response: http::Response<Streamed>, deadline: Instant) -> Reply {
    let (verb, code) = (request.call.verb, response.status().as_u16());
    let body = Limited::new(response.into_body(), BODY_MAX_BYTES).collect();
    let bytes = match timeout_at(deadline, body).await {
        Ok(Ok(body)) => body.to_bytes(),
        Ok(Err(error)) => return Reply::lost(verb, error),
        Err(_) => return Reply::lost(verb, "timed out"),
    };
    match serde_json::from_slice(&bytes) {
        Ok(body) => Reply::answered(verb, code, body),
        Err(error) if bytes.starts_with(b"{") => {
            Reply::lost(verb, format!("malformed response: {error}"))
        }
        Err(_) => Reply::answered(verb, code, String::from_utf8_lossy(&bytes).into()),
    }
}

/// An open watch.
pub struct Watch {
    body: Streamed,
    buffer: Vec<u8>,
    /// The length of the lines at the start of the buffer that were already returned.
    consumed: usize,
    deadline: Instant,
}

impl Watch {
    pub(super) fn new(body: Streamed, deadline: Instant) -> Watch {
        Watch {
            body,
            buffer: Vec::new(),
            consumed: 0,
            deadline,
        }
    }

    /// The next event, with `type` and `object`; `None` when the server ended the stream. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the stream broke, timed out or is malformed.
    pub async fn next(&mut self) -> Result<Option<Value>> {
        let line = self.next_line().await?;
        Ok(line.map(serde_json::from_slice).transpose()?)
    }

    /// As [`Self::next`], without parsing.
    pub(super) async fn next_line(&mut self) -> Result<Option<&[u8]>> {
        loop {
            let rest = &self.buffer[self.consumed..];
            if let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
                let start = self.consumed;
                self.consumed += end + 1;
                return Ok(Some(&self.buffer[start..self.consumed]));
            }
            self.buffer.drain(..std::mem::take(&mut self.consumed));
            ensure!(self.buffer.len() <= BODY_MAX_BYTES, "an event is too large");
            let Some(frame) = timeout_at(self.deadline, self.body.frame()).await? else {
                return Ok(None);
            };
            if let Some(data) = frame.map_err(anyhow::Error::from_boxed)?.data_ref() {
                self.buffer.extend_from_slice(data);
            }
        }
    }
}
