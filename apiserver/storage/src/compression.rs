//! In-memory compression of cached JSON.
//!
//! Neighbours in key order are mostly replicas of one template, or events about them. An object is therefore held as
//! an LZ4 block whose dictionary is the JSON of an earlier one. Clients and the store never see this form.

mod saved;

use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use lz4_flex::block::{compress_with_dict, decompress_with_dict};
use seams::lock;

pub(super) use saved::{Dictionaries, SavedJson};

/// Smaller objects gain nothing, and larger ones exceed LZ4's window.
const LENGTHS: RangeInclusive<usize> = 256..=64 << 10;
/// The dictionary is renewed after this many objects, since they drift away from it.
const DICTIONARY_USES: usize = 64;

/// The JSON of one object.
#[derive(Debug)]
pub(super) struct Json {
    len: usize,
    form: Mutex<Form>,
}

#[derive(Debug)]
enum Form {
    /// No [`Compressor`] has seen it.
    Plain(Bytes),
    Dictionary(Arc<Bytes>),
    Compressed {
        dictionary: Arc<Bytes>,
        block: Box<[u8]>,
    },
}

impl Json {
    pub(super) fn new(bytes: Bytes) -> Self {
        Self {
            len: bytes.len(),
            form: Mutex::new(Form::Plain(bytes)),
        }
    }

    /// The uncompressed length.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn bytes(&self) -> Bytes {
        match &*lock(&self.form) {
            Form::Plain(bytes) => bytes.clone(),
            Form::Dictionary(bytes) => Bytes::clone(bytes),
            Form::Compressed { dictionary, block } => {
                decompress_with_dict(block, self.len, dictionary)
                    .expect("the block was compressed with this dictionary")
                    .into()
            }
        }
    }

    #[cfg(test)]
    pub(super) fn held_bytes(&self) -> usize {
        match &*lock(&self.form) {
            Form::Compressed { block, .. } => block.len(),
            _ => self.len,
        }
    }
}

/// Compresses objects that it is given in key order.
#[derive(Default)]
pub(super) struct Compressor {
    dictionary: Option<Arc<Bytes>>,
    uses: usize,
}

impl Compressor {
    /// An object is tried only once. In later passes it supplies the dictionary for its successors.
    pub(super) fn visit(&mut self, json: &Json) {
        if !LENGTHS.contains(&json.len) {
            return;
        }
        let mut form = lock(&json.form);
        if let Form::Plain(bytes) = &*form {
            *form = self.compress(bytes).unwrap_or_else(|| {
                self.uses = 0;
                Form::Dictionary(Arc::new(bytes.clone()))
            });
        }
        if let Form::Dictionary(dictionary) | Form::Compressed { dictionary, .. } = &*form {
            self.dictionary = Some(dictionary.clone());
        }
    }

    fn compress(&mut self, bytes: &[u8]) -> Option<Form> {
        self.uses += 1;
        // A dictionary outlives its own object, so a small object must not keep a large one.
        let is_usable = |dictionary: &Arc<Bytes>| {
            dictionary.len() <= 2 * bytes.len() && self.uses <= DICTIONARY_USES
        };
        let dictionary = self.dictionary.take().filter(is_usable)?;
        let block = compress_with_dict(bytes, &dictionary);
        (block.len() <= bytes.len() / 2).then(|| Form::Compressed {
            dictionary,
            block: block.as_slice().into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use sha2::{Digest, Sha256};

    use super::*;

    fn noise(seed: usize, len: usize) -> Vec<u8> {
        (0..)
            .flat_map(|at| Sha256::digest(format!("{seed}/{at}")))
            .take(len)
            .collect()
    }

    /// The bytes that each text holds after two passes.
    fn compressed(texts: &[Vec<u8>]) -> Vec<usize> {
        let all = Vec::from_iter(texts.iter().map(|text| Json::new(text.clone().into())));
        for step in [2, 1] {
            let mut compressor = Compressor::default();
            all.iter()
                .step_by(step)
                .for_each(|json| compressor.visit(json));
        }
        assert!(
            all.iter()
                .zip(texts)
                .all(|(json, text)| json.bytes() == text)
        );
        all.iter().map(Json::held_bytes).collect()
    }

    #[test]
    fn replicas_share_their_template() {
        let replicas = Vec::from_iter((1..=500).map(|at| [noise(at, 40), noise(0, 3960)].concat()));
        assert!(compressed(&replicas).iter().sum::<usize>() < 500 * 400);
    }

    #[test]
    fn unrelated_tiny_and_huge_objects_stay_plain() {
        let texts = [
            noise(1, 900),
            noise(2, 900),
            vec![],
            vec![0; 255],
            vec![0; 1 << 20],
        ];
        assert_eq!(compressed(&texts), texts.each_ref().map(Vec::len));
    }

    #[test]
    fn a_small_object_keeps_no_large_dictionary() {
        assert_eq!(compressed(&[noise(1, 4000), noise(1, 400)]), [4000, 400]);
    }
}
