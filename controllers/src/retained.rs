//! Controller state that lives as long as the process, like the informers, and so outlasts terms of leadership.

use std::any::Any;
use std::sync::{Arc, Mutex};

use seams::{Tasks, lock};

/// At most one value of each type.
#[derive(Clone)]
pub(crate) struct Retained {
    values: Arc<Mutex<Vec<Arc<dyn Any + Send + Sync>>>>,
    /// Owns the tasks that maintain the values.
    pub(crate) tasks: Tasks,
}

impl Retained {
    pub(crate) fn new(tasks: &Tasks) -> Self {
        Self {
            values: Arc::default(),
            tasks: tasks.clone(),
        }
    }

    /// `init` must not ask for another value.
    pub(crate) fn get_or_init<T: Any + Send + Sync>(&self, init: impl FnOnce() -> T) -> Arc<T> {
        let mut values = lock(&self.values);
        let found = values.iter().find_map(|one| one.clone().downcast().ok());
        found.unwrap_or_else(|| {
            let value = Arc::new(init());
            values.push(value.clone());
            value
        })
    }
}
