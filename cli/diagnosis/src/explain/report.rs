//! The result of an explanation, as text and as JSON.

use std::fmt::Write;

use serde::Serialize;
use serde_json::{Value, json};
use terminal::printable;

use super::facts::Object;

/// The text shows this many causes; JSON has all.
const SHOWN_MAX: usize = 20;
/// The text cuts a reason off at this many characters: a custom resource's message can have a megabyte.
const REASON_CHARS_MAX: usize = 2000;

pub(super) const CHECK_CONTROLLERS: &str =
    "If that lasts, check that kube-controller-manager's Lease is held: trireme status";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) enum State {
    /// Its status proves that it works. The absence of failures does not.
    Healthy,
    /// It has not started: a pod without a node, a claim without a consumer, a suspended Job.
    Pending,
    /// Under way, without a known obstacle.
    Progressing,
    /// Held up by an obstacle.
    Stuck,
    Unhealthy,
    Terminating,
    /// This and the next three are the states of a connection.
    Allowed,
    Denied,
    /// Denied for some endpoints or IP families.
    Partial,
    /// Denied by policies that the nodes do not enforce.
    Unenforced,
    /// The evidence is missing, outdated or unreadable.
    Unknown,
}

/// One cause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Finding {
    pub(super) object: String,
    pub(super) reason: String,
    pub(super) advice: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Report {
    pub(super) object: String,
    pub(super) namespace: Option<String>,
    pub(super) state: State,
    pub(super) summary: String,
    pub(super) findings: Vec<Finding>,
    /// The requests that failed: the findings may be incomplete.
    pub(super) unreadable: Vec<String>,
}

impl Finding {
    pub(super) fn new(object: &Object, reason: impl Into<String>) -> Finding {
        Finding {
            object: object.to_string(),
            reason: reason.into(),
            advice: None,
        }
    }

    pub(super) fn advise(self, advice: impl Into<String>) -> Finding {
        Finding {
            advice: Some(advice.into()),
            ..self
        }
    }
}

impl Report {
    /// `summary` continues a sentence that begins with the subject.
    pub(super) fn new(
        subject: &Object,
        state: State,
        summary: &str,
        findings: Vec<Finding>,
    ) -> Report {
        let place = subject
            .namespace()
            .map(|namespace| format!(" in namespace {namespace}"));
        Report {
            object: subject.to_string(),
            namespace: subject.namespace().map(str::to_string),
            state,
            summary: format!("{subject}{} {summary}", place.unwrap_or_default()),
            findings,
            unreadable: Vec::new(),
        }
    }

    /// Objects with the same reason share an entry.
    pub(super) fn text(&self) -> String {
        let (mut groups, mut hidden) = (Vec::<(&Finding, usize)>::new(), 0);
        for finding in &self.findings {
            match groups
                .iter()
                .position(|(first, _)| first.reason == finding.reason)
            {
                Some(at) => groups[at].1 += 1,
                None if groups.len() < SHOWN_MAX => groups.push((finding, 0)),
                None => hidden += 1,
            }
        }
        let mut out = abridged(&self.summary);
        for (finding, others) in groups {
            let others = if others > 0 {
                format!(" and {others} more")
            } else {
                String::new()
            };
            let _ = write!(
                out,
                "\n\n- {}{others}: {}",
                printable(&finding.object),
                abridged(&finding.reason)
            );
            for line in finding.advice.iter().flat_map(|advice| advice.lines()) {
                let _ = write!(out, "\n  {}", printable(line));
            }
        }
        if hidden > 0 {
            let _ = write!(
                out,
                "\n\n{hidden} more findings are in the output of -o json."
            );
        }
        if let Some(first) = self.unreadable.first() {
            let more = self.unreadable.len() - 1;
            let more = if more > 0 {
                format!(" (and {more} more failed requests)")
            } else {
                String::new()
            };
            let _ = write!(
                out,
                "\n\nThis may be incomplete: {}{more}",
                printable(first)
            );
        }
        out
    }

    pub(super) fn document(&self) -> Value {
        json!(self)
    }
}

/// One printable line of bounded length.
pub(crate) fn abridged(text: &str) -> String {
    match text.char_indices().nth(REASON_CHARS_MAX) {
        Some((end, _)) => format!("{}...", printable(&text[..end])),
        None => printable(text),
    }
}
