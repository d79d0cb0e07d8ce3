//! A fair semaphore for each key, such as a pod or a namespace. It exists only while it is in use.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use seams::lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

#[derive(Default)]
pub(crate) struct KeyedSemaphore(Mutex<BTreeMap<String, Weak<Semaphore>>>);

impl KeyedSemaphore {
    /// Waits for one of the key's `permits`. A new number applies once the key has been idle.
    pub(crate) async fn acquire(&self, key: &str, permits: usize) -> OwnedSemaphorePermit {
        let permit = self.semaphore(key, permits).acquire_owned().await;
        permit.expect("the semaphore is never closed")
    }

    fn semaphore(&self, key: &str, permits: usize) -> Arc<Semaphore> {
        let mut all = lock(&self.0);
        if let Some(semaphore) = all.get(key).and_then(Weak::upgrade) {
            return semaphore;
        }
        all.retain(|_, one| one.strong_count() > 0);
        let semaphore = Arc::new(Semaphore::new(permits));
        all.insert(key.into(), Arc::downgrade(&semaphore));
        semaphore
    }
}
