//! Traces: a span for each call of a client, as part of the client's trace.
//!
//! The binary records it through [`spans`]. An embedder's subscriber gets it from `tracing`, under [`TARGET`].

use http::{HeaderMap, Response};
use opentelemetry::Context;
use opentelemetry::trace::TraceContextExt;
pub use spans::extract as parent;
use spans::{Caller, Span};
use tracing::field::Empty;
use tracing::{Instrument, info_span};
use tracing_opentelemetry::OpenTelemetrySpanExt;

use super::credentials::Credentials;
use super::grpc::{METHOD_NAMES, Method};

/// What filters know these spans by.
pub const TARGET: &str = module_path!();

/// The span of a call.
pub(super) struct Call {
    span: Span,
    embedders: tracing::Span,
}

impl Call {
    /// `None` if nobody records it.
    pub(super) fn start(
        method: Method,
        headers: &HeaderMap,
        credentials: &Credentials,
    ) -> Option<Call> {
        let name = &METHOD_NAMES[method as usize];
        let full_name = format_args!("{}/{}", name.service, name.method);
        let caller = || match credentials.is_certified() {
            true => Caller::Trusted,
            false => Caller::Unverified,
        };
        let span = Span::server(full_name, headers, caller)
            .with("rpc.system", "grpc")
            .with("rpc.service", name.service)
            .with("rpc.method", name.method);
        let embedders = info_span!(
            "call",
            otel.name = full_name.to_string(),
            otel.kind = "server",
            rpc.system = "grpc",
            rpc.service = name.service,
            rpc.method = name.method,
            rpc.grpc.status_code = Empty,
        );
        if !embedders.is_disabled()
            && let Some(theirs) = parent(headers)
        {
            // Nobody collects traces if that fails.
            let _ = embedders.set_parent(Context::new().with_remote_span_context(theirs));
        }
        (span.context().is_some() || !embedders.is_disabled()).then_some(Call { span, embedders })
    }

    /// Records the status of the response; for a stream, that of its start.
    pub(super) async fn around<B>(
        mut self,
        response: impl Future<Output = Response<B>>,
    ) -> Response<B> {
        let response = self
            .span
            .around(response.instrument(self.embedders.clone()))
            .await;
        let status = response.headers().get("grpc-status");
        let code = status
            .and_then(|status| status.to_str().ok()?.parse().ok())
            .unwrap_or(0_i64);
        self.span.set_number("rpc.grpc.status_code", code);
        self.embedders.record("rpc.grpc.status_code", code);
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_traceparents_count() {
        let (trace, span) = ("0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331");
        for (text, is_good) in [
            (format!("00-{trace}-{span}-01"), true),
            (format!("01-{trace}-{span}-01-more"), true),
            (format!("ff-{trace}-{span}-01"), false),
            (format!("00-{trace}-{span}"), false),
            (format!("00-{trace}-0000000000000000-01"), false),
            (
                format!("00-+af7651916cd43dd8448eb211c80319c-{span}-01"),
                false,
            ),
        ] {
            let value = text.parse().unwrap();
            let headers = HeaderMap::from_iter([(spans::TRACEPARENT, value)]);
            assert_eq!(parent(&headers).is_some(), is_good, "{text}");
        }
    }
}
