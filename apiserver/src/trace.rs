//! The span of a request.

use std::fmt;

use apiserver_protocol::error::Outcome;
use apiserver_protocol::request::RequestInfo;
use apiserver_protocol::respond::Reply;
use apiserver_protocol::user::{MASTERS, MONITORING, NODES, User};
use http::request::Parts;
use spans::{Caller, Span};

/// Upstream trusts the first two. The others are the components that continue a trace.
const TRUSTED_GROUPS: [&str; 4] = [
    MASTERS,
    MONITORING,
    NODES,
    "system:serviceaccounts:kube-system",
];
const TRUSTED_USERS: [&str; 2] = ["system:kube-controller-manager", "system:kube-scheduler"];

/// Starts the span of an authenticated request.
pub fn request(parts: &Parts, info: &RequestInfo, user: &User, audit_id: &str) -> Span {
    let name = fmt::from_fn(|f| f.write_str(&name(parts, info)));
    Span::server(name, &parts.headers, || caller(user))
        .with("http.request.method", &parts.method)
        .with("url.path", &info.path)
        .with("audit-id", audit_id)
}

fn caller(user: &User) -> Caller {
    match TRUSTED_GROUPS.iter().any(|group| user.is_in(group))
        || TRUSTED_USERS.contains(&&*user.name)
    {
        true => Caller::Trusted,
        false => Caller::Untrusted,
    }
}

/// Notes how a request was answered.
pub fn answered(mut span: Span, outcome: &Outcome<Reply>) {
    let code = match outcome {
        Ok(reply) => reply.status().as_u16(),
        Err(status) => status.code,
    };
    span.set_number("http.response.status_code", code);
    if code >= 500 {
        span.fail();
    }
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
    use opentelemetry::KeyValue;
    use opentelemetry::trace::TracerProvider;
    use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider};
    use tower::Service;

    use super::*;
    use crate::registry::myself;
    use crate::testing::Server;

    const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";

    #[tokio::test]
    async fn a_request_is_part_of_its_clients_trace() {
        let kept = InMemorySpanExporter::default();
        let provider = SdkTracerProvider::builder().with_simple_exporter(kept.clone());
        spans::install(provider.build().tracer("test"), 1.0);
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
            let audit_id = KeyValue::new(
                "audit-id",
                response.headers()["audit-id"].to_str().unwrap().to_owned(),
            );
            let whole = spans
                .iter()
                .find(|span| span.attributes.contains(&audit_id))
                .unwrap();
            assert_eq!(whole.name, name);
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
            assert_eq!(parts, ["queue", "admit", "validate", "transaction"]);
        }
    }
}
