//! Responses and errors of the kubelet API. Errors are plain text, as the kubelet's are.

use std::fmt::Display;
use std::io;

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use serde::Serialize;

pub(super) const TEXT: &str = "text/plain; charset=utf-8";
pub(super) const HTML: &str = "text/html; charset=utf-8";
pub(super) const JSON: &str = "application/json";
pub(super) const PROMETHEUS: &str = seams::metrics::CONTENT_TYPE;

pub(super) type Response = http::Response<UnsyncBoxBody<Bytes, io::Error>>;
pub(super) type Result<T> = std::result::Result<T, HttpError>;

/// A failed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HttpError {
    pub(super) status: StatusCode,
    pub(super) message: String,
}

impl HttpError {
    pub(super) fn new(status: StatusCode, message: impl Display) -> Self {
        let message = message.to_string();
        Self { status, message }
    }

    pub(super) fn bad_request(message: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(super) fn not_found(message: impl Display) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    pub(super) fn no_such_page() -> Self {
        Self::not_found("404 page not found")
    }

    pub(super) fn internal(message: impl Display) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }

    pub(super) fn into_response(self) -> Response {
        let mut response = full(TEXT, self.message);
        *response.status_mut() = self.status;
        response
    }
}

pub(super) fn full(content_type: &'static str, body: impl Into<Bytes>) -> Response {
    let body = Full::new(body.into()).map_err(|never| match never {});
    with_type(content_type, body.boxed_unsync())
}

pub(super) fn json(value: &impl Serialize) -> Result<Response> {
    let body = serde_json::to_vec(value).map_err(HttpError::internal)?;
    Ok(full(JSON, body))
}

/// Text of unknown length. An error aborts the response, so the client sees that it is incomplete.
pub(super) fn streamed(chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Response {
    let frames = chunks
        .map_ok(Frame::data)
        .inspect_err(|error| tracing::warn!(%error, "cannot read a log"));
    with_type(TEXT, StreamBody::new(frames).boxed_unsync())
}

fn with_type(content_type: &'static str, body: UnsyncBoxBody<Bytes, io::Error>) -> Response {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    // Logs and errors contain users' text, which a browser must not render as HTML.
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
