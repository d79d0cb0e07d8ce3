//! All watches of a page in one response, because browsers limit the number of WebSockets.
//!
//! The response is JSON lines: `{"id", "open"}`, then `{"id", "event"}` for each event, then `{"id", "end"}`. A slow
//! page slows the reads from the API server.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::response::{IntoResponse, Response};
use client::errors;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, Stream, StreamExt, TryStreamExt};
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use tokio_util::codec::{FramedRead, LinesCodec};
use tokio_util::io::StreamReader;

use super::proxy::{self, Failure};

const WATCHES_MAX: usize = 32;
const EVENT_BYTES_MAX: usize = 32 << 20;
/// Between the empty lines that tell the page that the console is alive.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// For the body of an error response.
const ERROR_TIMEOUT: Duration = Duration::from_secs(5);

/// One watch that the page asks for.
#[derive(Deserialize)]
pub(super) struct Watch {
    id: String,
    path: String,
    accept: Option<String>,
}

pub(super) fn respond(client: &kube::Client, watches: Vec<Watch>) -> Result<Response, Failure> {
    if watches.len() > WATCHES_MAX {
        let message = format!("at most {WATCHES_MAX} watches in one request");
        return Err(Failure::bad_request(message));
    }
    let each = watches.into_iter().map(|one| lines(client.clone(), one));
    let ticks = stream::repeat(()).then(|()| sleep(KEEP_ALIVE).map(|()| String::new()));
    let all = stream::select_all(each.chain([ticks.boxed()]));
    let chunks = all.ready_chunks(64).map(|lines| lines.join("\n") + "\n");
    let body = Body::from_stream(chunks.map(Ok::<_, Infallible>));
    Ok(([(CONTENT_TYPE, "application/x-ndjson")], body).into_response())
}

fn lines(client: kube::Client, watch: Watch) -> BoxStream<'static, String> {
    let id = Value::from(watch.id.as_str());
    let opened = async move {
        match open(&client, &watch).await {
            Ok(body) => framed(id, body.into_data_stream().map_err(io::Error::other)).boxed(),
            Err((code, message)) => stream::iter([end(&id, code, &message)]).boxed(),
        }
    };
    opened.flatten_stream().boxed()
}

/// The body of a watch, or the code and message of its rejection.
async fn open(client: &kube::Client, watch: &Watch) -> Result<Body, (StatusCode, String)> {
    let sent = async {
        let accept = watch.accept.as_deref().unwrap_or("application/json");
        let accept = accept.parse().map_err(Failure::bad_request)?;
        let headers = HeaderMap::from_iter([(ACCEPT, accept)]);
        let uri = proxy::target(&watch.path)?;
        proxy::send(client, Method::GET, uri, headers, Bytes::new()).await
    };
    let response = sent.await.map_err(|error| (error.code, error.message))?;
    let code = response.status();
    if code.is_success() {
        return Ok(Body::new(response.into_body()));
    }
    let message = match timeout(ERROR_TIMEOUT, response.into_body().collect_bytes()).await {
        Ok(Ok(body)) => serde_json::from_slice::<Value>(&body)
            .ok()
            .and_then(|status| Some(status["message"].as_str()?.to_string())),
        Ok(Err(error)) => Some(errors::message(&error)),
        Err(_) => None,
    };
    Err((code, message.unwrap_or_else(|| code.to_string())))
}

/// Wraps each line of a watch. Events are not parsed here.
fn framed(
    id: Value,
    body: impl Stream<Item = io::Result<Bytes>> + Unpin,
) -> impl Stream<Item = String> {
    let opened = json!({"id": id, "open": true}).to_string();
    let codec = LinesCodec::new_with_max_length(EVENT_BYTES_MAX);
    let events = FramedRead::new(StreamReader::new(body), codec);
    let rest = stream::unfold(Some((id, events)), |state| async move {
        let (id, mut events) = state?;
        let last = match events.next().await {
            Some(Ok(event)) => {
                let line = format!(r#"{{"id":{id},"event":{event}}}"#);
                return Some((line, Some((id, events))));
            }
            Some(Err(error)) => end(&id, StatusCode::SERVICE_UNAVAILABLE, &error.to_string()),
            None => end(&id, StatusCode::OK, ""),
        };
        Some((last, None))
    });
    stream::iter([opened]).chain(rest)
}

fn end(id: &Value, code: StatusCode, message: &str) -> String {
    json!({"id": id, "end": {"code": code.as_u16(), "message": message}}).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_broken_watch_ends_without_its_partial_event() {
        let chunks = [
            Ok(Bytes::from("{\"n\":1}\n{\"n\"")),
            Ok(Bytes::from(":2}\n{\"n\"")),
            Err(io::Error::other("reset")),
        ];
        let lines = framed("a\"".into(), stream::iter(chunks));
        let lines = lines.map(|line| serde_json::from_str::<Value>(&line).unwrap());
        let wanted = [
            json!({"id": "a\"", "open": true}),
            json!({"id": "a\"", "event": {"n": 1}}),
            json!({"id": "a\"", "event": {"n": 2}}),
            json!({"id": "a\"", "end": {"code": 503, "message": "reset"}}),
        ];
        assert_eq!(lines.collect::<Vec<_>>().await, wanted);
    }
}
