//! Bounds on real work.
//!
//! Cost alone bounds neither time nor memory: comparing two nested lists costs by their length,
//! `replace` by its input, and a call on `dyn` values mostly costs 1. So everything that loops or
//! allocates also reports here. The limits are far above what expressions need that respect the
//! intent of their cost.

use std::collections::HashMap;
use std::sync::Arc;

use api::doc::{Id, Kind, Node};
use api::pattern::Pattern;

use crate::error::{Error, Result};
use crate::value::Value;

/// The steps of one evaluation. A step is about the visit of one value.
const CALL_STEPS: usize = 50_000_000;

/// The steps of all evaluations in a scope.
const SCOPE_STEPS: usize = 200_000_000;

/// The bytes that one evaluation allocates, together with the variables that its scope keeps.
const MAX_MEMORY: usize = 128 << 20;

const BYTES_PER_STEP: usize = 32;

/// Smaller lists and objects are searched without an index.
const INDEXED_FROM: usize = 24;

/// The number of computed patterns that are kept compiled.
const KEPT_PATTERNS: usize = 64;

#[derive(Default)]
pub(crate) struct Meter {
    pub(crate) steps: usize,
    step_limit: usize,
    pub(crate) memory: usize,
    /// The children of large containers, by document address and place. The children of a `Doc`
    /// are a linked list, but CEL charges 1 for `size()` and for an index.
    indexes: HashMap<(usize, Id), Arc<[Id]>>,
    patterns: Vec<Pattern>,
}

impl Meter {
    pub(crate) fn started() -> Self {
        let mut meter = Self::default();
        meter.start(0);
        meter
    }

    /// Begins an evaluation, beside which some memory is in use.
    pub(crate) fn start(&mut self, memory: usize) {
        self.step_limit = self.steps.saturating_add(CALL_STEPS).min(SCOPE_STEPS);
        self.memory = memory;
    }

    /// Fails if either limit is exceeded, also by earlier calls.
    pub(crate) fn spend(&mut self, steps: usize) -> Result<()> {
        self.steps = self.steps.saturating_add(steps);
        if self.steps > self.step_limit || self.memory > MAX_MEMORY {
            return Err(Error::CostLimit);
        }
        Ok(())
    }

    pub(crate) fn scan(&mut self, bytes: usize) -> Result<()> {
        self.spend(1 + bytes / BYTES_PER_STEP)
    }

    pub(crate) fn allocate(&mut self, bytes: usize) -> Result<()> {
        self.memory = self.memory.saturating_add(bytes);
        self.scan(bytes)
    }

    pub(crate) fn allocate_values(&mut self, count: usize) -> Result<()> {
        self.allocate(count.saturating_mul(size_of::<Value<'_>>()))
    }

    /// The children of a large list in order, or of a large object sorted by key.
    pub(crate) fn index(&mut self, node: Node<'_>) -> Option<Arc<[Id]>> {
        node.children().nth(INDEXED_FROM)?;
        let place = (std::ptr::from_ref(node.doc()).addr(), node.id());
        let index = self.indexes.entry(place).or_insert_with(|| {
            let mut children: Vec<Node<'_>> = node.children().collect();
            if node.kind() == Kind::Object {
                children.sort_by_key(|child| child.key());
            }
            self.steps = self.steps.saturating_add(children.len());
            children.into_iter().map(Node::id).collect()
        });
        Some(index.clone())
    }

    /// Keeps a computed pattern alive, so that a loop compiles it once.
    pub(crate) fn keep(&mut self, pattern: &Pattern) {
        if self.patterns.len() < KEPT_PATTERNS && !self.patterns.contains(pattern) {
            self.patterns.push(pattern.clone());
        }
    }
}
