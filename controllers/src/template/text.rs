//! The JSON text of a pod template, compared by value: `1Gi` equals `1073741824`.
//!
//! The text keeps each quantity's notation, since template hashes are computed from it.

use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use api::schema::{Shape, Type, type_named};
use api::values::quantity::{Format, Quantity};
use ring::digest::{SHA256, digest};
use serde_json::Value;

/// A pod template, or a ControllerRevision's patch that holds one, as JSON with sorted keys.
#[derive(Debug, Clone, Default)]
pub struct Text {
    json: Arc<str>,
    /// Of the JSON with all quantities in one notation. Computed when texts differ, and much smaller
    /// than a second text.
    digest: OnceLock<Box<[u8]>>,
}

impl Text {
    fn digest(&self) -> &[u8] {
        self.digest.get_or_init(|| {
            let mut value: Value = serde_json::from_str(&self.json).unwrap_or_default();
            let is_patch = value.pointer("/spec/template").is_some();
            let template = value.pointer_mut(if is_patch { "/spec/template" } else { "" });
            if let (Some(template), Some(of)) = (template, type_named("core/v1.PodTemplateSpec")) {
                normalize_fields(template, of);
            }
            digest(&SHA256, value.to_string().as_bytes())
                .as_ref()
                .into()
        })
    }
}

impl From<&Value> for Text {
    fn from(value: &Value) -> Self {
        Self {
            json: value.to_string().into(),
            digest: OnceLock::new(),
        }
    }
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        &self.json
    }
}

impl PartialEq for Text {
    fn eq(&self, other: &Self) -> bool {
        self.json == other.json || self.digest() == other.digest()
    }
}

fn normalize_fields(value: &mut Value, of: &Type) {
    for (name, value) in value.as_object_mut().into_iter().flatten() {
        if let Some(field) = of.field(name) {
            normalize(value, &field.shape);
        }
    }
}

fn normalize(value: &mut Value, shape: &Shape) {
    match (shape, value) {
        (Shape::Quantity, Value::String(text)) => {
            if let Ok(quantity) = Quantity::parse(text) {
                *text = quantity.in_format(Format::DecimalExponent).to_string();
            }
        }
        (Shape::Struct(of), value) => normalize_fields(value, of),
        (Shape::List(list), Value::Array(items)) => {
            items
                .iter_mut()
                .for_each(|item| normalize(item, &list.item));
        }
        (Shape::Map(map), Value::Object(items)) => {
            items
                .values_mut()
                .for_each(|item| normalize(item, &map.item));
        }
        _ => {}
    }
}
