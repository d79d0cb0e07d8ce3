//! Decodes events and lists so that an object which a view cannot read costs that object alone.
//!
//! Repairing JSON is left to [`crate::lenient`].

use std::borrow::Cow;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use seams::Tasks;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Result, Value};

use crate::json::{from_str, from_value, without_position};
use crate::lenient;
use crate::meta::MetaFields;
use crate::object::{Decode, Object};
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
        let mut metadata = from_value(metadata.clone()).unwrap_or_else(|_| ObjectMeta {
            name: text("name"),
            namespace: text("namespace"),
            uid: text("uid"),
            resource_version: text("resourceVersion"),
            ..ObjectMeta::default()
        });
        metadata.managed_fields = None;
        Self {
            metadata,
            object,
            error,
        }
    }
}

/// An object of an event or a list.
pub(super) enum Item {
    Read(Arc<dyn Object>),
    Unreadable(Arc<Unreadable>),
}

impl Object for Item {
    fn object_meta(&self) -> &dyn MetaFields {
        match self {
            Self::Read(object) => object.object_meta(),
            Self::Unreadable(object) => &object.metadata,
        }
    }
}

/// Decodes the responses of one informer.
pub(super) struct Decoder<'a> {
    pub(super) decode: Decode,
    /// Counts the panics of `decode`.
    pub(super) tasks: &'a Tasks,
}

impl Decoder<'_> {
    /// Decodes one line of a watch. It fails only if that is no event.
    pub(super) fn event(&self, bytes: &[u8]) -> Result<Event<Item>> {
        let json = text(bytes);
        if let Some(event) = self.plain_event(&json) {
            return Ok(event);
        }
        let event: Event<Value> = from_value(lenient::repaired(json.as_bytes())?)?;
        Ok(event.map(|object| self.repaired_item(object)))
    }

    /// Decodes a page of a list. It fails only if that is no list.
    pub(super) fn page(&self, bytes: &[u8]) -> Result<Page<Item>> {
        let json = text(bytes);
        if let Some(page) = self.plain_page(&json) {
            return Ok(page);
        }
        let Page { metadata, items } = from_value(lenient::repaired(json.as_bytes())?)?;
        let items = items.into_iter().map(|item| self.repaired_item(item));
        let items = items.collect();
        Ok(Page { metadata, items })
    }

    fn plain_event(&self, json: &str) -> Option<Event<Item>> {
        match split_compact_event(json).or_else(|| split_event(json))? {
            ("ADDED", object) => self.plain_item(object).map(Event::Added),
            ("MODIFIED", object) => self.plain_item(object).map(Event::Modified),
            ("DELETED", object) => self.plain_item(object).map(Event::Deleted),
            ("BOOKMARK", object) => from_str(object).ok().map(Event::Bookmark),
            ("ERROR", object) => from_str(object).ok().map(Event::Error),
            _ => None,
        }
    }

    fn plain_page(&self, json: &str) -> Option<Page<Item>> {
        let Page::<&RawValue> { metadata, items } = serde_json::from_str(json).ok()?;
        let items = items.iter().map(|item| self.plain_item(item.get()));
        let items = items.collect::<Option<_>>()?;
        Some(Page { metadata, items })
    }

    fn plain_item(&self, json: &str) -> Option<Item> {
        let decoded = self.tasks.isolate_call(TASK, || (self.decode)(json));
        decoded.ok()?.ok().map(Item::Read)
    }

    fn repaired_item(&self, object: Value) -> Item {
        let json = object.to_string();
        let error = match self.tasks.isolate_call(TASK, || (self.decode)(&json)) {
            Ok(Ok(view)) => return Item::Read(view),
            Ok(Err(error)) => without_position(error).to_string(),
            Err(panic) => panic.to_string(),
        };
        Item::Unreadable(Arc::new(Unreadable::new(object, error)))
    }
}

/// Replaces invalid UTF-8, as Go's decoder does. `from_utf8` is the faster check for valid text.
fn text(bytes: &[u8]) -> Cow<'_, str> {
    str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

/// The type and object of an event as API servers format it, without scanning the object.
fn split_compact_event(json: &str) -> Option<(&str, &str)> {
    let (kind, rest) = json.strip_prefix(r#"{"type":""#)?.split_once('"')?;
    let object = rest.strip_prefix(r#","object":"#)?.strip_suffix('}')?;
    Some((kind, object))
}

/// The type and object of an event with any spacing and field order.
fn split_event(json: &str) -> Option<(&str, &str)> {
    #[derive(Deserialize)]
    struct Envelope<'a> {
        r#type: &'a str,
        #[serde(borrow)]
        object: &'a RawValue,
    }
    let envelope: Envelope = serde_json::from_str(json).ok()?;
    Some((envelope.r#type, envelope.object.get()))
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ConfigMap;

    use super::*;
    use crate::object::downcast_ref;

    #[test]
    fn every_layout_yields_the_object_without_managed_fields() {
        let tasks = &Tasks::new(seams::Threads::Simulated);
        let decode = crate::object::decode::<ConfigMap>;
        let decoder = Decoder { decode, tasks };
        let invalid = "invalid type: integer `1`, expected a string";
        for (value, expected) in [(r#""x""#, None), ("1", Some(invalid))] {
            let metadata = r#"{"name":"a","managedFields":[{"manager":"m"}]}"#;
            let object = format!(r#"{{"metadata":{metadata},"data":{{"k":{value}}}}}"#);
            let list = format!(r#"{{"items":[{object}]}}"#);
            let mut items = decoder.page(list.as_bytes()).unwrap().items;
            for line in [
                format!(r#"{{"type":"ADDED","object":{object}}}"#),
                format!(r#"{{"type":"DELETED","object":{object},"more":{{}}}}"#),
                format!(r#"{{ "object": {object}, "type": "MODIFIED" }}"#),
            ] {
                let event = decoder.event(line.as_bytes()).unwrap();
                event.map(|item| items.push(item));
            }
            assert_eq!(items.len(), 4);
            for item in &items {
                let (metadata, error) = match item {
                    Item::Read(object) => (&downcast_ref::<ConfigMap>(&**object).metadata, None),
                    Item::Unreadable(object) => (&object.metadata, Some(&*object.error)),
                };
                assert_eq!((&*item.key().name, error), ("a", expected));
                assert!(metadata.managed_fields.is_none());
            }
        }
        assert!(decoder.event(br#"{"type":"ADDED","object":{}"#).is_err());
    }
}
