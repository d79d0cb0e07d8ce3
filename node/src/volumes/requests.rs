//! Single API requests on behalf of a pod.

use std::time::Duration;

use client::errors::{is_forbidden, status};
use node_base::context::Context;
use seams::Backoff;
use tokio::time::{Instant, sleep, timeout};

use super::Cause;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The Node authorizer may see a pod's binding later than the node does. Retrying for this long
/// spares the pod a `FailedMount` event and the slower back-off that follows it.
const AUTHORIZER_LAG: Duration = Duration::from_secs(1);
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(250));

/// Fetches `what` with a deadline, and retries briefly while that is forbidden.
pub(crate) async fn fetch<T, F>(
    ctx: &Context,
    what: &str,
    request: impl Fn() -> F,
) -> Result<T, Cause>
where
    F: Future<Output = Result<T, kube::Error>>,
{
    let started = Instant::now();
    let mut backoff = Backoff::new(RETRY_DELAYS.0, RETRY_DELAYS.1);
    let message = loop {
        match timeout(REQUEST_TIMEOUT, request()).await {
            Ok(Ok(object)) => return Ok(object),
            Ok(Err(error)) if is_forbidden(&error) && started.elapsed() < AUTHORIZER_LAG => {}
            Ok(Err(error)) => match status(&error) {
                Some(status) => break status.message.clone(),
                None => break error.to_string(),
            },
            Err(_) => break "the request timed out".into(),
        }
        sleep(backoff.next(&*ctx.seams.rng)).await;
    };
    let what = what.into();
    Err(Cause::Api { what, message })
}
