//! The input of an explanation: the subject and the objects around it, as they were read.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::Arc;

use client::discovery::Resource;

pub(super) use client::dynamic::{items, text};
use jiff::Timestamp;
use serde_json::Value;

pub(super) struct Facts {
    pub(super) now: Timestamp,
    pub(super) subject: Object,
    /// Its contents, dependents or pods, depending on its kind and finalizers.
    pub(super) related: Vec<Object>,
    /// The kinds whose lists were read to the end.
    pub(super) complete: HashSet<String>,
    /// The nodes of pods with a problem; `None` is one that does not exist. Unreadable ones have no entry.
    pub(super) nodes: HashMap<String, Option<Object>>,
    /// Likewise, the objects behind the volumes and devices of waiting pods.
    pub(super) referenced: HashMap<Reference, Option<Object>>,
    /// All VolumeAttachments, if they were needed and readable.
    pub(super) attachments: Option<Vec<Object>>,
    /// The latest Warning event of each object, by UID.
    pub(super) warnings: HashMap<String, String>,
    /// See [`Discovery::stale`](client::discovery::Discovery::stale).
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

/// An object by name. Claims are in the subject's namespace.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Clone)]
pub(super) enum Reference {
    Claim(String),
    Volume(String),
    CsiDriver(String),
    CsiNode(String),
    ResourceClaim(String),
}

pub(super) struct Condition<'a> {
    pub(super) kind: &'a str,
    pub(super) status: &'a str,
    pub(super) reason: &'a str,
    pub(super) message: &'a str,
}

/// A number; zero for anything else, since the API omits zeros.
pub(super) fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or_default()
}

/// A timestamp; `None` for anything else.
pub(super) fn time(value: &Value) -> Option<Timestamp> {
    text(value).parse().ok()
}

impl Facts {
    /// Whether an object of this kind that is not among the related ones is known to be absent.
    pub(super) fn has_all(&self, kind: &str) -> bool {
        self.complete.contains(kind)
    }

    pub(super) fn of_kind(&self, kind: &'static str) -> impl Iterator<Item = &Object> {
        self.related
            .iter()
            .filter(move |one| one.resource.kind == kind)
    }

    /// `None` if it does not exist or was not read.
    pub(super) fn get(&self, reference: Reference) -> Option<&Object> {
        self.referenced.get(&reference)?.as_ref()
    }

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

impl Reference {
    /// The API version, kind and name.
    pub(super) fn parts(&self) -> (&'static str, &'static str, &str) {
        match self {
            Self::Claim(name) => ("v1", "PersistentVolumeClaim", name),
            Self::Volume(name) => ("v1", "PersistentVolume", name),
            Self::CsiDriver(name) => ("storage.k8s.io/v1", "CSIDriver", name),
            Self::CsiNode(name) => ("storage.k8s.io/v1", "CSINode", name),
            Self::ResourceClaim(name) => ("resource.k8s.io/v1", "ResourceClaim", name),
        }
    }
}

impl Object {
    pub(super) fn is(&self, group: &str, kind: &str) -> bool {
        self.resource.group == group && self.resource.kind == kind
    }

    pub(super) fn group_kind(&self) -> (&str, &str) {
        (&self.resource.group, &self.resource.kind)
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
        time(&self.metadata()["deletionTimestamp"])
    }

    pub(super) fn creation_time(&self) -> Option<Timestamp> {
        time(&self.metadata()["creationTimestamp"])
    }

    /// Whether a status or a condition names an earlier generation as the one that it describes.
    pub(super) fn is_newer_than(&self, status: &Value) -> bool {
        let observed = number(&status["observedGeneration"]);
        observed != 0 && observed < number(&self.metadata()["generation"])
    }

    pub(super) fn finalizers(&self) -> impl Iterator<Item = &str> {
        items(&self.metadata()["finalizers"]).iter().map(text)
    }

    pub(super) fn conditions(&self) -> impl Iterator<Item = Condition<'_>> {
        items(&self.status()["conditions"])
            .iter()
            .map(Condition::of)
    }

    pub(super) fn condition(&self, kind: &str) -> Option<Condition<'_>> {
        self.conditions().find(|condition| condition.kind == kind)
    }

    /// The condition, if it is True.
    pub(super) fn holds(&self, kind: &str) -> Option<Condition<'_>> {
        self.condition(kind).filter(|one| one.status == "True")
    }

    pub(super) fn is_ready(&self) -> bool {
        self.holds("Ready").is_some()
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

impl<'a> Condition<'a> {
    pub(super) fn of(value: &'a Value) -> Self {
        Condition {
            kind: text(&value["type"]),
            status: text(&value["status"]),
            reason: text(&value["reason"]),
            message: text(&value["message"]),
        }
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

/// One word of a shell command, on one line.
pub(super) fn quote(word: &str) -> String {
    match !word.is_empty()
        && word
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_./:".contains(c))
    {
        true => word.to_string(),
        false => format!("'{}'", terminal::printable(word).replace('\'', r"'\''")),
    }
}
