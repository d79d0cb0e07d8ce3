//! An event as a plan wants it told, before anyone tells it.

use std::borrow::{Borrow, Cow};

use client::{EventType, MetaFields, Recorder, View};
use k8s_openapi::Resource;
use k8s_openapi::api::core::v1::ObjectReference;

/// An event about the object of a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// Whether something is wrong.
    pub kind: EventType,
    /// What happened, in one word.
    pub reason: Cow<'static, str>,
    /// What happened, in a sentence.
    pub message: String,
}

impl Note {
    /// Something went its way.
    pub fn normal(reason: impl Into<Cow<'static, str>>, message: impl Into<String>) -> Self {
        Self::new(EventType::Normal, reason, message)
    }

    /// Something is wrong.
    pub fn warning(reason: impl Into<Cow<'static, str>>, message: impl Into<String>) -> Self {
        Self::new(EventType::Warning, reason, message)
    }

    fn new(
        kind: EventType,
        reason: impl Into<Cow<'static, str>>,
        message: impl Into<String>,
    ) -> Self {
        Self {
            kind,
            reason: reason.into(),
            message: message.into(),
        }
    }
}

/// A reference to an object at its current resourceVersion.
pub(crate) fn reference<V: View + Resource>(object: &V) -> ObjectReference {
    let meta = object.meta();
    ObjectReference {
        api_version: Some(V::API_VERSION.to_owned()),
        kind: Some(V::KIND.to_owned()),
        namespace: meta.namespace().map(str::to_owned),
        name: meta.name().map(str::to_owned),
        uid: meta.uid().map(str::to_owned),
        resource_version: meta.resource_version().map(str::to_owned),
        ..ObjectReference::default()
    }
}

/// Tells users what happened to an object.
pub fn tell<V: View + Resource>(
    recorder: &Recorder,
    object: &V,
    notes: impl IntoIterator<Item: Borrow<Note>>,
) {
    let reference = reference(object);
    for note in notes {
        let note = note.borrow();
        recorder.event(&reference, note.kind, &note.reason, &note.message);
    }
}
