//! What an object knows of its keys without looking at them. Validation and defaulting ask a pod for a thousand
//! fields, and mostly for those that it does not have.

/// A Bloom filter of 23 bits, and one bit that says whether a key may come twice: the three bytes that a cell has to
/// spare. Keys that are removed stay in it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Keys([u8; 3]);

const BITS: u32 = 23;
const REPEATS: u32 = 1 << BITS;

impl Keys {
    /// Takes in one more key.
    #[inline]
    pub(crate) fn add(&mut self, key: &[u8]) {
        let repeats = if self.may_have(key) { REPEATS } else { 0 };
        self.set(self.get() | bit(key) | repeats);
    }

    /// Somebody made sure that no key comes twice.
    pub(crate) fn mark_distinct(&mut self) {
        self.set(self.get() & !REPEATS);
    }

    /// False only if the key is not there.
    #[inline]
    pub(super) fn may_have(self, key: &[u8]) -> bool {
        self.get() & bit(key) != 0
    }

    /// False only if no key comes twice.
    pub(super) fn may_repeat(self) -> bool {
        self.get() & REPEATS != 0
    }

    fn get(self) -> u32 {
        let [low, middle, high] = self.0;
        u32::from_le_bytes([low, middle, high, 0])
    }

    fn set(&mut self, bits: u32) {
        let [bytes @ .., _] = bits.to_le_bytes();
        self.0 = bytes;
    }
}

#[inline]
fn bit(key: &[u8]) -> u32 {
    let last = key.last().copied().unwrap_or_default();
    let hash = u32::from(last) + 5 * u32::from(key.len().to_le_bytes()[0]);
    1 << (hash % BITS)
}

#[cfg(test)]
mod tests {
    use crate::doc::{Cell, Doc};

    #[test]
    fn keys_are_found_however_they_are_spelt_and_cost_no_room() {
        let doc = Doc::literal(r#"{"a":"first","":"empty","\u0062":"b","\u0061":"last"}"#);
        let found = ["a", "", "b", "c"].map(|key| doc.root().text(&[key]));
        assert_eq!(found, ["last", "empty", "b", ""]);
        assert_eq!(size_of::<Cell>(), 24);
    }
}
