//! The periodic pass over the caches: it selects the nodes to sync, and maintains the pause and the budget.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use client::Queue;
use seams::lock;
use tokio::time::{Instant, sleep};

use super::heartbeats::Heartbeat;
use super::record::{Error, NAME, NAMESPACE, Record};
use super::{Fencing, plan};

const PERIOD: Duration = Duration::from_secs(1);
/// A longer gap between passes means that this master has stalled, and may have missed heartbeats.
const GAP_MAX: Duration = Duration::from_secs(5);

/// A new leader starts these anew, which only prolongs a pause or a used budget.
struct Timers {
    many_silent_at: Instant,
    /// The record's count of ended fences, and since when it has had that value.
    ended: (usize, Instant),
}

impl Fencing {
    pub(super) async fn monitor(&self, queue: &Queue<String>) {
        self.restart_observation();
        let mut timers = Timers {
            many_silent_at: Instant::now(),
            ended: (0, Instant::now()),
        };
        loop {
            let began = Instant::now();
            let record = self.cached_record().map(Arc::new);
            *lock(&self.record) = record.as_ref().ok().cloned();
            let passed = match record {
                Ok(record) => self.pass(&record, &mut timers, queue).await,
                Err(error) => Err(error),
            };
            let problem = passed.unwrap_or_else(|error| {
                self.track(BTreeSet::new(), queue);
                Some(format!("stopped: {error}"))
            });
            self.machines.report("fencing", problem);
            sleep(self.context.seams.clock.until_tick(PERIOD)).await;
            if began.elapsed() > GAP_MAX {
                self.restart_observation();
            }
        }
    }

    /// The heartbeats of the nodes that should be alive. An automatic fence excuses a node only once it is tainted.
    pub(super) fn monitored(&self, record: &Record) -> Vec<(String, Heartbeat)> {
        let is_requested =
            |name: &str| record.fences.get(name).is_some_and(|fence| fence.requested);
        let nodes = self.nodes.list().into_iter();
        nodes
            .filter(|node| plan::is_monitored(node) && !is_requested(node.name()))
            .filter_map(|node| Some((node.name().to_string(), self.heartbeats.get(node.name())?)))
            .collect()
    }

    fn cached_record(&self) -> Result<Record, Error> {
        if self.stored.is_unreadable(NAMESPACE, NAME) {
            return Err(Error::Unreadable);
        }
        Record::decode(self.stored.get(NAMESPACE, NAME).as_deref())
    }

    /// Returns the warning for `trireme status`.
    async fn pass(
        &self,
        record: &Record,
        timers: &mut Timers,
        queue: &Queue<String>,
    ) -> Result<Option<String>, Error> {
        let (policy, now) = (&self.policy, Instant::now());
        let mut silent = match policy.is_enabled {
            true => self.monitored(record),
            false => Vec::new(),
        };
        silent.retain(|(_, last)| last.is_overdue(now) || !last.is_renewal);
        let missing = silent.len();
        silent.retain(|(_, last)| last.is_overdue(now));
        let are_many = plan::starts_pause(silent.iter().map(|(_, last)| last), now, policy);
        if are_many {
            timers.many_silent_at = now;
        }
        if timers.ended.0 != record.ended {
            timers.ended = (record.ended, now);
        }
        let paused = are_many
            || record.paused && plan::stays_paused(missing, now - timers.many_silent_at, policy);
        let refills = record.ended > 0 && now - timers.ended.1 >= policy.budget_window;
        if refills || (record.enabled, record.paused) != (policy.is_enabled, paused) {
            let change = |current: &mut Record| {
                (current.enabled, current.paused) = (policy.is_enabled, paused);
                if refills && current.ended == record.ended {
                    current.ended = 0;
                }
            };
            self.records.update(change).await?;
            tracing::info!(
                enabled = policy.is_enabled,
                paused,
                silent = silent.len(),
                "the state of fencing changed"
            );
        }

        let fenced = self
            .nodes
            .list()
            .into_iter()
            .filter(|node| plan::is_fenced(node));
        let mut names: BTreeSet<_> = fenced.map(|node| node.name().to_string()).collect();
        names.extend(record.fences.keys().cloned());
        if silent.len() > policy.max_silent {
            // None of them can be fenced now, so a mass failure causes no reads or probes.
            silent.retain(|(name, _)| lock(&self.tracked).contains_key(name));
        }
        if !paused {
            names.extend(silent.into_iter().map(|(name, _)| name));
        }
        self.track(names, queue);

        let is_spent =
            policy.is_enabled && policy.budget > 0 && record.budget_used() >= policy.budget;
        Ok(match paused {
            true => Some(format!(
                "paused, since {}; {missing} not back yet",
                plan::Blocked::Paused
            )),
            false => is_spent.then(|| plan::Blocked::Budget.to_string()),
        })
    }

    fn track(&self, names: BTreeSet<String>, queue: &Queue<String>) {
        let mut tracked = lock(&self.tracked);
        tracked.retain(|name, _| names.contains(name));
        for name in names {
            tracked.entry(name).or_insert_with_key(|name| {
                queue.add(name.clone());
                super::Progress::default()
            });
        }
    }
}
