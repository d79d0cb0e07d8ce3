//! How the pods of hollow nodes behave: settings of the process, and annotations of single pods.

use std::time::Duration;

use client::View;
use k8s_openapi::api::core::v1::Pod;
use regex::Regex;

use super::script::Script;
use crate::pod::record::seconds;
use crate::pod::roles::{Member, Role};
use crate::probes::Kind;

/// The prefix of annotations that a hollow node minds.
const PREFIX: &str = "hollow.trireme.io/";

/// Images that cannot be pulled anywhere; the tests of Kubernetes rely on these.
const UNPULLABLE: &str =
    "^(foo:non-existent|webserver:404|gcr\\.io/google_samples/gb-redisslave:nonexistent)$";

/// How pods behave, unless an annotation of the pod says otherwise.
///
/// The annotations are `hollow.trireme.io/` with `start-after`, `ready-after`, `run-for`,
/// `stop-after` (times such as `5s`) and `exit-code`; `run-for` and `exit-code` may name containers:
/// `setup=1,main=0`. `ready-after` may be `never`.
#[derive(Debug, Clone)]
pub struct Behaviour {
    /// How long containers take to start, from when the pod is bound.
    pub start_after: Duration,
    /// How long a running container takes to be ready.
    pub ready_after: Duration,
    /// How long containers take to stop; `None` is the whole grace period.
    pub stop_after: Option<Duration>,
    /// How long the containers of Jobs run whose commands do not tell.
    pub job_runs_for: Duration,
    /// Images that cannot be pulled.
    pub unpullable: Regex,
    /// Images of which containers end by themselves, as those of Jobs do.
    pub short_lived: Option<Regex>,
}

impl Default for Behaviour {
    fn default() -> Behaviour {
        Behaviour {
            start_after: Duration::ZERO,
            ready_after: Duration::ZERO,
            stop_after: None,
            job_runs_for: Duration::from_secs(1),
            #[expect(clippy::unwrap_used, reason = "a constant, which tests compile")]
            unpullable: Regex::new(UNPULLABLE).unwrap(),
            short_lived: None,
        }
    }
}

impl Behaviour {
    pub(super) fn start_after(&self, pod: &Pod) -> Duration {
        span(pod, "start-after").unwrap_or(self.start_after)
    }

    /// `None` if it never is ready.
    fn ready_after(&self, pod: &Pod) -> Option<Duration> {
        match pod.annotation(&key("ready-after")) {
            Some("never") => None,
            _ => Some(span(pod, "ready-after").unwrap_or(self.ready_after)),
        }
    }

    pub(super) fn stop_after(&self, pod: &Pod) -> Option<Duration> {
        span(pod, "stop-after").or(self.stop_after)
    }

    /// How long a container runs, and its exit code; `None` if it does not end by itself.
    pub(super) fn exit(&self, pod: &Pod, member: &Member<'_>) -> Option<(Duration, i32)> {
        let given = |name| for_container(pod.annotation(&key(name))?, member.name(), member.role);
        let words = member
            .spec
            .command
            .iter()
            .chain(&member.spec.args)
            .flatten();
        let script = Script::of(member.image(), &Vec::from_iter(words.cloned()));
        let runs = match (given("run-for"), script, member.role) {
            (Some(given), ..) => parse_span(given),
            (None, Some(script), _) => script.runs,
            (None, None, Role::Init) => Some(Duration::ZERO),
            (None, None, Role::Sidecar | Role::Ephemeral) => None,
            (None, None, Role::Regular) => {
                let is_short = self
                    .short_lived
                    .iter()
                    .any(|one| one.is_match(member.image()));
                let is_job = pod.controller().is_some_and(|owner| owner.kind == "Job");
                (is_short || is_job).then_some(self.job_runs_for)
            }
        };
        let code = given("exit-code").and_then(|code| code.parse().ok());
        Some((runs?, code.or(script.map(|one| one.code)).unwrap_or(0)))
    }

    /// The time from a container's start to the verdict of a probe, and whether it passes. It does, unless it runs
    /// a command that plainly fails.
    pub(super) fn verdict(
        &self,
        pod: &Pod,
        member: &Member<'_>,
        kind: Kind,
    ) -> Option<(Duration, bool)> {
        let (probe, earliest) = match kind {
            Kind::Startup => (&member.spec.startup_probe, Duration::ZERO),
            Kind::Liveness => (&member.spec.liveness_probe, Duration::ZERO),
            Kind::Readiness => (&member.spec.readiness_probe, self.ready_after(pod)?),
        };
        let probe = probe.as_ref()?;
        let script = probe
            .exec
            .as_ref()
            .and_then(|exec| Script::of("", exec.command.as_ref()?));
        let passes = script.is_none_or(|script| script.code == 0);
        let attempts = match passes {
            true => probe.success_threshold.unwrap_or(1),
            false => probe.failure_threshold.unwrap_or(3),
        };
        let delay = i64::from(probe.initial_delay_seconds.unwrap_or(0));
        let period = i64::from(probe.period_seconds.unwrap_or(10));
        let span = seconds(delay + (i64::from(attempts) - 1) * period);
        Some((span.max(earliest), passes))
    }
}

fn key(name: &str) -> String {
    format!("{PREFIX}{name}")
}

fn span(pod: &Pod, name: &str) -> Option<Duration> {
    parse_span(pod.annotation(&key(name))?)
}

/// The part of `VALUE` or `NAME=VALUE,…` that is for a container; a bare value is for main ones.
fn for_container<'a>(text: &'a str, container: &str, kind: Role) -> Option<&'a str> {
    let mut parts = text.split(',').map(str::trim);
    if !text.contains('=') {
        return parts.next().filter(|_| kind == Role::Regular);
    }
    parts.find_map(|part| {
        let (name, value) = part.split_once('=')?;
        (name == container).then_some(value)
    })
}

/// A time such as `250ms`, `5s` or `2m`.
pub(crate) fn parse_span(text: &str) -> Option<Duration> {
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.')?;
    let (number, unit) = text.split_at(digits);
    let scale = match unit {
        "ms" => 0.001,
        "s" => 1.0,
        "m" => 60.0,
        "h" => 3_600.0,
        _ => return None,
    };
    Duration::try_from_secs_f64(number.parse::<f64>().ok()? * scale).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotations_may_name_containers() {
        let of = for_container;
        assert_eq!(of("5s", "a", Role::Regular), Some("5s"));
        assert_eq!(of("5s", "a", Role::Init), None);
        assert_eq!(of("a=1, b=2", "b", Role::Init), Some("2"));
        assert_eq!(of("a=1", "b", Role::Regular), None);
    }
}
