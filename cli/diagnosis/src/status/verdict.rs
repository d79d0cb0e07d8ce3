//! The first lines of the status: one word, its reasons and the remedy. No IO.

use seams::{Finding, Weight};
use serde::Serialize;
use terminal::printable;

use super::nodes;
use super::quorum::{self, Quorum};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) enum State {
    Healthy,
    /// The control plane is healthy, but has warnings, or not every node is known to be ready.
    Warning,
    /// The control plane serves, with a fault.
    Degraded,
    /// It does not serve this machine.
    Unavailable,
    Unknown,
}

/// The state of the whole cluster.
#[derive(Debug, Serialize)]
pub struct Verdict {
    state: State,
    summary: String,
    advice: Vec<String>,
}

impl Verdict {
    /// `is_api_ready` and `nodes` are `None` if they were not queried.
    pub fn new(
        quorum: Quorum,
        is_api_ready: Option<bool>,
        nodes: Option<&nodes::Report>,
        findings: &[Finding],
    ) -> Verdict {
        // The summary has the readiness of the nodes.
        let (unready, others): (Vec<_>, Vec<_>) = findings
            .iter()
            .partition(|one| one.code == nodes::READINESS);
        let troubles = Finding::lines(others.iter().copied(), Weight::Fault);
        let warnings = Finding::lines(others, Weight::Warning);
        let has_unready_nodes = !unready.is_empty();
        let state = match quorum.state {
            quorum::State::Unknown => State::Unknown,
            quorum::State::Lost | quorum::State::NoLeader | quorum::State::Unreachable => {
                State::Unavailable
            }
            quorum::State::Held if is_api_ready == Some(false) => State::Unavailable,
            quorum::State::Held if !troubles.is_empty() => State::Degraded,
            quorum::State::Held if has_unready_nodes || !warnings.is_empty() => State::Warning,
            quorum::State::Held => State::Healthy,
        };
        let (mut parts, mut advice) = (vec![quorum.summary], quorum.advice);
        if quorum.state == quorum::State::Held {
            parts.extend(is_api_ready.map(|is_ready| match is_ready {
                true => "the API is ready".to_string(),
                false => "no API server that this machine knows is ready".to_string(),
            }));
            if let Some(nodes) = nodes {
                let at = if state == State::Warning && has_unready_nodes {
                    0
                } else {
                    parts.len()
                };
                parts.insert(at, nodes.summary());
            }
            if advice.is_empty() {
                advice.extend(
                    troubles
                        .first()
                        .map(|first| format!("Fault 1 of {}: {first}", troubles.len())),
                );
            }
            advice.extend(nodes.and_then(nodes::Report::advice));
            if let Some(first) = warnings.first().filter(|_| state == State::Warning) {
                advice.push(format!("Warning 1 of {}: {first}", warnings.len()));
            }
        }
        Verdict {
            state,
            summary: parts.join("; "),
            advice,
        }
    }

    /// Whether there is nothing but notes.
    pub fn is_healthy(&self) -> bool {
        self.state == State::Healthy
    }

    /// The state and its reasons, then indented advice.
    pub fn text(&self) -> String {
        let mut text = format!("{:?}: {}", self.state, printable(&self.summary));
        text.extend(
            self.advice
                .iter()
                .map(|line| format!("\n  {}", printable(line))),
        );
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_finding_decides() {
        let unreadable = nodes::Report::Unreadable {
            error: "timed out".into(),
            is_forbidden: false,
        };
        let fault = [Finding::new("leader-lease", Weight::Fault, "no leader")];
        for (store, api, nodes, faults, state) in [
            (Some(true), Some(true), None, 0, State::Healthy),
            (Some(true), Some(true), Some(&unreadable), 0, State::Warning),
            (
                Some(true),
                Some(true),
                Some(&unreadable),
                1,
                State::Degraded,
            ),
            (Some(true), Some(false), None, 1, State::Unavailable),
            (Some(false), Some(true), None, 0, State::Unavailable),
            (None, Some(false), None, 1, State::Unknown),
        ] {
            let mut findings = fault[..faults].to_vec();
            findings.extend(nodes.and_then(nodes::Report::readiness));
            let verdict = Verdict::new(Quorum::of_api(store, &[]), api, nodes, &findings);
            assert_eq!(verdict.state, state, "{}", verdict.text());
        }
    }

    #[test]
    fn a_warning_is_neither_healthy_nor_a_fault() {
        let with = |weights: &[Weight]| {
            let finding = |weight: &Weight| Finding::new("a", *weight, "no backup has succeeded");
            let findings = Vec::from_iter(weights.iter().map(finding));
            Verdict::new(Quorum::of_api(Some(true), &[]), Some(true), None, &findings)
        };
        assert!(with(&[Weight::Note]).is_healthy());
        let warned = with(&[Weight::Note, Weight::Warning]);
        assert_eq!(warned.state, State::Warning);
        assert_eq!(warned.advice, ["Warning 1 of 1: no backup has succeeded"]);
        assert_eq!(
            with(&[Weight::Warning, Weight::Fault]).state,
            State::Degraded
        );
    }
}
