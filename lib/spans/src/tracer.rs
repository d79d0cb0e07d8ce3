//! The destination of this process's spans.

use std::sync::OnceLock;

use opentelemetry::global::{BoxedTracer, ObjectSafeTracer};

pub(crate) static TRACER: OnceLock<Tracer> = OnceLock::new();

pub(crate) struct Tracer {
    pub(crate) inner: BoxedTracer,
    ratio: f64,
}

impl Tracer {
    /// Decides by chance, since a caller could choose a trace ID that is always sampled.
    #[allow(clippy::disallowed_methods, reason = "simulations install no tracer")]
    pub(crate) fn samples(&self) -> bool {
        rand::random::<f64>() < self.ratio
    }
}

/// Turns tracing on; only the first call counts. `ratio` is the part of requests that start a trace. The tracer must
/// record every span that it gets.
pub fn install(tracer: impl ObjectSafeTracer + Send + Sync + 'static, ratio: f64) {
    TRACER.get_or_init(|| Tracer {
        inner: BoxedTracer::new(Box::new(tracer)),
        ratio,
    });
}

/// Whether this process records spans.
pub fn is_enabled() -> bool {
    TRACER.get().is_some()
}
