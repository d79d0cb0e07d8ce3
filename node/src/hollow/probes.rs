//! What probes would find out about a container: that all is well, as soon as they may look, unless they run
//! a command that plainly fails.

use std::time::Duration;

use serde::Deserialize;

use super::script::Script;

/// Spans from when a container began to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Probes {
    /// Until it has started; none if it never does.
    pub(super) starts: Span,
    /// Until it is ready; none if it never is.
    pub(super) ready: Span,
    /// Until it is killed, if it is.
    pub(super) killed: Option<Duration>,
}

/// A span, or never.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span(pub(super) Option<Duration>);

impl Default for Span {
    fn default() -> Self {
        Span(Some(Duration::ZERO))
    }
}

/// A probe as it is wanted.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Probe {
    initial_delay_seconds: u32,
    period_seconds: Option<u32>,
    success_threshold: Option<u32>,
    failure_threshold: Option<u32>,
    exec: Option<Exec>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Exec {
    command: Vec<String>,
}

impl Probe {
    /// When it has said the same so many times.
    fn after(&self, times: Option<u32>, default: u32) -> Duration {
        let more = times.unwrap_or(default).saturating_sub(1);
        let period = self.period_seconds.unwrap_or(10);
        let seconds = u64::from(self.initial_delay_seconds) + u64::from(more) * u64::from(period);
        Duration::from_secs(seconds)
    }

    fn succeeds_after(&self) -> Option<Duration> {
        let exec = self.exec.as_ref();
        let script = exec.and_then(|exec| Script::of("", &exec.command));
        let fails = script.is_some_and(|script| script.code != 0);
        (!fails).then(|| self.after(self.success_threshold, 1))
    }

    fn gives_up_after(&self) -> Duration {
        self.after(self.failure_threshold, 3)
    }
}

impl Probes {
    /// Of a container with these probes.
    pub(super) fn of(
        startup: Option<&Probe>,
        readiness: Option<&Probe>,
        liveness: Option<&Probe>,
    ) -> Probes {
        let span =
            |probe: Option<&Probe>| probe.map_or(Some(Duration::ZERO), Probe::succeeds_after);
        let starts = span(startup);
        let killed = match (startup, starts) {
            (Some(startup), None) => Some(startup.gives_up_after()),
            // Nobody asks the others before it has started.
            (_, Some(starts)) => {
                let liveness = liveness.filter(|probe| probe.succeeds_after().is_none());
                liveness.map(|probe| probe.gives_up_after().max(starts))
            }
            (None, None) => None,
        };
        let ready = starts.and_then(|starts| Some(span(readiness)?.max(starts)));
        Probes {
            starts: Span(starts),
            ready: Span(ready),
            killed,
        }
    }
}

#[cfg(test)]
mod tests {
    use client::from_value;
    use serde_json::{Value, json};

    use super::*;

    /// Seconds until it has started, until it is ready, and until it is killed.
    fn spans(container: Value) -> [Option<u64>; 3] {
        let of = |name: &str| from_value::<Option<Probe>>(container[name].clone()).unwrap();
        let probes = Probes::of(
            of("startupProbe").as_ref(),
            of("readinessProbe").as_ref(),
            of("livenessProbe").as_ref(),
        );
        let spans = [probes.starts.0, probes.ready.0, probes.killed];
        spans.map(|span| span.map(|span| span.as_secs()))
    }

    #[test]
    fn probes_succeed_unless_their_command_fails() {
        let http = json!({"httpGet": {"port": 80}, "initialDelaySeconds": 5, "successThreshold": 3, "periodSeconds": 2});
        let fails = json!({"exec": {"command": ["/bin/false"]}, "initialDelaySeconds": 1});
        assert_eq!(spans(json!({})), [Some(0), Some(0), None]);
        assert_eq!(
            spans(json!({"readinessProbe": http})),
            [Some(0), Some(9), None]
        );
        assert_eq!(
            spans(json!({"startupProbe": http})),
            [Some(9), Some(9), None]
        );
        assert_eq!(
            spans(json!({"readinessProbe": fails})),
            [Some(0), None, None]
        );
        assert_eq!(
            spans(json!({"livenessProbe": fails})),
            [Some(0), Some(0), Some(21)]
        );
        assert_eq!(
            spans(json!({"startupProbe": fails})),
            [None, None, Some(21)]
        );
    }
}
