//! Turns compact streams into the JSON events of a plain watch, so that an informer decodes both alike.

use std::collections::HashMap;

use crate::record::{DELETED, Line};
use crate::{Blocks, Error, Kind, Projection};

const METADATA_START: &str = r#"{"metadata":{"#;
const INITIAL_EVENTS_END: &str =
    r#"{"metadata":{"annotations":{"k8s.io/initial-events-end":"true"}}}"#;

/// The client's state of one watch, across its connections.
pub struct Expander {
    has_deltas: bool,
    /// The text of each object, which its next delta refers to.
    bases: HashMap<Box<str>, Box<str>>,
    /// Servers batch differently, so the first block of a resumed watch may repeat changes up to this revision.
    resumed_from: u64,
    blocks: Blocks,
    /// The remaining records of the current block, in reverse order.
    lines: Vec<String>,
}

impl Expander {
    /// One that has no objects.
    pub fn new(projection: &Projection) -> Self {
        Self {
            has_deltas: projection.has_deltas,
            bases: HashMap::new(),
            resumed_from: 0,
            blocks: Blocks::default(),
            lines: Vec::new(),
        }
    }

    /// Prepares for a response that resumes from a revision. With `None`, it forgets all objects.
    pub fn restart(&mut self, resumed_from: Option<u64>) {
        if resumed_from.is_none() {
            self.bases.clear();
        }
        self.resumed_from = resumed_from.unwrap_or_default();
        self.blocks = Blocks::default();
        self.lines.clear();
    }

    /// Appends received bytes.
    pub fn add(&mut self, data: &[u8]) {
        self.blocks.add(data);
    }

    /// The next event; `None` if it needs more bytes.
    ///
    /// # Errors
    ///
    /// If the client must list again.
    pub fn next_event(&mut self) -> Result<Option<String>, Error> {
        loop {
            while let Some(line) = self.lines.pop() {
                let line = Line::parse(&line).ok_or(Error::Malformed)?;
                if line.revision > self.resumed_from {
                    return self.expand(&line).map(Some);
                }
            }
            let Some(block) = self.blocks.next_block()? else {
                return Ok(None);
            };
            if block.kind == Kind::Bookmark {
                return Ok(Some(event("BOOKMARK", block.revision, INITIAL_EVENTS_END)));
            }
            self.lines = block.records()?.lines().rev().map(String::from).collect();
        }
    }

    fn expand(&mut self, line: &Line<'_>) -> Result<String, Error> {
        let base = self.bases.remove(line.key).unwrap_or_default();
        let text = line.apply(&base)?;
        let event = event(line.event, line.revision, &text);
        if self.has_deltas && line.event != DELETED {
            self.bases.insert(line.key.into(), text.into());
        }
        Ok(event)
    }
}

fn event(kind: &str, revision: u64, object: &str) -> String {
    match object.strip_prefix(METADATA_START) {
        Some(rest) => format!(
            r#"{{"type":"{kind}","object":{METADATA_START}"resourceVersion":"{revision}",{rest}}}"#
        ),
        // Only a direct write to the store makes an object without metadata.
        None => format!(r#"{{"type":"{kind}","object":{object}}}"#),
    }
}
