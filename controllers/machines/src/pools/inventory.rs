//! Finds machines that have vanished or came back after their deletion, and reports those without a record, as after a restore.

use std::collections::BTreeSet;

use controllers::Again;
use seams::lock;

use super::record::{self, Phase};
use super::status::summarize;
use super::{Error, Key, POOL_LABEL, Pools};

const INTERVAL_TICKS: u32 = 30;

impl Pools {
    pub(super) async fn take_inventory(&self) -> Result<Again, Error> {
        if !self.pools.get().is_some_and(|pools| pools.is_synced()) {
            return Ok(Again::After(self.config.tick));
        }
        let mut found = BTreeSet::new();
        if !self.cached_pools().is_empty() || !self.cached_records.is_empty() {
            let groups = record::group(&self.cached_records.list()).into_values();
            let records = Vec::from_iter(groups.flat_map(|group| group.records));
            // The handle reports a failure.
            found = self.machines.list().await.unwrap_or_default();
            // As before a deletion, a list that is empty or omits a working machine proves nothing.
            let is_plausible = !found.is_empty() && self.working_machines().is_subset(&found);
            let joined = records
                .into_iter()
                .filter(|one| one.phase == Phase::Running)
                .map(|one| one.name);
            let vanished = joined.filter(|name| is_plausible && !found.contains(name));
            lock(&self.tracker).vanished = vanished.collect();
        }
        let labelled = self
            .nodes
            .list()
            .into_iter()
            .filter(|node| node.has_label(POOL_LABEL));
        let labelled = BTreeSet::from_iter(labelled.map(|node| node.name().to_string()));
        found.extend(labelled.iter().cloned());
        if !found.is_empty() {
            // A record precedes its machine, so records are read last.
            for group in self.records.list().await?.into_values() {
                for unreadable in group.unreadable {
                    found.remove(&unreadable.0);
                }
                for record in group.records {
                    if found.remove(&record.name) && record.phase == Phase::Deleted {
                        self.queue.add(Key::Machine(record.name));
                    }
                }
            }
        }
        found.retain(|name| {
            labelled.contains(name)
                || record::pool_of(name).is_some_and(|pool| self.pool(pool).is_some())
        });
        let strays = summarize(Vec::from_iter(found), ", ");
        let problem = strays
            .map(|names| format!("no pool has a record of {names}; drain and delete them by hand"));
        self.machines.report("stray machines", problem);
        Ok(Again::After(INTERVAL_TICKS * self.config.tick))
    }
}
