//! Informers that are needed only for a while, such as those of the kinds that a quota names.

use std::ops::Deref;

use super::{Informer, Informers, Source};
use crate::key::View;

/// A shared informer that ends when it is dropped, unless others still use it.
pub struct Borrowed<V> {
    informer: Informer<V>,
    from: Informers,
}

impl Informers {
    /// As [`Self::of_resource`], for as long as the result lives. [`Self::synced`] waits for it only
    /// after [`Self::include`].
    pub fn borrow_resource<V: View>(
        &self,
        group: &str,
        version: &str,
        resource: &str,
    ) -> Borrowed<V> {
        let source = Source::metadata(group, version, resource);
        Borrowed {
            informer: self.find_or_start(source, |known| known.borrowers += 1),
            from: self.clone(),
        }
    }
}

impl<V> Deref for Borrowed<V> {
    type Target = Informer<V>;

    fn deref(&self) -> &Informer<V> {
        &self.informer
    }
}

impl<V> Drop for Borrowed<V> {
    fn drop(&mut self) {
        self.from
            .release(&self.informer.shared, |known| known.borrowers -= 1);
    }
}
