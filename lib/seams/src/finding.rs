//! A finding: one thing that `trireme status` reports, in the same form whoever found it.

use serde::{Deserialize, Serialize};

/// How much a finding counts, from the least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Weight {
    /// It leaves the cluster healthy.
    Note,
    /// It needs attention, and the control plane serves in full.
    Warning,
    /// A part of the control plane does not serve.
    Fault,
}

impl Weight {
    /// Its name in JSON and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Fault => "fault",
        }
    }
}

/// One problem. Programs select it by its code; the texts may change.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Finding {
    /// The stable name of its kind, such as `backup-retention`.
    pub code: String,
    /// How much it counts.
    pub weight: Weight,
    /// The master or node that has it; empty if it is the cluster's, or if the message names it.
    pub subject: String,
    /// What is wrong.
    pub message: String,
    /// What to do; empty if the message says it.
    pub remedy: String,
}

impl Finding {
    /// A finding whose message says everything.
    pub fn new(code: &str, weight: Weight, message: impl Into<String>) -> Self {
        Self {
            code: code.to_owned(),
            weight,
            subject: String::new(),
            message: message.into(),
            remedy: String::new(),
        }
    }

    /// One such finding for each message.
    pub fn each(
        code: &str,
        weight: Weight,
        messages: impl IntoIterator<Item = String>,
    ) -> Vec<Self> {
        let messages = messages.into_iter();
        messages.map(|one| Self::new(code, weight, one)).collect()
    }

    /// The texts of the findings of one weight.
    pub fn lines<'a>(findings: impl IntoIterator<Item = &'a Self>, weight: Weight) -> Vec<String> {
        let selected = findings.into_iter().filter(|one| one.weight == weight);
        selected.map(Self::text).collect()
    }

    /// Names the master or node that has it.
    #[must_use]
    pub fn of(mut self, subject: impl Into<String>) -> Self {
        self.subject = subject.into();
        self
    }

    /// The subject, the message and the remedy on one line.
    pub fn text(&self) -> String {
        let mut text = self.message.clone();
        if !self.subject.is_empty() {
            text = format!("{}: {text}", self.subject);
        }
        if !self.remedy.is_empty() {
            text = format!("{text}; {}", self.remedy);
        }
        text
    }
}
