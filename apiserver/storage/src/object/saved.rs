//! An object in a checkpoint of the watch cache: all that is needed to serve and index it without parsing.

use std::sync::Arc;

use api::resources::Label;

use super::{Object, Selectable};
use crate::compression::{Dictionaries, SavedJson};
use crate::indexed;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SavedObject {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(message, required, tag = "3")]
    json: SavedJson,
    /// Only for resources with an indexed field.
    #[prost(message, optional, tag = "4")]
    selectable: Option<SavedSelectable>,
    #[prost(bool, tag = "5")]
    is_converted: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct SavedSelectable {
    #[prost(string, tag = "1")]
    text: String,
    /// Little-endian, so that they are read with one allocation.
    #[prost(bytes = "vec", tag = "2")]
    ends: Vec<u8>,
    #[prost(uint64, tag = "3")]
    labels: u64,
}

impl SavedObject {
    /// The object must be readable.
    pub(crate) fn new(
        key: &str,
        object: &Object,
        labels: &'static [Label],
        dictionaries: &mut Dictionaries,
    ) -> Self {
        let selectable = indexed(labels).map(|_| object.selectable(labels));
        Self {
            key: key.to_string(),
            revision: object.revision,
            is_converted: object.is_converted(),
            json: dictionaries.save(&object.json),
            selectable: selectable.map(|found| SavedSelectable {
                text: found.text.to_string(),
                ends: found
                    .ends
                    .iter()
                    .flat_map(|end| end.to_le_bytes())
                    .collect(),
                labels: found.labels as u64,
            }),
        }
    }

    /// The object with its key; none if it is malformed.
    pub(crate) fn load(
        self,
        known: &'static [Label],
        dictionaries: &mut Dictionaries,
    ) -> Option<(Arc<str>, Arc<Object>)> {
        let mut object = Object::new(self.revision, "").converted(self.is_converted);
        object.json = dictionaries.load(self.json)?;
        if let Some(saved) = self.selectable {
            let (ends, _) = saved.ends.as_chunks();
            let selectable = Selectable {
                text: saved.text.into(),
                ends: ends.iter().copied().map(u32::from_le_bytes).collect(),
                labels: usize::try_from(saved.labels).ok()?,
                known,
            };
            object.selectable = Box::new(selectable).into();
        }
        Some((self.key.into(), Arc::new(object)))
    }
}
