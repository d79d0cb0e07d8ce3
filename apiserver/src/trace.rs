//! Traces: a span for each request, and below it one for each part that may take long.
//!
//! The spans are for those who collect traces, not for the log: they are off unless traces are sent
//! somewhere, and cost no more than a look at a number then.

use http::request::Parts;
use opentelemetry::Context;
use opentelemetry::trace::TraceContextExt;
use raft_store::server::trace::parent;
use tracing::field::Empty;
use tracing::{Span, info_span};
use tracing_opentelemetry::OpenTelemetrySpanExt;

use crate::error::Outcome;
use crate::request::RequestInfo;
use crate::respond::Reply;
use crate::user::{MASTERS, MONITORING, User};

/// What filters know all these spans by.
pub const TARGET: &str = module_path!();

/// The span of a request. Only those who are trusted decide by their traces what is recorded: of others
/// the span says which trace it belongs to.
pub fn request(parts: &Parts, info: &RequestInfo, user: &User, audit_id: &str) -> Span {
    let span = info_span!(
        "request",
        otel.name = name(parts, info),
        otel.kind = "server",
        otel.status_code = Empty,
        http.request.method = parts.method.as_str(),
        http.response.status_code = Empty,
        url.path = info.path,
        "audit-id" = audit_id,
    );
    if !span.is_disabled()
        && let Some(theirs) = parent(&parts.headers)
    {
        if user.is_in(MASTERS) || user.is_in(MONITORING) {
            // Nobody collects traces if that fails.
            let _ = span.set_parent(Context::new().with_remote_span_context(theirs));
        } else {
            span.add_link(theirs);
        }
    }
    span
}

/// Notes how a request was answered.
pub fn answered(span: &Span, outcome: &Outcome<Reply>) {
    if span.is_disabled() {
        return;
    }
    let code = match outcome {
        Ok(reply) => reply.status().as_u16(),
        Err(status) => status.code,
    };
    span.record("http.response.status_code", code);
    if code >= 500 {
        span.record("otel.status_code", "ERROR");
    }
}

/// The span of a step of admission.
pub fn admission(step: &'static str) -> Span {
    info_span!("admission", otel.name = step)
}

/// The span of a write to the store.
pub fn transaction(key: &str) -> Span {
    info_span!("transaction", key)
}

/// The kind of a request: what all of them have in common, however many objects there are.
fn name(parts: &Parts, info: &RequestInfo) -> String {
    let mut name = parts.method.to_string();
    if !info.is_resource {
        return name;
    }
    name += match &*info.group {
        "" => " /api",
        _ => " /apis",
    };
    let namespace = match &*info.namespace {
        "" => "",
        _ => "namespaces/{:namespace}",
    };
    let object = match &*info.name {
        "" => "",
        _ => "{:name}",
    };
    for part in [
        &info.group,
        &info.version,
        namespace,
        &info.resource,
        object,
        &info.subresource,
    ] {
        if !part.is_empty() {
            name.push('/');
            name += part;
        }
    }
    name
}

#[cfg(test)]
mod tests {
    use http::Request;
    use http_body_util::Full;
    use opentelemetry::trace::TracerProvider;
    use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider};
    use tower::Service;
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;
    use crate::registry::myself;
    use crate::testing::Server;

    const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";

    #[tokio::test]
    async fn a_request_is_part_of_its_clients_trace() {
        let kept = InMemorySpanExporter::default();
        let provider = SdkTracerProvider::builder().with_simple_exporter(kept.clone());
        let provider = provider.build();
        let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
        let _guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
        let server = Server::start().await;
        for (user, is_trusted) in [(myself(), true), (User::new("somebody", &[]), false)] {
            let path = "/api/v1/namespaces/default/configmaps";
            let request = Request::post(path)
                .header("traceparent", format!("00-{TRACE}-b7ad6b7169203331-01"))
                .body(Full::from(r#"{"metadata":{"generateName":"m"}}"#))
                .unwrap();
            kept.reset();
            let response = server.service(user).call(request).await.unwrap();
            let spans = kept.get_finished_spans().unwrap();
            let name = "POST /api/v1/namespaces/{:namespace}/configmaps";
            let whole = spans.iter().find(|span| span.name == name).unwrap();
            let is_in_it = whole.span_context.trace_id().to_string() == TRACE;
            assert_eq!(is_in_it, is_trusted);
            assert_eq!(whole.links.len(), usize::from(!is_trusted));
            if !is_trusted {
                assert_eq!(response.status(), 403);
                continue;
            }
            assert_eq!(response.status(), 201);
            let id = whole.span_context.span_id();
            let parts = spans.iter().filter(|span| span.parent_span_id == id);
            let parts: Vec<&str> = parts.map(|span| &*span.name).collect();
            assert_eq!(parts, ["admit", "validate", "transaction"]);
        }
    }
}
