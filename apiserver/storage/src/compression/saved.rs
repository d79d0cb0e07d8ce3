//! Compressed JSON in a checkpoint of the watch cache.
//!
//! In memory a dictionary outlives its object, and may be of another resource. In a checkpoint it is always an earlier
//! object of the same frame, so the file holds no bytes of deleted or excluded objects.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use seams::lock;

use super::{Compressor, Form, Json, LENGTHS};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SavedJson {
    /// An LZ4 block, or the text if there is no dictionary.
    #[prost(bytes = "vec", tag = "1")]
    bytes: Vec<u8>,
    /// An index into the frame's uncompressed texts.
    #[prost(uint32, optional, tag = "2")]
    dictionary: Option<u32>,
    #[prost(uint64, tag = "3")]
    len: u64,
}

/// The uncompressed texts of one frame, while it is written or read.
#[derive(Default)]
pub(crate) struct Dictionaries {
    texts: Vec<Arc<Bytes>>,
    /// For objects whose own dictionary is not among them.
    compressor: Compressor,
}

impl Dictionaries {
    pub(crate) fn save(&mut self, json: &Json) -> SavedJson {
        self.save_as_held(json).unwrap_or_else(|| {
            let copy = Json::new(json.bytes());
            self.compressor.visit(&copy);
            let saved = self.save_as_held(&copy);
            saved.unwrap_or_else(|| self.save_text(Arc::new(copy.bytes())))
        })
    }

    fn save_as_held(&mut self, json: &Json) -> Option<SavedJson> {
        match &*lock(&json.form) {
            Form::Plain(_) => None,
            Form::Dictionary(text) => Some(self.save_text(text.clone())),
            Form::Compressed { dictionary, block } => {
                let at = self
                    .texts
                    .iter()
                    .rposition(|text| Arc::ptr_eq(text, dictionary))?;
                Some(SavedJson {
                    bytes: block.to_vec(),
                    dictionary: Some(u32::try_from(at).ok()?),
                    len: json.len as u64,
                })
            }
        }
    }

    fn save_text(&mut self, text: Arc<Bytes>) -> SavedJson {
        let bytes = text.to_vec();
        self.texts.push(text);
        SavedJson {
            len: bytes.len() as u64,
            bytes,
            dictionary: None,
        }
    }

    /// None if the dictionary is missing. Blocks are not decompressed: the frame's checksum covers them.
    pub(crate) fn load(&mut self, saved: SavedJson) -> Option<Json> {
        let len = usize::try_from(saved.len).ok()?;
        let form = match saved.dictionary {
            Some(at) => Form::Compressed {
                dictionary: self.texts.get(at as usize)?.clone(),
                block: saved.bytes.into(),
            },
            None => {
                let text = Arc::new(Bytes::from(saved.bytes));
                self.texts.push(text.clone());
                match LENGTHS.contains(&len) {
                    true => Form::Dictionary(text),
                    false => Form::Plain(Bytes::clone(&text)),
                }
            }
        };
        let form = Mutex::new(form);
        Some(Json { len, form })
    }
}
