//! The server's own requests to a backend: its discovery and OpenAPI documents.

use std::time::Duration;

use api::codec::json;
use bytes::Bytes;
use http::header::{ACCEPT, ETAG, IF_NONE_MATCH};
use http::{HeaderValue, Request, Response};
use http_body_util::Empty;
use tokio::time::timeout;

use crate::aggregation::{Backend, OpenApiDocuments, resources, set_user_headers};
use crate::catalog::Served;
use crate::instance::Api;
use crate::outbound::backend::send;
use crate::user::{MASTERS, User};

/// For one request, as upstream.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A discovery document must fit into one value of the store.
const DISCOVERY_BYTES_MAX: usize = 1 << 20;
const OPENAPI_BYTES_MAX: usize = 16 << 20;

/// The backend's `APIResourceList`, as it came and parsed.
///
/// # Errors
///
/// The message for the `Available` condition.
pub(super) async fn discovery(
    api: &Api,
    backend: &Backend,
) -> Result<(Bytes, Vec<Served>), String> {
    let path = format!("/{}", backend.root());
    let url = backend.location(&path, "").url();
    let fetched = async {
        let response = get(api, backend, &path, "", DISCOVERY_BYTES_MAX).await?;
        if !response.status().is_success() {
            return Err(format!(
                "bad status from {url}: {}",
                response.status().as_u16()
            ));
        }
        let document = response.into_body();
        let resources = resources::parse(&document, &backend.spec.group, &backend.spec.version)?;
        Ok((document, resources))
    };
    let fetched: Result<_, String> = fetched.await;
    fetched.map_err(|error| format!("failing or missing response from {url}: {error}"))
}

/// Refreshes the OpenAPI documents. They are optional: one that cannot be fetched stays as it was.
pub(super) async fn openapi(
    api: &Api,
    backend: &Backend,
    mut known: OpenApiDocuments,
) -> OpenApiDocuments {
    if let Ok(index) = get(api, backend, "/openapi/v3", "", DISCOVERY_BYTES_MAX).await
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
    if let Ok(response) = get(api, backend, "/openapi/v2", etag, OPENAPI_BYTES_MAX).await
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
    bytes_max: usize,
) -> Result<Response<Bytes>, String> {
    let mut request = Request::new(Empty::<Bytes>::new());
    let headers = request.headers_mut();
    headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
    if let Ok(etag) = HeaderValue::from_str(etag)
        && !etag.is_empty()
    {
        headers.insert(IF_NONE_MATCH, etag);
    }
    set_user_headers(headers, &User::new("system:kube-aggregator", &[MASTERS]))?;
    let fetched = async {
        let stream = backend.connect(&api.aggregator).await?;
        let exchange = send(stream, &backend.location(path, ""), request).await?;
        exchange.collect(bytes_max).await
    };
    let fetched = timeout(TIMEOUT, fetched).await;
    fetched.unwrap_or_else(|_| Err(format!("no response within {TIMEOUT:?}")))
}
