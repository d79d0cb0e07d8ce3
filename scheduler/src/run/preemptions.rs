//! Preemptors are gated until the cache shows their victims terminating and their own nomination.
//! An attempt on the older state would select further victims, on any node.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::cache::Cache;
use crate::queue::Queue;
use crate::views::Pod;

/// How long a preemptor waits for the cache: the write of its nomination may have failed.
pub(super) const OBSERVE_TIMEOUT: Duration = Duration::from_secs(10);

struct Preemption {
    victims: Vec<Arc<Pod>>,
    /// None while the evictions are being written.
    deadline: Option<Instant>,
}

/// Preemptions in progress, by the preemptor's uid.
#[derive(Default)]
pub(super) struct Preemptions(HashMap<String, Preemption>);

impl Preemptions {
    pub(super) fn contains(&self, uid: &str) -> bool {
        self.0.contains_key(uid)
    }

    pub(super) fn start(&mut self, uid: &str, victims: Vec<Arc<Pod>>) {
        let deadline = None;
        self.0
            .insert(uid.to_string(), Preemption { victims, deadline });
    }

    /// The evictions have succeeded or failed. The preemption ends by the deadline.
    pub(super) fn written(&mut self, uid: &str, deadline: Instant) {
        if let Some(preemption) = self.0.get_mut(uid) {
            preemption.deadline = Some(deadline);
        }
    }

    /// Ends the preemptions that are observed or overdue. Returns whether there were any.
    pub(super) fn prune(&mut self, cache: &Cache, queue: &Queue, now: Instant) -> bool {
        let is_running = |victim: &Arc<Pod>| {
            cache
                .pod(victim.uid())
                .is_some_and(|pod| !pod.is_terminating())
        };
        let before = self.0.len();
        self.0.retain(|uid, preemption| {
            let is_stale =
                preemption.victims.iter().any(is_running) || queue.nominations.is_unconfirmed(uid);
            preemption
                .deadline
                .is_none_or(|deadline| is_stale && now < deadline)
        });
        self.0.len() < before
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{node, on, pod};

    /// The pod `high` is evicting `low` from the node `a`.
    fn preempting(now: Instant) -> (Preemptions, Cache, Queue) {
        let victim = pod("low", on("a", json!({})));
        let mut cache = Cache::default();
        cache.set_node(&node("a", json!({})));
        cache.set_pod(&victim);
        let mut queue = Queue::new(now, Duration::ZERO, Duration::ZERO);
        queue.nominations.add(&pod("high", json!({})), Some("a"));
        let mut preemptions = Preemptions::default();
        preemptions.start("high", vec![victim]);
        (preemptions, cache, queue)
    }

    #[test]
    fn a_preemptor_waits_until_its_victims_and_its_nomination_are_observed() {
        let now = Instant::now();
        let deleted = json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}});
        let terminating = pod("low", on("a", deleted));
        let nominated = pod("high", json!({"status": {"nominatedNodeName": "a"}}));
        for (sees_victim, sees_nomination) in [(true, false), (false, true), (true, true)] {
            let (mut preemptions, mut cache, mut queue) = preempting(now);
            if sees_victim {
                cache.set_pod(&terminating);
            }
            if sees_nomination {
                queue.nominations.add(&nominated, None);
            }
            assert!(!preemptions.prune(&cache, &queue, now), "still writing");
            preemptions.written("high", now + OBSERVE_TIMEOUT);
            let has_ended = preemptions.prune(&cache, &queue, now);
            assert_eq!(has_ended, sees_victim && sees_nomination);
        }
    }

    #[test]
    fn an_eviction_without_effect_is_retried_at_the_deadline() {
        let now = Instant::now();
        let deadline = now + Duration::from_secs(1);
        let (mut preemptions, cache, queue) = preempting(now);
        preemptions.written("high", deadline);
        assert!(!preemptions.prune(&cache, &queue, now));
        assert!(preemptions.prune(&cache, &queue, deadline));
        assert!(!preemptions.contains("high"));
    }
}
