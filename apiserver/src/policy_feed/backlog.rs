//! The namespaces that are not up to date, and the pods that wait for them.
//!
//! A namespace catches up in passes, one turn per round. Changes during a pass are left to the next one, so a pass ends
//! however often the namespace changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use network_policy::SetId;

use super::compile::Compilation;
use super::pods::Pods;
use super::sets::Sets;
use super::turn::{Stopwatch, Turn};

/// Why a namespace needs a pass. The pass for a later cause settles the earlier ones too.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// Some of its sets lack changes.
    Members,
    /// Its sets may have outgrown the budget, or may fit again.
    Limits,
    Policies,
}

pub(super) enum Pass {
    /// The sets that are still to be refreshed.
    Refresh(Vec<SetId>),
    Compile(Box<Compilation>),
}

/// Keeps the pods that were bound to a node from starting before their namespace's changed policies are there.
#[derive(Clone, Copy)]
pub(super) struct Hold {
    /// The node's marks stay at this revision, which is before the pods were bound.
    pub(super) mark: u64,
    /// The node had no other pod of the namespace. It does not get the outdated policies, since a static pod would not
    /// wait for the mark.
    pub(super) is_first: bool,
}

/// The pending changes that one pass applies.
struct Due {
    /// The round of the earliest change.
    since: u64,
    cause: Cause,
    /// By node.
    holds: BTreeMap<String, Hold>,
}

#[derive(Default)]
pub(super) struct Backlog {
    running: BTreeMap<Arc<str>, (Due, Pass)>,
    next: BTreeMap<Arc<str>, Due>,
}

impl Backlog {
    pub(super) fn add(&mut self, namespace: Arc<str>, cause: Cause, round: u64) {
        let due = self.next.entry(namespace.clone()).or_insert(Due {
            since: round,
            cause,
            holds: BTreeMap::new(),
        });
        due.cause = due.cause.max(cause);
        // A compilation refreshes the sets that stay, so it need not wait for a refresh.
        if cause > Cause::Members
            && let Some((refresh, Pass::Refresh(_))) = self.running.get(&namespace)
        {
            due.since = refresh.since;
            self.running.remove(&namespace);
        }
    }

    /// Holds a node until the latest policies of a namespace are compiled, unless they already are.
    pub(super) fn hold(&mut self, namespace: &str, node: &str, hold: Hold) {
        let running = self.running.get_mut(namespace).map(|(due, _)| due);
        let mut latest_first = self.next.get_mut(namespace).into_iter().chain(running);
        if let Some(due) = latest_first.find(|due| due.cause == Cause::Policies) {
            due.holds.entry(node.into()).or_insert(hold).is_first |= hold.is_first;
        }
    }

    /// Starts the pass of each namespace that needs one and has none.
    pub(super) fn start(&mut self, mut pass: impl FnMut(&str, Cause) -> Pass) {
        let is_idle = |namespace: &Arc<str>, _: &mut Due| !self.running.contains_key(namespace);
        let ready: Vec<_> = self.next.extract_if(.., is_idle).collect();
        for (namespace, due) in ready {
            let pass = pass(&namespace, due.cause);
            self.running.insert(namespace, (due, pass));
        }
    }

    /// Gives each pass one turn. Returns the compilations that are done, which the caller must publish.
    pub(super) fn take_turns(
        &mut self,
        sets: &mut Sets,
        pods: &Pods,
        stopwatch: Stopwatch,
    ) -> Vec<(Arc<str>, Box<Compilation>)> {
        let done = self.running.extract_if(.., |namespace, (_, pass)| {
            pass.advance(namespace, sets, pods, Turn::new(stopwatch))
        });
        let compilations = done.filter_map(|(namespace, (_, pass))| match pass {
            Pass::Refresh(_) => None,
            Pass::Compile(compilation) => Some((namespace, compilation)),
        });
        compilations.collect()
    }

    /// The round of the earliest change that any namespace lacks.
    pub(super) fn oldest(&self) -> Option<u64> {
        self.all().map(|due| due.since).min()
    }

    /// Whether a namespace lacks a change up to a round.
    pub(super) fn is_behind(&self, namespace: &str, round: u64) -> bool {
        self.of(namespace).any(|due| due.since <= round)
    }

    /// The highest mark that a node may get.
    pub(super) fn held_mark(&self, node: &str) -> Option<u64> {
        let holds = self.all().filter_map(|due| due.holds.get(node));
        holds.map(|hold| hold.mark).min()
    }

    /// Whether a node may not begin to cover a namespace yet.
    pub(super) fn is_withheld(&self, namespace: &str, node: &str) -> bool {
        let mut holds = self.of(namespace).filter_map(|due| due.holds.get(node));
        holds.any(|hold| hold.is_first)
    }

    fn all(&self) -> impl Iterator<Item = &Due> {
        let running = self.running.values().map(|(due, _)| due);
        running.chain(self.next.values())
    }

    fn of(&self, namespace: &str) -> impl Iterator<Item = &Due> {
        let running = self.running.get(namespace).map(|(due, _)| due);
        running.into_iter().chain(self.next.get(namespace))
    }
}

impl Pass {
    /// Returns whether it is done.
    fn advance(&mut self, name: &Arc<str>, sets: &mut Sets, pods: &Pods, mut turn: Turn) -> bool {
        match self {
            Self::Refresh(ids) => {
                while let Some(id) = ids.pop_if(|_| turn.has_time()) {
                    sets.refresh(id, pods);
                }
                ids.is_empty()
            }
            Self::Compile(compilation) => compilation.advance(name, sets, pods, turn),
        }
    }
}
