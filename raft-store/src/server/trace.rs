//! Traces: a span for each call of a client, as part of the client's trace.

use http::{HeaderMap, Response};
use spans::{Caller, Span};

use super::credentials::Credentials;
use super::grpc::{METHOD_NAMES, Method};

/// The span of a call; `None` if it is not sampled.
pub(super) fn start(
    method: Method,
    headers: &HeaderMap,
    credentials: &Credentials,
) -> Option<Span> {
    let name = &METHOD_NAMES[method as usize];
    let caller = || match credentials.is_certified() {
        true => Caller::Trusted,
        false => Caller::Unverified,
    };
    let span = Span::server(
        format_args!("{}/{}", name.service, name.method),
        headers,
        caller,
    )
    .with("rpc.system", "grpc")
    .with("rpc.service", name.service)
    .with("rpc.method", name.method);
    span.context().is_some().then_some(span)
}

/// Records the status of the response; for a stream, that of its start.
pub(super) async fn around<B>(
    mut span: Span,
    response: impl Future<Output = Response<B>>,
) -> Response<B> {
    let response = span.around(response).await;
    let status = response.headers().get("grpc-status");
    let code = status
        .and_then(|status| status.to_str().ok()?.parse().ok())
        .unwrap_or(0_i64);
    span.set_number("rpc.grpc.status_code", code);
    response
}
