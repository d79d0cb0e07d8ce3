//! Reads of bounded staleness: the header `trireme-max-staleness` and the setting `max-staleness`.

use std::time::Duration;

use api::page;
use api::status::Status;
use api::values::duration;
use apiserver_protocol::error::Outcome;
use http::HeaderMap;
use tokio::time::Instant;

use crate::registry::Call;

const HEADER: &str = "trireme-max-staleness";
/// How long a read that accepts any state waits for a newer one because of the setting. It is enough for an election.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(3);

/// The bound that a get, list or watch asks for. Other verbs ignore the header.
///
/// # Errors
///
/// If the header is not one duration.
pub(super) fn requested(call: &Call<'_>) -> Outcome<Option<Duration>> {
    match &*call.info.verb {
        "get" | "list" | "watch" => parse(call.headers).map_err(|why| {
            let hint = "use a duration such as 500ms or 5s";
            Status::bad_request(format!("invalid header {HEADER}: {why}; {hint}")).into()
        }),
        _ => Ok(None),
    }
}

fn parse(headers: &HeaderMap) -> Result<Option<Duration>, String> {
    let mut values = headers.get_all(HEADER).iter();
    let Some(value) = values.next() else {
        return Ok(None);
    };
    if values.next().is_some() {
        return Err("it is given more than once".to_string());
    }
    let text = String::from_utf8_lossy(value.as_bytes());
    let nanos = duration::parse(&text).map_err(|error| error.to_string())?;
    let nanos = u64::try_from(nanos).map_err(|_| format!("{text:?} is negative"))?;
    Ok(Some(Duration::from_nanos(nanos)))
}

/// Waits until the cache is within the bound of a read of the latest state, if it has one. Returns whether it has: it
/// then needs no consistent read of its own.
///
/// # Errors
///
/// 503 if the cache is older and cannot catch up.
pub(super) async fn enforce(call: &Call<'_>) -> Outcome<bool> {
    let limit = call.context.max_staleness;
    let (bound, deadline) = match (requested(call)?, limit) {
        (Some(bound), _) => (bound.min(limit.unwrap_or(bound)), call.deadline),
        (None, Some(limit)) if accepts_any_state(call) => {
            (limit, call.deadline.min(Instant::now() + REFRESH_TIMEOUT))
        }
        (None, _) => return Ok(false),
    };
    let cache = &call.context.storage.cache;
    // The future is boxed because every get would otherwise carry its size.
    if cache.staleness.is_within(bound, cache.applied())
        || Box::pin(cache.catch_up(deadline)).await.is_ok()
    {
        return Ok(true);
    }
    let mut status = Status::unavailable(format!(
        "this server's data may be older than the maximum staleness of {bound:?}, and it cannot \
         catch up with the store; try another server"
    ));
    status.details.retry_after_seconds = 1;
    Err(status.into())
}

fn accepts_any_state(call: &Call<'_>) -> bool {
    let version = call.query.text("resourceVersion");
    !version.is_empty() && page::resource_version(version).is_ok_and(|version| version == 0)
}
