//! Requests of the page to the Kubernetes API.

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use axum::{Json, body::Bytes};
use client::errors;
use http::header::{ACCEPT, CONTENT_TYPE, RETRY_AFTER, WARNING};
use http::{HeaderMap, HeaderName, Method, StatusCode, Uri};
use serde_json::json;

/// The API server's own limit is lower, and its error is the one to show.
pub(super) const BODY_MAX: usize = 8 << 20;

/// An error, sent as a Kubernetes `Status`.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) code: StatusCode,
    pub(super) reason: &'static str,
    pub(super) message: String,
}

impl Failure {
    pub(super) fn bad_request(message: impl ToString) -> Failure {
        Failure {
            code: StatusCode::BAD_REQUEST,
            reason: "BadRequest",
            message: message.to_string(),
        }
    }

    /// No API server answered.
    pub(super) fn disconnected(message: impl ToString) -> Failure {
        Failure {
            code: StatusCode::SERVICE_UNAVAILABLE,
            reason: "Disconnected",
            message: message.to_string(),
        }
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Failure {
        Failure {
            code: StatusCode::INTERNAL_SERVER_ERROR,
            reason: "InternalError",
            message: crate::base::output::chain(&error),
        }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let status = json!({
            "apiVersion": "v1",
            "kind": "Status",
            "status": "Failure",
            "code": self.code.as_u16(),
            "reason": self.reason,
            "message": self.message,
        });
        (self.code, Json(status)).into_response()
    }
}

/// A path of the API with its query. It cannot name a host.
pub(super) fn target(path: &str) -> Result<Uri, Failure> {
    let uri = path.parse::<Uri>().ok();
    uri.filter(|_| path.starts_with('/'))
        .ok_or_else(|| Failure::bad_request(format!("{path:?} is not a path")))
}

/// The headers with these names. All others stay behind: cookies, the token, impersonation.
pub(super) fn only(headers: &HeaderMap, names: &[HeaderName]) -> HeaderMap {
    let kept = headers.iter().filter(|(name, _)| names.contains(name));
    kept.map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

/// Passes a request on, and streams its response back.
pub(super) async fn forward(
    client: &kube::Client,
    uri: Uri,
    request: Request,
) -> Result<Response, Failure> {
    let (parts, body) = request.into_parts();
    let body = to_bytes(body, BODY_MAX).await;
    let body = body.map_err(Failure::bad_request)?;
    let headers = only(&parts.headers, &[ACCEPT, CONTENT_TYPE]);
    let response = send(client, parts.method, uri, headers, body).await?;
    let (parts, body) = response.into_parts();
    let headers = only(&parts.headers, &[CONTENT_TYPE, RETRY_AFTER, WARNING]);
    Ok((parts.status, headers, Body::new(body)).into_response())
}

/// Sends a request, with failover between the masters.
pub(super) async fn send(
    client: &kube::Client,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Result<http::Response<kube::client::Body>, Failure> {
    let outcome = match method.is_safe() {
        true => "",
        false => "; the change may or may not have been made",
    };
    let mut request = http::Request::new(body.into());
    *request.method_mut() = method;
    (*request.uri_mut(), *request.headers_mut()) = (uri, headers);
    client.send(request).await.map_err(|error| {
        let error = errors::message(&error);
        Failure::disconnected(format!("no API server answered: {error}{outcome}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_names_no_host() {
        assert_eq!(target("/api?a=b").unwrap().query(), Some("a=b"));
        assert_eq!(target("//other/api").unwrap().host(), None);
        for wrong in ["https://other/api", "other:443", "", "/a b"] {
            assert!(target(wrong).is_err(), "{wrong}");
        }
    }
}
