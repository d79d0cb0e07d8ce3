//! How a command ended: what the kubelet says of it, and what the client is told.

use api::doc::{Doc, Node};
use api::status::Status;

/// The newest protocol of exec and attach.
pub(super) const V5: &str = "v5.channel.k8s.io";
const V4: &str = "v4.channel.k8s.io";
/// All of them, the newest first.
pub(super) const PROTOCOLS: [&str; 5] = [
    V5,
    V4,
    "v3.channel.k8s.io",
    "v2.channel.k8s.io",
    "channel.k8s.io",
];

/// Why a session failed that ended without a status.
pub(super) const LOST: &str =
    "the connection to the container was lost before the command reported its exit status";
/// Why a session failed in which nothing passed for too long.
pub(super) const TIMED_OUT: &str = "i/o timeout";

/// How it ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    Success,
    Exit(u8),
    Failure(String),
}

/// Whether a protocol ends every command with a Status. Older ones report only failures, as text.
pub(super) fn has_status(protocol: &str) -> bool {
    matches!(protocol, V4 | V5)
}

/// What the contents of a complete error stream mean.
pub(super) fn judge(protocol: &str, said: &[u8]) -> Outcome {
    if said.is_empty() && has_status(protocol) {
        return Outcome::Failure(LOST.into());
    }
    if said.is_empty() {
        return Outcome::Success;
    }
    let text = String::from_utf8_lossy(said);
    if !has_status(protocol) {
        return Outcome::Failure(format!("error executing remote command: {text}"));
    }
    let wrong = |why: String| Outcome::Failure(format!("error stream protocol error: {why}"));
    let doc = match api::codec::json::parse(said.to_vec()) {
        Ok(doc) => doc,
        Err(error) => return wrong(format!("{error} in {text:?}")),
    };
    let root = doc.root();
    match (root.text(&["status"]), root.text(&["reason"])) {
        ("Success", _) => Outcome::Success,
        ("Failure", "NonZeroExitCode") => {
            let Some(details) = root.get("details") else {
                return wrong("details must be set".to_string());
            };
            let mut causes = details.get("causes").into_iter().flat_map(Node::children);
            let Some(cause) = causes.find(|cause| cause.text(&["reason"]) == "ExitCode") else {
                return wrong("no ExitCode cause given".to_string());
            };
            let code = cause.text(&["message"]);
            match code.parse() {
                Ok(code) => Outcome::Exit(code),
                Err(_) => wrong(format!("invalid exit code value {code:?}")),
            }
        }
        ("Failure", _) => Outcome::Failure(root.text(&["message"]).to_string()),
        _ => wrong("unknown error".to_string()),
    }
}

/// The Status for the client's error channel.
pub(super) fn last_words(outcome: &Outcome) -> Doc {
    let mut doc = match outcome {
        Outcome::Failure(why) => Status::internal(why).to_doc(),
        _ => Doc::new(),
    };
    let top = doc.top();
    for key in ["kind", "apiVersion"] {
        doc.remove(top, key);
    }
    doc.object(top, "metadata");
    match outcome {
        Outcome::Success => {
            doc.set(top, "status", "Success");
        }
        Outcome::Exit(code) => {
            doc.set(top, "status", "Failure");
            let message = format!(
                "command terminated with non-zero exit code: command terminated with exit code {code}"
            );
            doc.set(top, "message", &*message);
            doc.set(top, "reason", "NonZeroExitCode");
            let details = doc.object(top, "details");
            let causes = doc.list(details, "causes");
            let cause = doc.push(causes, api::doc::New::Object);
            doc.set(cause, "reason", "ExitCode");
            doc.set(cause, "message", &*code.to_string());
        }
        Outcome::Failure(_) => {}
    }
    doc
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_words_are_told_as_upstream_tells_them() {
        let exit = r#"{"metadata":{},"status":"Failure","reason":"NonZeroExitCode","details":{"causes":[{"reason":"ExitCode","message":"2"}]}}"#;
        let told_exit = r#"{"metadata":{},"status":"Failure","message":"command terminated with non-zero exit code: command terminated with exit code 2","reason":"NonZeroExitCode","details":{"causes":[{"reason":"ExitCode","message":"2"}]}}"#;
        let success = r#"{"metadata":{},"status":"Success"}"#;
        for (protocol, said, want) in [
            ("v3.channel.k8s.io", "", success),
            (V5, r#"{"status":"Success"}"#, success),
            (V5, exit, told_exit),
        ] {
            assert_eq!(
                last_words(&judge(protocol, said.as_bytes())).to_string(),
                want
            );
        }
        for (protocol, said, want) in [
            (V5, r#"{"status":"Failure","message":"why"}"#, "why"),
            (V5, "", LOST),
            (V4, "", LOST),
            (V5, "{}", "error stream protocol error: unknown error"),
            (
                V5,
                r#"{"status":"Failure","reason":"NonZeroExitCode","details":{"causes":[{"reason":"ExitCode","message":"300"}]}}"#,
                "error stream protocol error: invalid exit code value \"300\"",
            ),
            (
                "v2.channel.k8s.io",
                "why",
                "error executing remote command: why",
            ),
        ] {
            let words = last_words(&judge(protocol, said.as_bytes()));
            let message = words.root().text(&["message"]);
            assert_eq!(message, format!("Internal error occurred: {want}"));
        }
    }
}
