//! Finding damage in an engine, and passing the finding to the member's repair.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{Notify, watch};

use super::{Engine, EngineError, Space};

/// The bytes that one step of a scan reads.
const STEP_BYTES: usize = 4 << 20;

/// What a failed read says about the stored bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// Nothing: a bad sector fails as a disk that is away for a moment does.
    Unreadable,
    /// A file is missing, or fails its checksum.
    BadFile,
    /// The files are readable, and what they hold is wrong.
    BadContents,
}

/// A reason to want another copy of the database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) evidence: Evidence,
    pub(crate) detail: String,
}

impl EngineError {
    /// `None` unless another copy of the data may help.
    pub(crate) fn finding(&self) -> Option<Finding> {
        let evidence = match self {
            EngineError::Corrupt { .. } => Evidence::BadContents,
            EngineError::Rocks { message, .. } => evidence_in(message)?,
            _ => return None,
        };
        let detail = self.to_string();
        Some(Finding { evidence, detail })
    }

    /// Whether stored bytes are wrong, missing or unreadable.
    pub(crate) fn is_damage(&self) -> bool {
        self.finding().is_some()
    }
}

/// RocksDB's errors are text only.
fn evidence_in(message: &str) -> Option<Evidence> {
    let has = |text: &str| message.contains(text);
    // First, because RocksDB calls it corruption if it cannot reach a table when it opens.
    if seams::names_passing_error(message) {
        let reads = [
            "While pread",
            "While read",
            "for random read",
            "stat a file",
        ];
        let is_read = has("Input/output error") && reads.into_iter().any(has);
        return is_read.then_some(Evidence::Unreadable);
    }
    let is_missing = has("No such file") && (has(".sst") || has("MANIFEST"));
    (message.starts_with("Corruption") || is_missing).then_some(Evidence::BadFile)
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
    found: watch::Sender<Option<Finding>>,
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

    /// Declares the database unusable until it is replaced, or can be read again.
    pub(crate) fn report(&self, finding: Finding) {
        self.found.send_modify(|found| {
            found.get_or_insert(finding);
        });
    }

    /// For work that may outlast the database that is live now: its report counts only for that one.
    pub(crate) fn reporter(&self) -> impl FnOnce(Finding) {
        let replacements = self.replacements.load(Ordering::Acquire);
        move |finding| {
            if self.replacements.load(Ordering::Acquire) == replacements {
                self.report(finding);
            }
        }
    }

    /// Notes that the database was replaced, or can be read again.
    pub(crate) fn clear(&self) {
        self.replacements.fetch_add(1, Ordering::AcqRel);
        self.found.send_replace(None);
    }

    pub(crate) fn finding(&self) -> Option<Finding> {
        self.found.borrow().clone()
    }

    pub(crate) fn detail(&self) -> Option<String> {
        Some(self.finding()?.detail)
    }

    pub(crate) async fn reported(&self) {
        // The sender lives as long as `self`.
        let _ = self.found.subscribe().wait_for(Option::is_some).await;
    }

    pub(crate) async fn cleared(&self) {
        let _ = self.found.subscribe().wait_for(Option::is_none).await;
    }
}

#[cfg(test)]
mod tests {
    use super::Evidence::{BadFile, Unreadable};
    use super::*;

    #[test]
    fn an_error_of_the_system_is_no_evidence_of_a_bad_file() {
        for (message, evidence) in [
            ("Corruption: block checksum mismatch", Some(BadFile)),
            ("IO error: No such file or directory: 9.sst", Some(BadFile)),
            (
                "IO error: While pread: Input/output error",
                Some(Unreadable),
            ),
            (
                "Corruption: While read: Input/output error",
                Some(Unreadable),
            ),
            ("Corruption: IO error: 9.sst: Too many open files", None),
            ("IO error: While fsync: Input/output error", None),
        ] {
            assert_eq!(evidence_in(message), evidence, "{message}");
        }
    }
}
