use http::HeaderMap;
use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider};

use super::*;

const SAMPLED: &str = "00-0af7651916cd43dd8448eb211c80319c-07ad6b7169203331-01";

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
    let exporter = InMemorySpanExporter::default();
    let provider = SdkTracerProvider::builder().with_simple_exporter(exporter.clone());
    install(provider.build().tracer("test"), 0.0);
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
    assert_eq!(exporter.get_finished_spans().unwrap()[0].name.len(), 510);
}
