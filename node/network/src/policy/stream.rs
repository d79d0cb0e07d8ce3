//! The client of the masters' policy stream.
//!
//! It shares the node's connection, with its failover. If that server cannot serve the stream, as
//! kube-apiserver cannot, each master is asked on a connection of its own.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use network_policy::{
    Batch, Decoder, HEARTBEAT, PATH, QUIET_HEARTBEAT, QUIET_PARAMETER, StreamError,
};
use node_base::context::Context;
use node_base::masters::Masters;
use seams::Backoff;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tower::BoxError;

/// The cap is low, because new pods wait for the stream.
const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// The delay between attempts once all masters have lacked the route for [`SETTLED_ROUNDS`].
const UNSUPPORTED_RETRY: Duration = Duration::from_secs(20);
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);
/// A stream that lasted this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(5);
/// Behind a load balancer, one round may meet only the servers that lack the route.
const REFUSED_ROUNDS: u32 = 4;
/// A longer round waited for an unreachable master. New pods do not wait for its repetition.
const SLOW_ROUND: Duration = Duration::from_secs(1);
/// About a minute.
const SETTLED_ROUNDS: u32 = 30;

pub(super) enum Event {
    /// Cancelling the token rejects the stream that the batch came from.
    Batch(Batch, CancellationToken),
    Closed(String, Support),
}

/// The evidence that the masters lack the route.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Support {
    Possible,
    /// Those that respond lack it. Only a node that has never had policies acts on this.
    Unlikely,
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("the API server does not serve NetworkPolicies to nodes ({0})")]
    NoRoute(StatusCode),
    #[error("cannot reach an API server: {0}")]
    Unreachable(BoxError),
    #[error("the API server responded with {0}")]
    Status(StatusCode),
    #[error("the stream was interrupted: {0}")]
    Interrupted(BoxError),
    #[error("the stream has no heartbeat")]
    Silent,
    #[error("the API server is behind this node")]
    Rejected,
    #[error(transparent)]
    Protocol(#[from] StreamError),
}

type Body = UnsyncBoxBody<Bytes, BoxError>;

struct Client {
    ctx: Context,
    masters: Masters,
    events: mpsc::Sender<Event>,
}

/// Consecutive rounds in which no master had the route.
#[derive(Default)]
struct Refusals {
    rounds: u32,
    /// The last of those rounds in which all masters responded.
    unanimous_rounds: u32,
}

/// Runs until the receiver is dropped.
pub(super) async fn run(ctx: Context, masters: Masters, events: mpsc::Sender<Event>) {
    let client = Client {
        ctx,
        masters,
        events,
    };
    let (mut backoff, mut refusals) = (RETRY, Refusals::default());
    loop {
        let started = Instant::now();
        let errors = client.round().await;
        if started.elapsed() >= STABLE_AFTER {
            backoff.reset();
        }
        let support = refusals.record(&errors, started.elapsed());
        let cause = errors.last().map(ToString::to_string).unwrap_or_default();
        if client
            .events
            .send(Event::Closed(cause, support))
            .await
            .is_err()
        {
            return;
        }
        let rng = &*client.ctx.seams.rng;
        let delay = if refusals.unanimous_rounds >= SETTLED_ROUNDS {
            rng.jitter(UNSUPPORTED_RETRY)
        } else {
            backoff.next(rng)
        };
        sleep(delay).await;
    }
}

impl Client {
    /// Follows the first stream that works, until it ends. Returns the end of each attempt.
    async fn round(&self) -> Vec<Error> {
        let mut errors = vec![self.follow(None).await];
        // Failover has tried the other masters, or they would respond alike.
        if matches!(errors[..], [Error::Unreachable(_) | Error::Status(_)]) {
            return errors;
        }
        let mut urls = self.masters.urls.borrow().clone();
        while !urls.is_empty() && !matches!(errors.last(), Some(Error::Interrupted(_))) {
            let url = urls.swap_remove(self.ctx.seams.rng.below(urls.len() as u64) as usize);
            errors.push(self.follow(Some(&url)).await);
        }
        errors
    }

