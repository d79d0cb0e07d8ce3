//! The input of an explanation: the subject and the objects around it, as they were read.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use jiff::Timestamp;
use serde_json::Value;

use super::discovery::Resource;

pub(super) struct Facts {
    pub(super) now: Timestamp,
    pub(super) subject: Object,
    /// Its contents, dependents or pods, depending on its kind and finalizers.
    pub(super) related: Vec<Object>,
    /// The nodes of pods with a problem; `None` is one that does not exist. Unreadable ones have no entry.
    pub(super) nodes: HashMap<String, Option<Object>>,
    /// The latest Warning event of each object, by UID.
    pub(super) warnings: HashMap<String, String>,
    /// See [`Discovery::stale`](super::discovery::Discovery::stale).
    pub(super) stale: Vec<(String, String)>,
    /// The requests that failed.
    pub(super) unreadable: Vec<String>,
}

#[derive(Debug, Clone)]
pub(super) struct Object {
    pub(super) resource: Arc<Resource>,
    /// The whole object, or only its `metadata`.
    pub(super) value: Value,
}

pub(super) struct Condition<'a> {
    pub(super) kind: &'a str,
    pub(super) status: &'a str,
    pub(super) reason: &'a str,
    pub(super) message: &'a str,
}

/// A string; empty for anything else.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A list; empty for anything else.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// A number; zero for anything else, since the API omits zeros.
pub(super) fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or_default()
}

impl Facts {
    pub(super) fn pods(&self) -> impl Iterator<Item = &Object> {
        self.related.iter().filter(|one| one.is("", "Pod"))
    }

    /// The related objects that name `owner`, each with its reference to it.
    pub(super) fn dependents<'a>(
        &'a self,
        owner: &'a Object,
    ) -> impl Iterator<Item = (&'a Object, &'a Value)> {
        self.related.iter().filter_map(|one| {
            let mut references = items(&one.metadata()["ownerReferences"]).iter();
            Some((
                one,
                references.find(|reference| reference["uid"] == owner.uid())?,
            ))
        })
    }

    pub(super) fn warning(&self, object: &Object) -> Option<String> {
        self.warnings
            .get(object.uid())
            .map(|warning| format!("last warning: {warning}"))
    }
}

impl Object {
    pub(super) fn is(&self, group: &str, kind: &str) -> bool {
        self.resource.group == group && self.resource.kind == kind
    }

    pub(super) fn metadata(&self) -> &Value {
        &self.value["metadata"]
    }

    pub(super) fn spec(&self) -> &Value {
        &self.value["spec"]
    }

    pub(super) fn status(&self) -> &Value {
        &self.value["status"]
    }

    pub(super) fn name(&self) -> &str {
        text(&self.metadata()["name"])
    }

    pub(super) fn namespace(&self) -> Option<&str> {
        self.metadata()["namespace"].as_str()
    }

    pub(super) fn uid(&self) -> &str {
        text(&self.metadata()["uid"])
    }

    pub(super) fn is_terminating(&self) -> bool {
        self.metadata()["deletionTimestamp"].is_string()
    }

    /// For a pod, this is the end of its grace period.
    pub(super) fn deletion_time(&self) -> Option<Timestamp> {
        text(&self.metadata()["deletionTimestamp"]).parse().ok()
    }

    pub(super) fn finalizers(&self) -> impl Iterator<Item = &str> {
        items(&self.metadata()["finalizers"]).iter().map(text)
    }

    pub(super) fn conditions(&self) -> impl Iterator<Item = Condition<'_>> {
        items(&self.status()["conditions"])
            .iter()
            .map(|one| Condition {
                kind: text(&one["type"]),
                status: text(&one["status"]),
                reason: text(&one["reason"]),
                message: text(&one["message"]),
            })
    }

    pub(super) fn condition(&self, kind: &str) -> Option<Condition<'_>> {
        self.conditions().find(|condition| condition.kind == kind)
    }

    pub(super) fn is_ready(&self) -> bool {
        self.condition("Ready")
            .is_some_and(|ready| ready.status == "True")
    }

    /// The arguments that name it to kubectl, quoted for a shell.
    pub(super) fn arguments(&self) -> String {
        let namespace = self
            .namespace()
            .map(|namespace| format!(" -n {}", quote(namespace)));
        format!(
            "{}{}",
            quote(&self.to_string()),
            namespace.unwrap_or_default()
        )
    }
}

/// `deployment.apps/web`.
impl fmt::Display for Object {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{}/{}",
            self.resource.qualified(&self.resource.kind),
            self.name()
        )
    }
}

impl fmt::Display for Condition<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}={}", self.kind, self.status)?;
        let mut details = [self.reason, self.message]
            .into_iter()
            .filter(|detail| !detail.is_empty());
        details.try_for_each(|detail| write!(out, ": {detail}"))
    }
}

/// One word of a shell command.
pub(super) fn quote(word: &str) -> String {
    match !word.is_empty()
        && word
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_./:".contains(c))
    {
        true => word.to_string(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}
