//! Backoff for owners whose pods are evicted or fail as soon as they are created.
//!
//! Losing young pods once delays nothing. Each time that a replacement is lost too, the next creation
//! waits twice as long. Jobs have their own backoff.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::{Informer, MetaFields, Subscription, View, clock};
use jiff::{SignedDuration, Timestamp};
use seams::{Clock, lock};
use tokio::time::Instant;

use crate::pod::{ConditionStatus, ConditionType, Pod};

/// The loss of an older pod is not counted: replacing those is slow enough.
const YOUNG: SignedDuration = SignedDuration::from_secs(10);
/// The first delay and the longest, which is how long an owner may lag once the cause is gone.
const DELAY: seams::Backoff = seams::Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// A backoff is forgotten this long after its delay has ended without another loss.
const MEMORY: Duration = Duration::from_secs(30);

/// The part of an owner that backs off alone: a node, a pod's name, or empty for the whole owner.
pub(crate) type Slot = fn(&Pod) -> &str;

/// The backoffs of all owners of one kind.
#[derive(Default)]
pub(crate) struct Replacements {
    /// By the owner's UID, then by slot.
    owners: Mutex<HashMap<String, HashMap<String, Backoff>>>,
}

struct Backoff {
    delay: Duration,
    since: Instant,
    /// The UIDs of the pods that were created since the delay last grew.
    replacements: HashSet<String>,
    /// The owner's generation. A changed spec may have removed the cause.
    generation: Option<i64>,
}