    async fn follow(&self, server: Option<&str>) -> Error {
        let response = match timeout(OPEN_TIMEOUT, self.open(server)).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => return Error::Unreachable(error),
            Err(elapsed) => return Error::Unreachable(elapsed.into()),
        };
        match response.status() {
            StatusCode::OK => {}
            status @ (StatusCode::FORBIDDEN | StatusCode::NOT_FOUND) => {
                return Error::NoRoute(status);
            }
            status => return Error::Status(status),
        }
        let rejected = CancellationToken::new();
        let read = pin!(self.read(response.into_body(), &rejected));
        match rejected.run_until_cancelled(read).await {
            Some(Ok(())) => Error::Interrupted("the server closed it".into()),
            Some(Err(error)) => error,
            None => Error::Rejected,
        }
    }

    async fn open(&self, server: Option<&str>) -> Result<Response<Body>, BoxError> {
        let name: String =
            form_urlencoded::byte_serialize(self.ctx.config.name.as_bytes()).collect();
        let path = format!("{PATH}?node={name}&{QUIET_PARAMETER}=true");
        if let Some(server) = server {
            let response = self.masters.remote.get_at(server, &path).await?;
            return Ok(response.map(Body::new));
        }
        let request = Request::get(path).body(kube::client::Body::empty())?;
        let response = self.ctx.client.send(request).await?;
        Ok(response.map(|body| Body::new(body.map_err(BoxError::from))))
    }

    async fn read(&self, mut body: Body, rejected: &CancellationToken) -> Result<(), Error> {
        let mut decoder = Decoder::default();
        loop {
            let mut frame = timeout(HEARTBEAT * 3, body.frame()).await;
            if frame.is_err() && !self.masters.remote.slack().is_zero() {
                frame = timeout(QUIET_HEARTBEAT, body.frame()).await;
            }
            let Some(frame) = frame.map_err(|_| Error::Silent)? else {
                return Ok(());
            };
            let bytes = frame
                .map_err(Error::Interrupted)?
                .into_data()
                .unwrap_or_default();
            for batch in decoder.push(&bytes)? {
                if self
                    .events
                    .send(Event::Batch(batch, rejected.clone()))
                    .await
                    .is_err()
                {
                    return Ok(());
                }
            }
        }
    }
}

impl Refusals {
    fn record(&mut self, round: &[Error], took: Duration) -> Support {
        let refused = round
            .iter()
            .filter(|it| matches!(it, Error::NoRoute(_)))
            .count();
        let unreachable = round
            .iter()
            .filter(|it| matches!(it, Error::Unreachable(_)))
            .count();
        if refused == 0 || refused + unreachable < round.len() {
            *self = Self::default();
            return Support::Possible;
        }
        self.rounds = match unreachable > 0 && took >= SLOW_ROUND {
            true => REFUSED_ROUNDS,
            false => self.rounds.saturating_add(1),
        };
        self.unanimous_rounds = match unreachable {
            0 => self.unanimous_rounds.saturating_add(1),
            _ => 0,
        };
        if self.rounds < REFUSED_ROUNDS {
            Support::Possible
        } else {
            Support::Unlikely
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict after these rounds. Each letter is a master: other than Trireme, down, or busy.
    fn support(rounds: &str) -> Support {
        let error = |master| match master {
            'o' => Error::NoRoute(StatusCode::FORBIDDEN),
            'd' => Error::Unreachable("refused".into()),
            _ => Error::Status(StatusCode::SERVICE_UNAVAILABLE),
        };
        let (mut refusals, mut last) = (Refusals::default(), Support::Possible);
        for round in rounds.split(' ') {
            last = refusals.record(&Vec::from_iter(round.chars().map(error)), Duration::ZERO);
        }
        last
    }

    #[test]
    fn new_pods_wait_for_a_silent_master_only_once() {
        let round = [
            Error::NoRoute(StatusCode::FORBIDDEN),
            Error::Unreachable("timed out".into()),
        ];
        let after = |took| Refusals::default().record(&round, took);
        assert_eq!(after(Duration::ZERO), Support::Possible);
        assert_eq!(after(SLOW_ROUND), Support::Unlikely);
    }

    #[test]
    fn only_repeated_refusals_count() {
        assert_eq!(support("oo oo oo"), Support::Possible);
        assert_eq!(support("oo oo oo oo"), Support::Unlikely);
        assert_eq!(support("od od od od od"), Support::Unlikely);
        assert_eq!(support("oo oo od oo oo"), Support::Unlikely);
        assert_eq!(support("ob ob ob ob ob"), Support::Possible);
        assert_eq!(support("oo oo oo ob oo"), Support::Possible);
        assert_eq!(support("d d d d d"), Support::Possible);
    }
}
