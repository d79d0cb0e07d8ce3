//! The members of each distinct peer selector. A change is only logged; each set catches up when it is refreshed.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use network_policy::{Member, Message, SetId, SetSpec};

use super::change_log::{Change, ChangeLog, Entry};
use super::pods::{Pod, Pods, selects};
use super::turn::Turn;

/// The scope of sets that may select pods of any namespace.
const CLUSTER: &str = "*";

struct Set {
    spec: SetSpec,
    /// It has the changes up to this round.
    round: u64,
    /// The number of pods in the namespaces that it selects.
    candidates: usize,
    /// The number of pods per member: an address may be reused before its former pod is deleted.
    members: BTreeMap<Member, u32>,
    /// Members added (`true`) or removed since the last delta.
    changes: BTreeMap<Member, bool>,
    /// The namespaces whose policies use it, or will once they are compiled.
    users: BTreeSet<Arc<str>>,
    /// The message with all members.
    line: OnceCell<Bytes>,
}

/// The net change of one set.
pub(super) struct SetDelta {
    pub(super) id: SetId,
    pub(super) line: Bytes,
    pub(super) users: Vec<Arc<str>>,
}

#[derive(Default)]
pub(super) struct Sets {
    /// The number of the current round.
    pub(super) round: u64,
    /// Members that refreshes have added. The index resets it.
    pub(super) growth: usize,
    by_id: BTreeMap<SetId, Set>,
    /// By the only namespace that they can select, or [`CLUSTER`].
    by_scope: BTreeMap<String, BTreeSet<SetId>>,
    /// By scope. All sets of a scope without one are up to date.
    logs: BTreeMap<Arc<str>, ChangeLog>,
    changed: BTreeSet<SetId>,
}

impl Sets {
    /// Registers a user of a set, which is computed if it is new.
    pub(super) fn acquire(&mut self, id: SetId, spec: &SetSpec, user: &Arc<str>, pods: &Pods) {
        self.refresh(id, pods);
        let set = self.by_id.entry(id).or_insert_with(|| {
            self.by_scope
                .entry(scope(spec).into())
                .or_default()
                .insert(id);
            let set = Set::compute(spec, pods, self.round);
            // Encoded in the user's turn, and not when all its new sets are sent at once.
            set.line(id);
            set
        });
        set.users.insert(user.clone());
    }

    /// Drops a set with its last user.
    pub(super) fn release(&mut self, id: SetId, user: &str) {
        let Some(set) = self.by_id.get_mut(&id) else {
            return;
        };
        set.users.remove(user);
        if !set.users.is_empty() {
            return;
        }
        if let Some(ids) = self.by_scope.get_mut(scope(&set.spec)) {
            ids.remove(&id);
            if ids.is_empty() {
                self.by_scope.remove(scope(&set.spec));
            }
        }
        self.by_id.remove(&id);
    }

    pub(super) fn size(&self, id: SetId) -> usize {
        self.by_id.get(&id).map_or(0, |set| set.members.len())
    }

    /// Whether several namespaces use a set.
    pub(super) fn is_shared(&self, id: SetId) -> bool {
        self.by_id.get(&id).is_some_and(|set| set.users.len() > 1)
    }

    /// The cost of computing a set from scratch; `None` unless it is in use.
    pub(super) fn comparisons(&self, id: SetId) -> Option<usize> {
        let set = self.by_id.get(&id)?;
        Some(set.spec.comparisons(set.candidates))
    }

    /// The message that creates a set on a node.
    pub(super) fn line(&self, id: SetId) -> Option<Bytes> {
        Some(self.by_id.get(&id)?.line(id).clone())
    }

    /// Logs a change that `pods` already has, if any set may select the namespace.
    pub(super) fn record(&mut self, namespace: &str, pods: &Pods, change: impl FnOnce() -> Change) {
        let has_sets = |scope: &str| self.by_scope.contains_key(scope);
        if !has_sets(namespace) && !has_sets(CLUSTER) {
            return;
        }
        let entry = Arc::new(Entry {
            round: self.round,
            namespace: namespace.into(),
            change: change(),
        });
        for (scope, count) in [(namespace, pods.count(namespace)), (CLUSTER, pods.total())] {
            if has_sets(scope) {
                let log = self.logs.entry(scope.into()).or_default();
                log.push(entry.clone(), count);
            }
        }
    }

    /// Forgets the changes before a round. Every set must have them.
    pub(super) fn trim_logs(&mut self, round: u64) {
        self.logs.retain(|_, log| {
            log.trim(round);
            log.newest >= round
        });
    }

