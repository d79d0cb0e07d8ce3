//! What a member measures and counts at its seams: the engine under the state, and the figures
//! that its parts keep anyway.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use seams::Clock;

use crate::engine::{Batch, Cursor, Damage, Engine, EngineError, Item, OpenEngine, Space};
use crate::member::Member;
use crate::metrics::Metrics;

/// Opens what `open` opens, measures its batches, and has a scrub follow up on failed reads.
pub(in crate::member) fn measured(
    open: OpenEngine,
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
    damage: Damage,
) -> OpenEngine {
    Arc::new(move |dir: &Path| {
        Ok(Arc::new(Measured {
            engine: open(dir)?,
            metrics: metrics.clone(),
            clock: clock.clone(),
            damage: damage.clone(),
        }))
    })
}

struct Measured {
    engine: Arc<dyn Engine>,
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
    damage: Damage,
}

impl Engine for Measured {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        observed(self.engine.get(space, key), &self.damage)
    }

    fn write(&self, batch: &Batch) -> Result<(), EngineError> {
        let begun = self.clock.now();
        let written = self.engine.write(batch);
        let took = self.clock.now() - begun;
        self.metrics.backend_commit.observe_duration(took);
        written
    }

    fn cursor(&self, space: Space) -> Box<dyn Cursor + '_> {
        Box::new(ObservedCursor(self.engine.cursor(space), &self.damage))
    }

    fn get_cached(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.engine.get_cached(space, key)
    }

    fn cursor_cached(&self, space: Space) -> Box<dyn Cursor + '_> {
        self.engine.cursor_cached(space)
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.engine.flush()
    }

    fn checkpoint(
        &self,
        dir: &Path,
        keys: &[(Space, &[u8])],
    ) -> Result<Vec<Option<Bytes>>, EngineError> {
        self.engine.checkpoint(dir, keys)
    }

    fn open_checkpoint(&self, dir: &Path) -> Result<Option<Arc<dyn Engine>>, EngineError> {
        self.engine.open_checkpoint(dir)
    }

    fn is_congested(&self) -> bool {
        self.engine.is_congested()
    }

    fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }
}

struct ObservedCursor<'a>(Box<dyn Cursor + 'a>, &'a Damage);

impl Cursor for ObservedCursor<'_> {
    fn seek(&mut self, key: &[u8]) {
        self.0.seek(key);
    }

    fn next(&mut self) {
        self.0.next();
    }

    fn entry(&self) -> Result<Option<Item<'_>>, EngineError> {
        observed(self.0.entry(), self.1)
    }
}

fn observed<T>(read: Result<T, EngineError>, damage: &Damage) -> Result<T, EngineError> {
    if read.as_ref().is_err_and(EngineError::is_damage) {
        damage.suspect();
    }
    read
}

impl Member {
    /// Brings the metrics up to date that nobody feeds while things happen.
    pub(crate) fn refresh_metrics(&self) {
        let metrics = &self.0.metrics;
        self.refresh_impairment_metric();
        metrics.damaged.set(self.damage_report().is_some().into());
        metrics
            .damaged_copies
            .set(self.damaged_copies().len() as i64);
        metrics
            .damaged_peers
            .set(seams::lock(&self.0.damaged_peers).len() as i64);
        let takeover = self.takeover_status();
        metrics
            .displaced_members
            .set(takeover.displaced.len() as i64);
        metrics.split.set(takeover.split.into());
        metrics
            .takeover_not_ready
            .set(takeover.problem.is_some().into());
        let counts = self.0.mvcc.counts();
        for (counter, value) in [
            (&metrics.puts, counts.puts),
            (&metrics.deletes, counts.deletes),
            (&metrics.compacted_keys, counts.collected),
            (&metrics.leases_granted, counts.leases_granted),
            (&metrics.leases_revoked, counts.leases_revoked),
        ] {
            counter.inner().store(value, Ordering::Relaxed);
        }
        let watch = self.0.hub.stats();
        let streams = i64::try_from(watch.streams).unwrap_or(i64::MAX);
        metrics.watch_streams.set(streams);
        metrics.watchers.set(watch.watchers.cast_signed());
        metrics.slow_watchers.set(watch.lagging.cast_signed());
        metrics
            .events_sent
            .inner()
            .store(watch.events, Ordering::Relaxed);
    }
}
