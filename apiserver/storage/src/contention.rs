//! State that the concurrent writers of one key share on a server, such as a lock.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};

use seams::lock;

/// From this many keys on, the entries without a writer are removed.
const KEYS_MIN: usize = 64;

/// One `T` for each key, which lasts as long as a writer holds it.
#[derive(Default)]
pub struct Contended<T>(Mutex<HashMap<String, Weak<T>>>);

impl<T: Default> Contended<T> {
    /// The state that the other writers of `key` hold, or a new one.
    pub fn get(&self, key: &str) -> Arc<T> {
        let mut states = lock(&self.0);
        if let Some(state) = states.get(key).and_then(Weak::upgrade) {
            return state;
        }
        if states.len() >= KEYS_MIN {
            states.retain(|_, state| state.strong_count() > 0);
        }
        let state = Arc::default();
        states.insert(key.to_string(), Arc::downgrade(&state));
        state
    }
}
