//! The readiness conditions of a pod, with upstream's reasons and messages.

/// The status of a condition, and why it is so.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Verdict {
    pub(super) is_true: bool,
    pub(super) reason: Option<&'static str>,
    pub(super) message: Option<String>,
}

impl Verdict {
    pub(super) const fn plain(is_true: bool) -> Self {
        Self {
            is_true,
            reason: None,
            message: None,
        }
    }

    fn failing(reason: &'static str, message: Option<String>) -> Self {
        Self {
            is_true: false,
            reason: Some(reason),
            message,
        }
    }

    pub(super) fn status(&self) -> &'static str {
        if self.is_true { "True" } else { "False" }
    }
}

/// Whether a phase is final.
pub(super) fn is_terminal(phase: &str) -> bool {
    matches!(phase, "Succeeded" | "Failed")
}

/// A false condition; in a terminal phase it names that phase.
pub(super) fn inactive(phase: &str) -> Verdict {
    match phase {
        "Succeeded" => Verdict::failing("PodCompleted", None),
        "Failed" => Verdict::failing("PodFailed", None),
        _ => Verdict::plain(false),
    }
}

/// `Initialized`, given the init containers that the pod still waits for.
pub(super) fn initialized(phase: &str, incomplete: &[&str]) -> Verdict {
    if phase == "Succeeded" {
        return Verdict {
            reason: Some("PodCompleted"),
            ..Verdict::plain(true)
        };
    }
    if incomplete.is_empty() {
        return Verdict::plain(true);
    }
    let names = incomplete.join(" ");
    let message = format!("containers with incomplete status: [{names}]");
    Verdict::failing("ContainersNotInitialized", Some(message))
}

/// `ContainersReady`, given the sidecars and regular containers that are not ready.
pub(super) fn containers_ready(phase: &str, unready: &[&str]) -> Verdict {
    if is_terminal(phase) {
        return inactive(phase);
    }
    if unready.is_empty() {
        return Verdict::plain(true);
    }
    let message = format!("containers with unready status: [{}]", unready.join(" "));
    Verdict::failing("ContainersNotReady", Some(message))
}

/// `Ready`, given `ContainersReady` and each readiness gate with the status of its condition.
pub(super) fn ready<'a>(
    containers_ready: Verdict,
    gates: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> Verdict {
    if !containers_ready.is_true {
        return containers_ready;
    }
    let closed = gates.filter_map(|(gate, status)| match status {
        Some("True") => None,
        Some(status) => Some(format!(
            "the status of pod readiness gate {gate:?} is not \"True\", but {status}"
        )),
        None => Some(format!(
            "corresponding condition of pod readiness gate {gate:?} does not exist."
        )),
    });
    let closed: Vec<String> = closed.collect();
    if closed.is_empty() {
        return Verdict::plain(true);
    }
    Verdict::failing("ReadinessGatesNotReady", Some(closed.join(", ")))
}
