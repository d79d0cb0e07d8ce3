//! Records one operation.

use std::fmt::Display;

use futures::FutureExt;
use http::HeaderMap;
use opentelemetry::KeyValue;
use opentelemetry::global::BoxedSpan;
use opentelemetry::trace::{Span as _, SpanBuilder, SpanKind, Status, TraceContextExt};

use crate::tracer::TRACER;
use crate::{Context, Scoped, current, extract, scoped};

/// Names and values can come from requests, and the exporter's queue counts only spans.
const TEXT_BYTES_MAX: usize = 512;

/// What a caller's `traceparent` may decide.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    /// Whether the request is sampled, and its trace.
    Trusted,
    /// Only the trace of a request that is sampled anyway.
    Unverified,
    /// Nothing: a sampled request starts a new trace, with a link to the caller's.
    Untrusted,
}

/// An operation, which ends when this is dropped. It holds names and codes, but never an object's content or an
/// error's message, since those can quote a Secret.
#[derive(Debug, Default)]
pub struct Span(Option<BoxedSpan>);

impl Span {
    /// A part of the current span.
    pub fn child(name: impl Display) -> Self {
        Self::under(current(), name)
    }

    /// A call from the current span to another server.
    pub fn client(name: impl Display) -> Self {
        current().map_or_else(Self::default, |parent| {
            Self::start(Some(parent), SpanKind::Client, &name)
        })
    }

    /// A part or a consequence of `parent`.
    pub fn under(parent: Option<Context>, name: impl Display) -> Self {
        parent.map_or_else(Self::default, |parent| {
            Self::start(Some(parent), SpanKind::Internal, &name)
        })
    }

    /// An incoming request. Only this can start a trace.
    pub fn server(
        name: impl Display,
        headers: &HeaderMap,
        caller: impl FnOnce() -> Caller,
    ) -> Self {
        let Some(tracer) = TRACER.get() else {
            return Self::default();
        };
        let start = |parent| Self::start(parent, SpanKind::Server, &name);
        match extract(headers).map(|theirs| (caller(), theirs)) {
            Some((Caller::Trusted | Caller::Unverified, theirs)) if !theirs.is_sampled() => {
                Self::default()
            }
            Some((Caller::Trusted, theirs)) => start(Some(Context::of(&theirs))),
            _ if !tracer.samples() => Self::default(),
            Some((Caller::Unverified, theirs)) => start(Some(Context::of(&theirs))),
            Some((Caller::Untrusted, theirs)) => start(None).linked_to(Context::of(&theirs)),
            None => start(None),
        }
    }

    fn start(parent: Option<Context>, kind: SpanKind, name: &dyn Display) -> Self {
        Self(TRACER.get().map(|tracer| {
            let mut context = opentelemetry::Context::new();
            if let Some(parent) = parent {
                context = context
                    .with_remote_span_context(parent.to_span_context(kind == SpanKind::Server));
            }
            SpanBuilder::from_name(bounded(name))
                .with_kind(kind)
                .start_with_context(&tracer.inner, &context)
        }))
    }

    /// Adds an attribute.
    #[must_use]
    pub fn with(mut self, key: &'static str, value: impl Display) -> Self {
        self.set(key, value);
        self
    }

    /// Adds a cause other than the parent.
    #[must_use]
    pub fn linked_to(mut self, cause: Context) -> Self {
        if let Some(span) = &mut self.0 {
            span.add_link(cause.to_span_context(true), Vec::new());
        }
        self
    }

    /// Adds an attribute that was not known at the start.
    pub fn set(&mut self, key: &'static str, value: impl Display) {
        if let Some(span) = &mut self.0 {
            span.set_attribute(KeyValue::new(key, bounded(&value)));
        }
    }

    /// Adds a numeric attribute.
    pub fn set_number(&mut self, key: &'static str, value: impl Into<i64>) {
        if let Some(span) = &mut self.0 {
            span.set_attribute(KeyValue::new(key, value.into()));
        }
    }

    /// Marks the operation as failed.
    pub fn fail(&mut self) {
        if let Some(span) = &mut self.0 {
            span.set_status(Status::error(""));
        }
    }

    /// Ends the span, as failed if the result is an error.
    pub fn end<T, E>(mut self, result: Result<T, E>) -> Result<T, E> {
        result.inspect_err(|_| self.fail())
    }

    /// `None` unless the span is sampled.
    pub fn context(&self) -> Option<Context> {
        Some(Context::of(self.0.as_ref()?.span_context()))
    }

    /// Runs a future with this span as the current one.
    pub fn around<F: Future>(&self, future: F) -> Scoped<F> {
        scoped(self.context(), future)
    }

    /// The same, and ends the span with the future's result. A dropped future, as after a timeout, counts as failed.
    pub fn run<T, E>(
        self,
        future: impl Future<Output = Result<T, E>>,
    ) -> impl Future<Output = Result<T, E>> {
        let future = self.around(future);
        let unfinished = Unfinished(self);
        future.map(|result| unfinished.into_span().end(result))
    }
}

/// Marks a span as failed unless it is taken back.
struct Unfinished(Span);

impl Unfinished {
    fn into_span(mut self) -> Span {
        std::mem::take(&mut self.0)
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        self.0.fail();
    }
}

fn bounded(value: &dyn Display) -> String {
    let mut text = value.to_string();
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    text.shrink_to(TEXT_BYTES_MAX);
    text
}
