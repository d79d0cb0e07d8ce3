//! Tests of scopes, sampling and the status of spans.

use std::future::{pending, ready};
use std::sync::LazyLock;

use futures::FutureExt;
use http::HeaderMap;
use opentelemetry::trace::{Status, TracerProvider};
use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider, SpanData};

use super::*;

const SAMPLED: &str = "00-0af7651916cd43dd8448eb211c80319c-07ad6b7169203331-01";

static EXPORTER: LazyLock<InMemorySpanExporter> = LazyLock::new(|| {
    let exporter = InMemorySpanExporter::default();
    let provider = SdkTracerProvider::builder().with_simple_exporter(exporter.clone());
    install(provider.build().tracer("test"), 0.0);
    exporter
});

fn finished(prefix: &str) -> SpanData {
    let mut spans = EXPORTER.get_finished_spans().unwrap().into_iter();
    spans.find(|span| span.name.starts_with(prefix)).unwrap()
}

#[tokio::test]
async fn a_context_belongs_to_its_future_and_ends_with_a_panic() {
    let context = Context::parse(SAMPLED.as_bytes());
    let read = async || {
        tokio::task::yield_now().await;
        current()
    };
    let (inside, beside) = tokio::join!(scoped(context, read()), read());
    assert_eq!(inside.unwrap().to_string(), SAMPLED);
    assert_eq!(beside, None);
    assert!(std::panic::catch_unwind(|| within(context, || panic!())).is_err());
    assert_eq!(current(), None);
}

#[test]
fn only_a_trusted_caller_forces_sampling_and_its_text_is_bounded() {
    LazyLock::force(&EXPORTER);
    for (caller, header, is_sampled) in [
        (Caller::Trusted, SAMPLED, true),
        (Caller::Trusted, &SAMPLED.replace("-01", "-00"), false),
        (Caller::Trusted, "nonsense", false),
        (Caller::Unverified, SAMPLED, false),
        (Caller::Untrusted, SAMPLED, false),
    ] {
        let mut headers = HeaderMap::from_iter([(TRACEPARENT, header.parse().unwrap())]);
        let span = Span::server("€".repeat(1000), &headers, || caller);
        assert_eq!(span.context().is_some(), is_sampled, "{caller:?} {header}");
        within(span.context(), || inject(&mut headers));
        assert_eq!(extract(&headers).unwrap().is_sampled(), is_sampled);
    }
    assert_eq!(finished("€").name.len(), 510);
}

#[test]
fn a_span_fails_unless_its_future_succeeds() {
    LazyLock::force(&EXPORTER);
    for (name, future, status) in [
        ("ok", ready(Ok(())).boxed(), Status::Unset),
        ("error", ready(Err(())).boxed(), Status::error("")),
        ("dropped", pending().boxed(), Status::error("")),
    ] {
        let span = Span::under(Context::parse(SAMPLED.as_bytes()), name);
        span.run(future).now_or_never();
        assert_eq!(finished(name).status, status, "{name}");
    }
}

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
        let headers = HeaderMap::from_iter([(TRACEPARENT, value)]);
        assert_eq!(extract(&headers).is_some(), is_good, "{text}");
    }
}
