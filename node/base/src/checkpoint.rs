//! A small value that survives restarts in a JSON file.

use std::io;
use std::sync::{Arc, Mutex};

use seams::{Tasks, lock};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::context::Context;
use crate::state_file::StateFile;

/// A value that is loaded on first use and written atomically when it changes. A missing file is
/// the default value; an unreadable one is an error.
pub struct Checkpoint<T> {
    file: Arc<File<T>>,
    tasks: Tasks,
}

struct File<T> {
    stored: StateFile<T>,
    value: Mutex<Option<T>>,
}

impl<T> Checkpoint<T>
where
    T: Clone + Default + PartialEq + Serialize + DeserializeOwned + Send + 'static,
{
    /// The file is `checkpoints/NAME.json` in the root directory.
    pub fn new(ctx: &Context, name: &str) -> Self {
        let file = File {
            stored: StateFile::new(ctx.config.checkpoints_dir().join(format!("{name}.json"))),
            value: Mutex::new(None),
        };
        Self {
            file: Arc::new(file),
            tasks: ctx.tasks.clone(),
        }
    }

    /// Applies a function to the value. A change takes effect only once it is on disk.
    pub async fn update<R: Send + 'static>(
        &self,
        change: impl FnOnce(&mut T) -> R + Send + 'static,
    ) -> io::Result<R> {
        let file = self.file.clone();
        self.tasks.blocking(move || file.update(change)).await
    }

    /// Stores a value, also in place of an unreadable file.
    pub async fn replace(&self, value: T) -> io::Result<()> {
        let file = self.file.clone();
        let store = move || file.store(&mut lock(&file.value), value);
        self.tasks.blocking(store).await
    }
}

impl<T: Clone + Default + PartialEq + Serialize + DeserializeOwned> File<T> {
    fn update<R>(&self, change: impl FnOnce(&mut T) -> R) -> io::Result<R> {
        let mut cached = lock(&self.value);
        let stored = match &mut *cached {
            Some(stored) => stored,
            empty => empty.insert(self.stored.read()?.unwrap_or_default()),
        };
        let mut value = stored.clone();
        let result = change(&mut value);
        self.store(&mut cached, value)?;
        Ok(result)
    }

    fn store(&self, cached: &mut Option<T>, value: T) -> io::Result<()> {
        if cached.as_ref() != Some(&value) {
            self.stored.write_synced(&value)?;
            *cached = Some(value);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn open(path: std::path::PathBuf) -> File<u32> {
        File {
            stored: StateFile::new(path),
            value: Mutex::new(None),
        }
    }

    #[test]
    fn the_value_survives_and_damage_is_an_error() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("checkpoints/count.json");
        assert_eq!(open(path.clone()).update(|count| *count).unwrap(), 0);
        assert!(!path.exists());
        open(path.clone()).update(|count| *count = 7).unwrap();
        assert_eq!(open(path.clone()).update(|count| *count).unwrap(), 7);
        fs::write(&path, "{").unwrap();
        assert!(open(path).update(|count| *count).is_err());
    }

    #[test]
    fn a_change_that_cannot_be_written_has_no_effect() {
        let root = tempfile::tempdir().unwrap();
        let file = open(root.path().join("count.json"));
        fs::create_dir(root.path().join("count.json.tmp")).unwrap();
        assert!(file.update(|count| *count = 7).is_err());
        assert_eq!(file.update(|count| *count).unwrap(), 0);
    }
}
