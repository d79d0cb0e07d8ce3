//! What a client is told about its request has a bound. Upstream tells all, but there may be a complaint
//! for each pair of elements, and each may show a long key or a whole list: gigabytes for one request.

use std::ops::{Deref, DerefMut};

/// So many bytes are collected, and one more element. Only abuse gets there.
pub const BYTES_MAX: usize = 256 * 1024;

/// Something that is told.
pub trait Told {
    /// The length of its texts.
    fn bytes(&self) -> usize;
}

impl Told for String {
    fn bytes(&self) -> usize {
        self.len()
    }
}

/// A list that takes nothing more once it has [`BYTES_MAX`]. The first element always fits, so it is empty
/// only if there was nothing to tell.
#[derive(Debug)]
pub struct Bounded<T> {
    items: Vec<T>,
    bytes: usize,
}

impl<T: Told> Bounded<T> {
    /// Adds an element, which is made only if there is room.
    pub fn add(&mut self, make: impl FnOnce() -> T) {
        self.extend(std::iter::once_with(make));
    }

    /// Adds elements, and asks for none that there is no room for.
    pub fn extend(&mut self, items: impl IntoIterator<Item = T>) {
        let mut items = items.into_iter();
        while !self.is_full()
            && let Some(item) = items.next()
        {
            self.bytes += item.bytes();
            self.items.push(item);
        }
    }

    /// Whether further elements are dropped, so that nobody need look for them.
    pub fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    /// All that it took.
    pub fn into_vec(self) -> Vec<T> {
        self.items
    }
}

impl<T> Default for Bounded<T> {
    fn default() -> Self {
        Self {
            items: Vec::new(),
            bytes: 0,
        }
    }
}

impl<T> Deref for Bounded<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.items
    }
}

impl<T> DerefMut for Bounded<T> {
    fn deref_mut(&mut self) -> &mut [T] {
        &mut self.items
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_made_once_it_is_full() {
        let mut told = Bounded::default();
        told.extend(std::iter::repeat("x".repeat(1024)));
        told.add(|| unreachable!("there is no room"));
        assert_eq!(told.len(), BYTES_MAX / 1024);
    }

    #[test]
    fn the_first_fits_whatever_its_size() {
        let mut told = Bounded::default();
        told.add(|| "x".repeat(2 * BYTES_MAX));
        assert_eq!(told.len(), 1);
    }
}
