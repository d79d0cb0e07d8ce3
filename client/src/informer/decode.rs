//! Decodes events and lists so that an object which a view cannot read costs that object alone.
//!
//! Repairing JSON is left to [`crate::lenient`].

use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use seams::Tasks;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::{Result, Value};

use crate::key::View;
use crate::lenient;
use crate::reflector::{Event, Page};

/// The name under which panics of views are counted.
const TASK: &str = "informer view";

/// An object that exists, but that an informer's view cannot read.
#[derive(Debug, Clone)]
pub struct Unreadable {
    /// Its metadata; only its identity if the rest cannot be read either.
    pub metadata: ObjectMeta,
    /// The whole object.
    pub object: Value,
    /// Why the view cannot read it.
    pub error: String,
}

impl Unreadable {
    /// Whether it names an owner, by UID.
    pub fn is_owned_by(&self, uid: &str) -> bool {
        let mut owners = self.metadata.owner_references.iter().flatten();
        owners.any(|owner| owner.uid == uid)
    }

    fn new(object: Value, error: String) -> Self {
        let metadata = &object["metadata"];
        let text = |field: &str| metadata[field].as_str().map(str::to_owned);
        let metadata = ObjectMeta::deserialize(metadata).unwrap_or_else(|_| ObjectMeta {
            name: text("name"),
            namespace: text("namespace"),
            uid: text("uid"),
            resource_version: text("resourceVersion"),
            ..ObjectMeta::default()
        });
        Self {
            metadata,
            object,
            error,
        }
    }
}

/// An object of an event or a list.
#[derive(Clone)]
pub(super) enum Item<V> {
    Read(V),
    Unreadable(Arc<Unreadable>),
}

impl<'de, V: View> Deserialize<'de> for Item<V> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> std::result::Result<Self, D::Error> {
        V::deserialize(from).map(Self::Read)
    }
}

impl<V: View> View for Item<V> {
    fn meta(&self) -> &ObjectMeta {
        match self {
            Self::Read(object) => object.meta(),
            Self::Unreadable(object) => &object.metadata,
        }
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        match self {
            Self::Read(object) => object.meta_mut(),
            Self::Unreadable(object) => &mut Arc::make_mut(object).metadata,
        }
    }
}

/// Decodes one line of a watch. It fails only if that is no event.
pub(super) fn event<V: View>(bytes: &[u8], tasks: &Tasks) -> Result<Event<Item<V>>> {
    if let Some(event) = plain(bytes, tasks) {
        return Ok(event);
    }
    let event: Event<Value> = serde_json::from_value(lenient::repaired(bytes)?)?;
    Ok(event.map(|object| item(object, tasks)))
}

/// Decodes a page of a list. It fails only if that is no list.
pub(super) fn page<V: View>(bytes: &[u8], tasks: &Tasks) -> Result<Page<Item<V>>> {
    if let Some(page) = plain(bytes, tasks) {
        return Ok(page);
    }
    let page: Page<Value> = serde_json::from_value(lenient::repaired(bytes)?)?;
    Ok(page.map(|object| item(object, tasks)))
}

fn plain<T: DeserializeOwned>(bytes: &[u8], tasks: &Tasks) -> Option<T> {
    let decoded = tasks.isolate_call(TASK, || serde_json::from_slice(bytes));
    decoded.ok()?.ok()
}

fn item<V: View>(object: Value, tasks: &Tasks) -> Item<V> {
    let error = match tasks.isolate_call(TASK, || V::deserialize(&object)) {
        Ok(Ok(view)) => return Item::Read(view),
        Ok(Err(error)) => error.to_string(),
        Err(panic) => panic.to_string(),
    };
    Item::Unreadable(Arc::new(Unreadable::new(object, error)))
}
