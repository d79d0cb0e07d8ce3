//! The server's own requests to a backend: its discovery and OpenAPI documents.

use std::time::Duration;

use api::codec::json;
use apiserver_protocol::catalog::Served;
use apiserver_protocol::user::{MASTERS, User};
use bytes::Bytes;
use futures::future::select_ok;
use http::header::{ACCEPT, ETAG, IF_NONE_MATCH};
use http::{HeaderValue, Request, Response};
use tokio::time::{sleep, timeout};

use crate::aggregation::{Backend, OpenApiDocuments, resources, set_user_headers};
use crate::instance::Api;

/// For one request, as upstream.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A probe passes if one of its requests does, as upstream, so that one bad replica causes no outage.
const ATTEMPTS: u32 = 5;
/// The lead of each request over the next.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(250);
const DOCUMENT_BYTES_MAX: usize = 16 << 20;

/// The backend's `APIResourceList`, as it came and parsed; `None` if it responds with something else.
///
/// # Errors
///
/// The message for the `Available` condition.
pub(super) async fn discovery(
    api: &Api,
    backend: &Backend,
) -> Result<Option<(Bytes, Vec<Served>)>, String> {
    let path = format!("/{}", backend.root());
    let url = backend.location(&path, "").url();
    let attempts =
        Vec::from_iter((0..ATTEMPTS).map(|number| Box::pin(attempt(api, backend, &path, number))));
    let fetched = select_ok(attempts).await;
    let (document, _) =
        fetched.map_err(|error| format!("failing or missing response from {url}: {error}"))?;
    match resources::parse(&document, &backend.spec.group, &backend.spec.version) {
        Ok(resources) => Ok(Some((document, resources))),
        Err(error) => {
            if !backend.observed().lacks_discovery {
                tracing::warn!(
                    url,
                    error,
                    "cannot read the APIService's discovery document"
                );
            }
            Ok(None)
        }
    }
}

/// The first attempt is routed like a client's request. The others take the endpoints in turn.
async fn attempt(api: &Api, backend: &Backend, path: &str, number: u32) -> Result<Bytes, String> {
    sleep(ATTEMPT_INTERVAL * number).await;
    let endpoint = (number as usize).checked_sub(1);
    let response = get(api, backend, path, "", endpoint).await?;
    if response.status().is_success() {
        return Ok(response.into_body());
    }
    let (url, code) = (backend.location(path, "").url(), response.status().as_u16());
    Err(format!("bad status from {url}: {code}"))
}

/// Refreshes the OpenAPI documents. They are optional: one that cannot be fetched stays as it was.
pub(super) async fn openapi(
    api: &Api,
    backend: &Backend,
    mut known: OpenApiDocuments,
) -> OpenApiDocuments {
    if let Ok(index) = get(api, backend, "/openapi/v3", "", None).await
        && let Ok(index) = json::parse(index.into_body().into())
        && let Some(entry) = index.root().path(&["paths", &backend.root()])
    {
        let url = entry.text(&["serverRelativeURL"]);
        let hash = url.split_once("hash=").map_or("", |(_, hash)| hash);
        known.v3_hash = hash
            .chars()
            .take_while(char::is_ascii_alphanumeric)
            .collect();
    }
    let etag = known.v2.as_ref().map_or("", |(_, etag)| etag);
    if let Ok(response) = get(api, backend, "/openapi/v2", etag, None).await
        && response.status().is_success()
    {
        let etag = response
            .headers()
            .get(ETAG)
            .and_then(|etag| etag.to_str().ok());
        let etag = etag.unwrap_or_default().to_string();
        known.v2 = Some((response.into_body(), etag));
    }
    known
}

async fn get(
    api: &Api,
    backend: &Backend,
    path: &str,
    etag: &str,
    endpoint: Option<usize>,
) -> Result<Response<Bytes>, String> {
    let mut request = Request::new(go_http::Body::default());
    let headers = request.headers_mut();
    headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
    if let Ok(etag) = HeaderValue::from_bytes(etag.as_bytes())
        && !etag.is_empty()
    {
        headers.insert(IF_NONE_MATCH, etag);
    }
    set_user_headers(headers, &User::new("system:kube-aggregator", &[MASTERS]))?;
    let located = backend.location(path, "").apply(&mut request);
    located.map_err(|error| error.to_string())?;
    let transport = backend.transport(&api.aggregator)?;
    let fetched = async {
        let exchange = match endpoint {
            Some(index) => transport.send_to(index, request).await,
            None => transport.send(request).await,
        };
        let exchange = exchange.map_err(|error| error.to_string())?;
        exchange.collect(DOCUMENT_BYTES_MAX).await
    };
    let fetched = timeout(TIMEOUT, fetched).await;
    fetched.unwrap_or_else(|_| {
        Err(transport.explain_timeout(&format!("no response within {TIMEOUT:?}")))
    })
}
