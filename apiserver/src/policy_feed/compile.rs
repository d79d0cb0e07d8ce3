//! Compiles the policies of one namespace, step by step: reads them, applies the limits, and acquires their sets.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock};

use apiserver_storage::Object;
use bytes::Bytes;
use network_policy::{Message, OVER_LIMIT, POLICIES_MAX, Policy, SetId, SetSpec, within_limits};

use super::budget::{Budget, Excess};
use super::pods::Pods;
use super::sets::Sets;
use super::sources::split;
use super::turn::Turn;

/// A namespace as nodes get it.
#[derive(Default)]
pub(super) struct Compiled {
    /// The message of each policy, by name.
    pub(super) policies: BTreeMap<String, Bytes>,
    pub(super) sets: BTreeSet<SetId>,
    /// The substitutes among its policies.
    pub(super) unusable: Vec<Policy>,
}

/// A stored policy. Those beyond the namespace's limits are never parsed.
pub(super) struct Stored {
    key: Arc<str>,
    pub(super) object: Arc<Object>,
    parsed: OnceLock<Box<Parsed>>,
}

struct Parsed {
    policy: Policy,
    sets: BTreeMap<SetId, SetSpec>,
    line: Bytes,
}

/// Takes the policies that a namespace had at its start, in the order of their names and while they fit.
pub(super) struct Compilation {
    stored: Vec<Arc<Stored>>,
    /// The remaining steps, each with the index of its policy; `None` until the policies are read.
    steps: Option<VecDeque<(usize, Step)>>,
    budget: Budget,
    compiled: Compiled,
    substitute: Option<Policy>,
    /// Includes sets of a policy that then exceeded the budget.
    acquired: BTreeSet<SetId>,
}

/// The comparisons of all new sets of a policy are charged before any pod is read for it.
#[derive(Clone, Copy)]
enum Step {
    Charge(SetId),
    Acquire(SetId),
    Accept,
}

impl Compilation {
    pub(super) fn new<'s>(stored: impl Iterator<Item = &'s Arc<Stored>>, budget: Budget) -> Self {
        Self {
            stored: stored.take(POLICIES_MAX + 1).cloned().collect(),
            steps: None,
            budget,
            compiled: Compiled::default(),
            substitute: None,
            acquired: BTreeSet::new(),
        }
    }

    /// Works while the turn lasts. Returns whether it is done.
    pub(super) fn advance(
        &mut self,
        namespace: &Arc<str>,
        sets: &mut Sets,
        pods: &Pods,
        mut turn: Turn,
    ) -> bool {
        let Some(mut steps) = self.steps.take().or_else(|| self.plan(&mut turn)) else {
            return false;
        };
        while let Some((at, step)) = steps.pop_front_if(|_| turn.has_time()) {
            if let Err(excess) = self.step(at, step, namespace, sets, pods) {
                let error = format!(
                    "{excess}, so {:?} and the policies after it allow nothing",
                    self.stored[at].parsed().policy.name
                );
                self.substitute = Some(Policy::isolating(namespace, OVER_LIMIT, error));
                steps.clear();
            }
        }
        self.steps.insert(steps).is_empty()
    }

    /// The result, and all sets that were acquired on the way.
    pub(super) fn finish(mut self) -> (Compiled, BTreeSet<SetId>) {
        if let Some(policy) = self.substitute {
            let line = Message::Policy(policy.clone()).encode().into();
            self.compiled.add(&policy, line);
        }
        (self.compiled, self.acquired)
    }

    /// Reads the policies within the limits; `None` if the turn ends first. The next turn finds these parsed.
    fn plan(&mut self, turn: &mut Turn) -> Option<VecDeque<(usize, Step)>> {
        let mut is_complete = true;
        let read = self.stored.iter().map_while(|stored| {
            is_complete = stored.parsed.get().is_some() || turn.has_time();
            is_complete.then(|| stored.parsed())
        });
        let (kept, substitute) = within_limits(read);
        if !is_complete {
            return None;
        }
        self.substitute = substitute;
        let (mut steps, mut known) = (VecDeque::new(), BTreeSet::new());
        for (at, parsed) in kept.into_iter().enumerate() {
            let ids = parsed.sets.keys().copied();
            let new: Vec<SetId> = ids.filter(|id| known.insert(*id)).collect();
            steps.extend(new.iter().map(|id| (at, Step::Charge(*id))));
            steps.extend(new.iter().map(|id| (at, Step::Acquire(*id))));
            steps.push_back((at, Step::Accept));
        }
        Some(steps)
    }

    fn step(
        &mut self,
        at: usize,
        step: Step,
        namespace: &Arc<str>,
        sets: &mut Sets,
        pods: &Pods,
    ) -> Result<(), Excess> {
        let parsed = self.stored[at].parsed();
        match step {
            Step::Charge(id) => {
                sets.refresh(id, pods);
                let spec = &parsed.sets[&id];
                let known = sets.comparisons(id);
                let cost = known.unwrap_or_else(|| spec.comparisons(pods.candidates(spec)));
                self.budget.charge_comparisons(cost)
            }
            Step::Acquire(id) => {
                sets.acquire(id, &parsed.sets[&id], namespace, pods);
                self.acquired.insert(id);
                self.budget.charge_members(sets.size(id))
            }
            Step::Accept => {
                self.compiled.sets.extend(parsed.sets.keys());
                self.compiled.add(&parsed.policy, parsed.line.clone());
                Ok(())
            }
        }
    }
}

impl Compiled {
    fn add(&mut self, policy: &Policy, line: Bytes) {
        self.policies.insert(policy.name.clone(), line);
        if policy.error.is_some() {
            self.unusable.push(policy.clone());
        }
    }
}

impl Stored {
    pub(super) fn new(key: Arc<str>, object: Arc<Object>) -> Self {
        Self {
            key,
            object,
            parsed: OnceLock::new(),
        }
    }

    fn parsed(&self) -> &Parsed {
        let parse = || {
            let policy = read(&self.key, &self.object);
            let line = Message::Policy(policy.clone()).encode().into();
            Box::new(Parsed {
                sets: policy.sets(),
                policy,
                line,
            })
        };
        self.parsed.get_or_init(parse).as_ref()
    }
}

impl Borrow<Policy> for &Parsed {
    fn borrow(&self) -> &Policy {
        &self.policy
    }
}

/// The key names the policy, so that a damaged object cannot affect another namespace.
fn read(key: &str, object: &Object) -> Policy {
    let (namespace, name) = split(key);
    match Policy::from_doc(&object.doc()) {
        policy if policy.namespace == namespace && policy.name == name => policy,
        _ => Policy::isolating(namespace, name, "the stored object cannot be read"),
    }
}
