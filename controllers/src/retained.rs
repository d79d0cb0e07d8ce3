//! Controller state that lives as long as the process, like the informers, and so outlasts terms of leadership.

use std::any::Any;
use std::sync::{Arc, Mutex};

use seams::lock;

/// At most one value of each type.
#[derive(Clone, Default)]
pub(crate) struct Retained(Arc<Mutex<Vec<Arc<dyn Any + Send + Sync>>>>);

impl Retained {
    pub(crate) fn get_or_init<T: Any + Send + Sync>(&self, init: impl FnOnce() -> T) -> Arc<T> {
        let mut values = lock(&self.0);
        let found = values.iter().find_map(|one| one.clone().downcast().ok());
        found.unwrap_or_else(|| {
            let value = Arc::new(init());
            values.push(value.clone());
            value
        })
    }
}