impl Replacements {
    /// Follows the pods that owners of a kind control. Subscribe before the handler that wakes them.
    pub(crate) fn watch(
        self: &Arc<Self>,
        pods: &Informer<Pod>,
        (kind, slot): (&'static str, Slot),
        clock: Arc<dyn Clock>,
    ) -> Subscription {
        let this = self.clone();
        pods.on_later_change(move |old, new| {
            let Some(pod) = new.or(old) else { return };
            let Some(owner) = pod.controller().filter(|owner| owner.kind == kind) else {
                return;
            };
            match old {
                None => this.created(&owner.uid, slot(pod), pod.uid()),
                Some(old) if is_lost_early(old, new.map(|new| &**new), clock::now(&*clock)) => {
                    this.lost(&owner.uid, slot(pod), pod.uid(), clock.now());
                }
                Some(_) => {}
            }
        })
    }

    /// How long an owner must still wait before it creates a pod in a slot.
    pub(crate) fn remaining<O: View>(
        &self,
        owner: &O,
        slot: &str,
        now: Instant,
    ) -> Option<Duration> {
        let mut owners = lock(&self.owners);
        let slots = owners.get_mut(owner.uid())?;
        let backoff = slots.get_mut(slot)?;
        let generation = owner.meta().generation().unwrap_or(0);
        if *backoff.generation.get_or_insert(generation) != generation {
            slots.remove(slot);
            return None;
        }
        let left = (backoff.since + backoff.delay).duration_since(now);
        (!left.is_zero()).then_some(left)
    }

    /// The owner deletes a pod itself, which is no loss.
    pub(crate) fn forgive(&self, owner: &str, pod: &str) {
        let mut owners = lock(&self.owners);
        for backoff in owners
            .get_mut(owner)
            .into_iter()
            .flat_map(HashMap::values_mut)
        {
            backoff.replacements.remove(pod);
        }
    }

    /// Drops the backoffs that have expired.
    pub(crate) fn prune(&self, now: Instant) {
        lock(&self.owners).retain(|_, slots| {
            slots.retain(|_, backoff| !backoff.has_expired(now));
            !slots.is_empty()
        });
    }

    fn created(&self, owner: &str, slot: &str, pod: &str) {
        let mut owners = lock(&self.owners);
        if let Some(backoff) = owners.get_mut(owner).and_then(|slots| slots.get_mut(slot)) {
            backoff.replacements.insert(pod.to_owned());
        }
    }

    fn lost(&self, owner: &str, slot: &str, pod: &str, now: Instant) {
        let mut owners = lock(&self.owners);
        let slots = owners.entry(owner.to_owned()).or_default();
        let (delay, generation) = match slots.get(slot).filter(|last| !last.has_expired(now)) {
            None => (Duration::ZERO, None),
            Some(last) if last.replacements.contains(pod) => {
                (DELAY.after(last.delay), last.generation)
            }
            // Lost together with the pod that began this delay.
            Some(_) => return,
        };
        let backoff = Backoff {
            delay,
            since: now,
            replacements: HashSet::new(),
            generation,
        };
        slots.insert(slot.to_owned(), backoff);
    }
}

impl Backoff {
    fn has_expired(&self, now: Instant) -> bool {
        now > self.since + self.delay + MEMORY
    }
}

/// Whether a change ends a young pod. A user's deletion of a pod that was serving does not count.
fn is_lost_early(old: &Pod, new: Option<&Pod>, now: Timestamp) -> bool {
    let created = old.metadata.creation_timestamp.as_ref();
    let is_young = created.is_some_and(|created| now.duration_since(created.0) <= YOUNG);
    // A deletion shows the pod's last state, which may be marked as deleted already.
    let has_ended = match new {
        Some(new) => old.is_active() && !new.is_active(),
        None => !old.is_terminal(),
    };
    let last = new.unwrap_or(old);
    let disruption = last.condition(&ConditionType::DisruptionTarget);
    let is_evicted = disruption.is_some_and(|one| one.status == ConditionStatus::True);
    is_young && has_ended && (is_evicted || last.is_terminal() || !last.is_ready())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::apps::ReplicaSet;

    #[test]
    fn the_delay_doubles_with_each_lost_round_of_replacements() {
        let (all, mut now) = (Replacements::default(), Instant::now());
        let mut owner = ReplicaSet::default();
        owner.metadata.uid = Some("o".into());
        let mut delays = Vec::new();
        for round in 0..9 {
            let pods = ["a", "b", "c"].map(|name| format!("{name}{round}"));
            pods.iter().for_each(|pod| all.created("o", "", pod));
            pods.iter().for_each(|pod| all.lost("o", "", pod, now));
            let delay = all.remaining(&owner, "", now).unwrap_or_default();
            assert_eq!(all.remaining(&owner, "another slot", now), None);
            delays.push(delay.as_secs());
            now += delay;
        }
        assert_eq!(delays, [0, 1, 2, 4, 8, 16, 32, 60, 60]);
        all.created("o", "", "scaled down");
        all.forgive("o", "scaled down");
        all.lost("o", "", "scaled down", now);
        assert_eq!(all.remaining(&owner, "", now), None);
        all.created("o", "", "last");
        all.lost("o", "", "last", now);
        owner.metadata.generation = Some(2);
        assert_eq!(all.remaining(&owner, "", now), None);
        all.lost("o", "", "any", now);
        all.prune(now + MEMORY * 2);
        assert!(lock(&all.owners).is_empty());
    }

    #[test]
    fn only_young_pods_that_fail_or_are_evicted_count() {
        let pod = |status: Value| -> Pod {
            let metadata = json!({"creationTimestamp": "1970-01-01T00:00:00Z"});
            client::from_value(json!({"metadata": metadata, "status": status})).unwrap()
        };
        let holds = |which| json!({"type": which, "status": "True"});
        let ready = pod(json!({"conditions": [holds("Ready")]}));
        let evicted = pod(json!({"conditions": [holds("Ready"), holds("DisruptionTarget")]}));
        let (pending, failed) = (pod(json!({})), pod(json!({"phase": "Failed"})));
        let at = |second| Timestamp::from_second(second).unwrap();
        assert!(is_lost_early(&evicted, None, at(1)) && is_lost_early(&pending, None, at(1)));
        assert!(is_lost_early(&ready, Some(&failed), at(1)));
        assert!(!is_lost_early(&ready, None, at(1)) && !is_lost_early(&evicted, None, at(11)));
        assert!(!is_lost_early(&pending, Some(&ready), at(1)));
    }
}
