//! Distributed tracing over OpenTelemetry. docs/design/tracing.md shows how a trace travels.
//!
//! Sampling is decided once, when a request arrives. Only sampled work has a [`Context`], and a [`Span`] without one is
//! empty: it allocates and formats nothing.
//!
//! - `context`: the identity of a span, and the `traceparent` header
//! - `scope`: the current context of a call or a future
//! - `span`: recording; `tracer`: the process's destination and sampling ratio
//! - `tests`: the unit tests

mod context;
mod scope;
mod span;
#[cfg(test)]
mod tests;
mod tracer;

pub use context::{Context, TRACEPARENT, WATCH_HEADER, extract, inject};
pub use scope::{Scoped, current, scoped, within};
pub use span::{Caller, Span};
pub use tracer::{install, is_enabled};