    /// Refreshes the sets that this round's changes concern, while the turn lasts. Returns the users of the others.
    ///
    /// One turn usually suffices, and then the many users of a shared set need none of their own.
    pub(super) fn refresh_outdated(&mut self, pods: &Pods, mut turn: Turn) -> BTreeSet<Arc<str>> {
        let logs = self.logs.iter().filter(|(_, log)| log.newest == self.round);
        let scopes = logs.filter_map(|(scope, _)| self.by_scope.get(&**scope));
        let mut ids: Vec<SetId> = scopes.flatten().copied().collect();
        while let Some(id) = ids.pop_if(|_| turn.has_time()) {
            self.refresh(id, pods);
        }
        let sets = ids.iter().filter_map(|id| self.by_id.get(id));
        let users: BTreeSet<&Arc<str>> = sets.flat_map(|set| &set.users).collect();
        users.into_iter().cloned().collect()
    }

    /// Brings a set up to date, if it exists. This takes at most linear time in the pods of its scope.
    pub(super) fn refresh(&mut self, id: SetId, pods: &Pods) {
        let Some(set) = self.by_id.get_mut(&id) else {
            return;
        };
        let Some(log) = self.logs.get(scope(&set.spec)) else {
            return;
        };
        let size = set.members.len();
        match log.after(set.round) {
            Some(entries) => entries.for_each(|entry| set.replay(entry)),
            None => set.recompute(pods),
        }
        set.round = self.round;
        self.growth += set.members.len().saturating_sub(size);
        if !set.changes.is_empty() {
            self.changed.insert(id);
        }
    }

    pub(super) fn take_deltas(&mut self) -> Vec<SetDelta> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        let deltas = changed.filter_map(|id| {
            let set = self.by_id.get_mut(&id)?;
            set.line.take();
            let changes = std::mem::take(&mut set.changes);
            let (add, remove): (Vec<Member>, Vec<Member>) =
                changes.keys().copied().partition(|member| changes[member]);
            Some(SetDelta {
                id,
                line: members_line(id, add, remove),
                users: set.users.iter().cloned().collect(),
            })
        });
        deltas.collect()
    }
}

impl Set {
    fn compute(spec: &SetSpec, pods: &Pods, round: u64) -> Self {
        let mut members = BTreeMap::<Member, u32>::new();
        let (namespaces, mut candidates) = (pods.selected(spec), 0);
        for pod in namespaces.into_iter().flat_map(|name| pods.within(name)) {
            candidates += 1;
            for member in pod.members(spec) {
                *members.entry(member).or_default() += 1;
            }
        }
        Self {
            spec: spec.clone(),
            round,
            candidates,
            members,
            changes: BTreeMap::new(),
            users: BTreeSet::new(),
            line: OnceCell::new(),
        }
    }

    fn line(&self, id: SetId) -> &Bytes {
        let encode = || members_line(id, self.members.keys().copied().collect(), Vec::new());
        self.line.get_or_init(encode)
    }

    fn recompute(&mut self, pods: &Pods) {
        let new = Self::compute(&self.spec, pods, self.round);
        let (before, after) = (&self.members, &new.members);
        for (these, others, is_added) in [(before, after, false), (after, before, true)] {
            for member in these.keys().filter(|it| !others.contains_key(*it)) {
                note(&mut self.changes, *member, is_added);
            }
        }
        (self.candidates, self.members) = (new.candidates, new.members);
    }

    fn replay(&mut self, entry: &Entry) {
        let namespace = &*entry.namespace;
        match &entry.change {
            Change::Pod { labels, old, new } => {
                if selects(&self.spec, namespace, labels.as_ref()) {
                    new.iter().for_each(|pod| self.count(pod, true));
                    old.iter().for_each(|pod| self.count(pod, false));
                }
            }
            Change::Labels { old, new, pods } => {
                let is_selected = selects(&self.spec, namespace, new.as_ref());
                if is_selected != selects(&self.spec, namespace, old.as_ref()) {
                    pods.iter().for_each(|pod| self.count(pod, is_selected));
                }
            }
        }
    }

    fn count(&mut self, pod: &Pod, is_added: bool) {
        self.candidates = self
            .candidates
            .saturating_add_signed(if is_added { 1 } else { -1 });
        for member in pod.members(&self.spec) {
            let before = self.members.get(&member).copied().unwrap_or(0);
            let after = if is_added {
                before + 1
            } else {
                before.saturating_sub(1)
            };
            match after {
                0 => self.members.remove(&member),
                _ => self.members.insert(member, after),
            };
            if (before == 0) != (after == 0) {
                note(&mut self.changes, member, is_added);
            }
        }
    }
}

/// Opposite changes cancel out.
fn note(changes: &mut BTreeMap<Member, bool>, member: Member, is_added: bool) {
    if changes.remove(&member).is_none() {
        changes.insert(member, is_added);
    }
}

fn scope(spec: &SetSpec) -> &str {
    spec.pods.namespaces().single().unwrap_or(CLUSTER)
}

fn members_line(set: SetId, add: Vec<Member>, remove: Vec<Member>) -> Bytes {
    Message::Members { set, add, remove }.encode().into()
}
