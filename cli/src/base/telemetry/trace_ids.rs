//! Adds `trace_id` and `span_id` to the log lines of sampled work.

use std::fmt;

use deploy::config::values::LogFormat;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// Wraps a formatter that writes the given format.
pub(super) struct WithTraceIds<F>(pub(super) F, pub(super) LogFormat);

impl<S, N, F> FormatEvent<S, N> for WithTraceIds<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut out: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let Some(span) = spans::current() else {
            return self.0.format_event(context, out, event);
        };
        let mut line = String::new();
        self.0
            .format_event(context, Writer::new(&mut line), event)?;
        let line = line.trim_end();
        let trace_id = span.trace_id;
        let span_id = span.span_id;
        match (self.1, line.strip_suffix('}')) {
            (LogFormat::Json, Some(open)) => writeln!(
                out,
                r#"{open},"trace_id":"{trace_id}","span_id":"{span_id}"}}"#
            ),
            _ => writeln!(out, "{line} trace_id={trace_id} span_id={span_id}"),
        }
    }
}
