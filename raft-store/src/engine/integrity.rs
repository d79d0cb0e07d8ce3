//! Finding damage in an engine, and passing the finding to the member's repair.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{Notify, watch};

use super::{Engine, EngineError, Space};

/// The bytes that one step of a scan reads.
const STEP_BYTES: usize = 4 << 20;

impl EngineError {
    /// Whether stored bytes are wrong, missing or unreadable, so that another copy of the data would help.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            EngineError::Corrupt { .. } => true,
            // RocksDB's errors are text only.
            EngineError::Rocks { message, .. } => {
                let has = |text: &str| message.contains(text);
                message.starts_with("Corruption")
                    || has("Input/output error") && (has("While pread") || has("While read"))
                    || has("No such file") && (has(".sst") || has("MANIFEST"))
            }
            _ => false,
        }
    }
}

/// Reads all of an engine in steps, which makes it check every block.
pub(crate) struct Scan {
    engine: Arc<dyn Engine>,
    spaces: &'static [Space],
    from: Vec<u8>,
}

impl Scan {
    pub(crate) fn new(engine: Arc<dyn Engine>) -> Scan {
        Scan {
            engine,
            spaces: &Space::ALL,
            from: Vec::new(),
        }
    }

    /// Returns the rest of the scan, if there is any. Blocks.
    pub(crate) fn step(mut self) -> Result<Option<Scan>, EngineError> {
        let engine = self.engine.clone();
        let mut bytes = 0;
        while let [space, rest @ ..] = self.spaces {
            let mut cursor = engine.cursor(*space);
            cursor.seek(&std::mem::take(&mut self.from));
            while let Some((key, value)) = cursor.entry()? {
                if bytes >= STEP_BYTES {
                    self.from = key.to_vec();
                    return Ok(Some(self));
                }
                bytes += key.len() + value.len();
                cursor.next();
            }
            self.spaces = rest;
        }
        Ok(None)
    }

    /// Takes all remaining steps. Blocks.
    pub(crate) fn finish(mut self) -> Result<(), EngineError> {
        while let Some(rest) = self.step()? {
            self = rest;
        }
        Ok(())
    }
}

/// What is known about damage to a member's live database. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Damage {
    suspected: Arc<Notify>,
    found: watch::Sender<Option<String>>,
    replacements: Arc<AtomicU64>,
}

impl Damage {
    /// Requests a scrub. One failed read is no proof: it may not recur, or be of a database that was replaced.
    pub(crate) fn suspect(&self) {
        self.suspected.notify_one();
    }

    pub(crate) async fn suspected(&self) {
        self.suspected.notified().await;
    }

    /// Declares the database unusable until it is replaced.
    pub(crate) fn report(&self, detail: impl ToString) {
        self.found.send_modify(|found| {
            found.get_or_insert_with(|| detail.to_string());
        });
    }

    /// For work that may outlast the database that is live now: its report counts only for that one.
    pub(crate) fn reporter<T: ToString>(&self) -> impl FnOnce(T) {
        let replacements = self.replacements.load(Ordering::Acquire);
        move |detail| {
            if self.replacements.load(Ordering::Acquire) == replacements {
                self.report(detail);
            }
        }
    }

    /// Notes that the database was replaced.
    pub(crate) fn clear(&self) {
        self.replacements.fetch_add(1, Ordering::AcqRel);
        self.found.send_replace(None);
    }

    pub(crate) fn detail(&self) -> Option<String> {
        self.found.borrow().clone()
    }

    pub(crate) async fn reported(&self) {
        // The sender lives as long as `self`.
        let _ = self.found.subscribe().wait_for(Option::is_some).await;
    }

    pub(crate) async fn cleared(&self) {
        let _ = self.found.subscribe().wait_for(Option::is_none).await;
    }
}
