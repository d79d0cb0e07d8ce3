//! The tunnel to one master address: opens it, and replaces it before or after it fails.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use hyper_util::rt::TokioIo;
use seams::{Backoff, BoxedStream, Evidence};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tower::BoxError;
use tunnel::{Class, DialError, Handler, OpenLink, upgrade};

use super::{OPEN_TUNNELS, Shared, guard};

/// Short at first, since a load balancer may have chosen a dead master.
const OPEN_TIMEOUT: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(8));
/// For a master that rejects tunnels.
const UNSUPPORTED_RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(20));
/// A tunnel that lasted this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(5);
const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// After the agent's start, an unknown address may belong to a pod that is about to be adopted.
const ADOPTION_GRACE: Duration = Duration::from_secs(3);
const ADOPTION_POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, thiserror::Error)]
enum OpenError {
    /// The master is of an older release, or the credentials are not the node's certificate.
    #[error("the server responded with {0}")]
    Unsupported(StatusCode),
    #[error(transparent)]
    Failed(#[from] BoxError),
}

/// Keeps a tunnel to the address whenever one is needed. Runs until it is dropped.
pub(super) async fn maintain(shared: Arc<Shared>, url: String, evidence: Evidence) {
    let links = &shared.links;
    let rng = &*shared.ctx.seams.rng;
    loop {
        // No tunnel to this master is wanted now.
        evidence.succeeded();
        links
            .wait_to_dial(&url, || shared.slack().for_redial(), rng)
            .await;
        tokio::select! {
            () = keep_open(shared.clone(), &url, &evidence) => {}
            () = links.superseded(&url) => {}
        }
    }
}

/// Runs until it is dropped. The last tunnel then drains.
async fn keep_open(shared: Arc<Shared>, url: &str, evidence: &Evidence) {
    let rng = &*shared.ctx.seams.rng;
    let mut current: Option<DropGuard> = None;
    let mut failures = 0_u32;
    loop {
        let generation = shared.remote.certificate_generation();
        let slack = shared.slack();
        let opening = open(&shared, url, slack.is_deferrable());
        let opened = timeout(
            OPEN_TIMEOUT.nth(failures) + slack.for_opening(failures),
            opening,
        )
        .await;
        let opened = opened.unwrap_or_else(|elapsed| Err(OpenError::Failed(elapsed.into())));
        let is_supported = !matches!(opened, Err(OpenError::Unsupported(_)));
        failures = failures.saturating_add(1);
        evidence.record(&opened);
        if let Ok(connection) = opened {
            tracing::info!(server = url, "opened a tunnel");
            let (session, since) = (Session::start(&shared, connection, url), Instant::now());
            // The previous tunnel drains only now that it has a successor.
            drop(current.replace(session.drain.clone().drop_guard()));
            let _counted = Counted::new(&shared, url);
            let renewed = certificate_changed(&shared, generation);
            session.replace.run_until_cancelled(renewed).await;
            if since.elapsed() >= STABLE_AFTER {
                failures = 0;
            }
        }
        // The previous certificate's CA may be about to be retired.
        let slack = match shared.remote.certificate_generation() == generation {
            true => shared.slack().for_redial(),
            false => Duration::ZERO,
        };
        let least = match is_supported {
            true => Duration::ZERO,
            false => rng.jitter(UNSUPPORTED_RETRY.nth(failures)),
        };
        tokio::join!(
            sleep(least),
            shared.links.wait_to_redial(url, failures, slack, rng)
        );
    }
}

async fn open(shared: &Shared, url: &str, is_deferrable: bool) -> Result<BoxedStream, OpenError> {
    let query = upgrade::query(&shared.ctx.config.name);
    let uri = http::Uri::try_from(format!("{}?{query}", upgrade::NODE_PATH));
    let uri = uri.map_err(BoxError::from)?;
    let response = shared
        .remote
        .upgrade_at(url, uri, upgrade::headers(), is_deferrable)
        .await?;
    match response.status() {
        StatusCode::SWITCHING_PROTOCOLS => {}
        status @ (StatusCode::FORBIDDEN | StatusCode::NOT_FOUND) => {
            return Err(OpenError::Unsupported(status));
        }
        status => return Err(OpenError::Failed(status.to_string().into())),
    }
    let upgraded = hyper::upgrade::on(response).await.map_err(BoxError::from)?;
    Ok(Box::new(TokioIo::new(upgraded)))
}

/// A master closes a tunnel when the certificate that opened it expires or loses its CA.
async fn certificate_changed(shared: &Shared, generation: usize) {
    while shared.remote.certificate_generation() == generation {
        sleep(shared.ctx.seams.clock.until_tick(CERTIFICATE_POLL_INTERVAL)).await;
    }
}

/// Counts a working tunnel until it is dropped.
struct Counted<'a> {
    _open: OpenLink<'a>,
}

impl<'a> Counted<'a> {
    fn new(shared: &'a Shared, url: &'a str) -> Self {
        OPEN_TUNNELS.inc();
        Self {
            _open: shared.links.opened(url),
        }
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        OPEN_TUNNELS.dec();
    }
}

/// One connection.
#[derive(Clone)]
struct Session {
    shared: Arc<Shared>,
    /// Cancelled when it needs a successor.
    replace: CancellationToken,
    /// Cancelled when it is no longer needed for new streams.
    drain: CancellationToken,
}

impl Session {
    fn start(shared: &Arc<Shared>, connection: BoxedStream, url: &str) -> Self {
        let session = Self {
            shared: shared.clone(),
            replace: CancellationToken::new(),
            drain: CancellationToken::new(),
        };
        let (handler, server) = (session.clone(), url.to_string());
        let serving = Box::pin(async move {
            let _replace_at_end = handler.replace.clone().drop_guard();
            let served = tunnel::serve(connection, &handler).await;
            if !handler.drain.is_cancelled() {
                let error = served.err().map(tracing::field::display);
                tracing::info!(server, error, "the tunnel closed; reconnecting");
            }
        });
        let tasks = &shared.ctx.tasks;
        tasks.spawn("tunnel", tasks.token().run_until_cancelled_owned(serving));
        session
    }
}

impl Handler for Session {
    async fn connect(&self, target: SocketAddr, _: Class) -> Result<BoxedStream, DialError> {
        let Shared {
            ctx, pods, started, ..
        } = &*self.shared;
        while !guard::allows(target.ip(), &ctx.node_ips(), &pods.list()) {
            if started.elapsed() >= ADOPTION_GRACE {
                return Err(DialError::Forbidden);
            }
            sleep(ADOPTION_POLL_INTERVAL).await;
        }
        if target.port() != ctx.config.port || !ctx.node_ips().contains(&target.ip()) {
            self.shared.backends.record_dial();
        }
        let connected = ctx.seams.net.connect(&target.to_string()).await;
        connected.map_err(|error| DialError::Connect(error.to_string()))
    }

    async fn draining(&self) {
        self.drain.cancelled().await;
    }

    fn replace(&self) {
        if !self.replace.is_cancelled() {
            tracing::info!(
                "replacing a tunnel whose master is unresponsive, stopping or without a quorum"
            );
        }
        self.replace.cancel();
    }

    fn slack(&self) -> Duration {
        self.shared.slack().for_pings()
    }

    fn ping_interval(&self) -> Duration {
        self.shared.slack().ping_interval()
    }
}
