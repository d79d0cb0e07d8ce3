//! The identity of a span, and its text form from W3C Trace Context.

use std::fmt;

use http::{HeaderMap, HeaderName, HeaderValue};
use opentelemetry::trace::{SpanContext, SpanId, TraceFlags, TraceId, TraceState};

/// The header that names the caller's span.
pub const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
/// With this request header, the events of sampled writes in a JSON watch begin with a field `traceparent`.
pub const WATCH_HEADER: HeaderName = HeaderName::from_static("trireme-traces");

/// Identifies a sampled span. It is displayed as a `traceparent`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Context {
    /// The trace that the span belongs to.
    pub trace_id: TraceId,
    /// The span.
    pub span_id: SpanId,
}

impl Context {
    /// The length of its text.
    pub const LENGTH: usize = 55;

    /// Parses a `traceparent`; `None` if that is invalid or not sampled.
    pub fn parse(text: &[u8]) -> Option<Self> {
        Some(Self::of(&parse(text).filter(SpanContext::is_sampled)?))
    }

    pub(crate) fn of(span: &SpanContext) -> Self {
        Self {
            trace_id: span.trace_id(),
            span_id: span.span_id(),
        }
    }

    pub(crate) fn to_span_context(self, is_remote: bool) -> SpanContext {
        SpanContext::new(
            self.trace_id,
            self.span_id,
            TraceFlags::SAMPLED,
            is_remote,
            TraceState::NONE,
        )
    }
}

impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{}-{}-01", self.trace_id, self.span_id)
    }
}

/// The caller's span, whether it is sampled or not.
pub fn extract(headers: &HeaderMap) -> Option<SpanContext> {
    parse(headers.get(TRACEPARENT)?.as_bytes())
}

/// Makes the current span the parent of an outgoing request. Without one, it marks the request as not sampled, or else
/// every hop of a change could start a fragment of a trace.
#[allow(clippy::disallowed_methods, reason = "simulations install no tracer")]
pub fn inject(headers: &mut HeaderMap) {
    let text = match crate::current() {
        Some(context) => context.to_string(),
        None if crate::is_enabled() => format!(
            "00-{:032x}-{:016x}-00",
            rand::random::<u128>(),
            rand::random::<u64>()
        ),
        None => return,
    };
    if let Ok(value) = HeaderValue::from_bytes(text.as_bytes()) {
        headers.insert(TRACEPARENT, value);
        headers.remove("tracestate");
    }
}

fn parse(text: &[u8]) -> Option<SpanContext> {
    let mut parts = str::from_utf8(text).ok()?.split('-');
    let mut next = |digits: usize| {
        let part = parts.next().filter(|part| part.len() == digits);
        part.filter(|part| part.bytes().all(|byte| byte.is_ascii_hexdigit()))
    };
    let version = next(2)?;
    let context = SpanContext::new(
        TraceId::from_hex(next(32)?).ok()?,
        SpanId::from_hex(next(16)?).ok()?,
        TraceFlags::new(u8::from_str_radix(next(2)?, 16).ok()?) & TraceFlags::SAMPLED,
        true,
        TraceState::NONE,
    );
    (version != "ff" && context.is_valid()).then_some(context)
}
