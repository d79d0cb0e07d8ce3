//! Bounds the CPU time of each key to half a core, and names the costliest key. Pure: time is a parameter.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use tokio::time::Instant;

/// Cheaper syncs are not recorded: their namespace's share of the workers bounds them.
const COST_MIN: Duration = Duration::from_millis(50);
/// A key gets one part in this many of a core.
const CORE_PARTS: u32 = 2;
/// How far a key may run ahead of its share, so that a large rollout is not slowed.
const BURST: Duration = Duration::from_secs(10);
/// However costly a key is, it is synced again after this long.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A sync of this cost is named even if its key stays within its share.
const NOTABLE_COST: Duration = Duration::from_secs(2);
const NOTE_DURATION: Duration = Duration::from_secs(300);

/// The keys that are ahead of their share.
pub(super) struct CostlyKeys<K> {
    /// When each key's share has covered its syncs so far.
    covered_at: BTreeMap<K, Instant>,
    note: Option<Note<K>>,
}

struct Note<K> {
    key: K,
    cost: Duration,
    until: Instant,
}

impl<K: Clone + Ord + Debug> CostlyKeys<K> {
    pub(super) fn new() -> Self {
        Self {
            covered_at: BTreeMap::new(),
            note: None,
        }
    }

    /// The time by which to defer a key's sync.
    pub(super) fn pause(&self, key: &K, now: Instant) -> Option<Duration> {
        let ahead = self.covered_at.get(key)?.duration_since(now);
        ahead.checked_sub(BURST).filter(|pause| !pause.is_zero())
    }

    /// Records a sync that has just ended, and has computed for `cost`.
    pub(super) fn record(&mut self, key: &K, cost: Duration, now: Instant) {
        if cost < COST_MIN {
            return;
        }
        let start = now - cost;
        let covered_at = self.covered_at.get(key).map_or(start, |at| start.max(*at));
        let covered_at = (covered_at + cost * CORE_PARTS).min(now + BURST + PAUSE_MAX);
        self.covered_at.retain(|_, at| *at > now);
        self.covered_at.insert(key.clone(), covered_at);

        let is_notable = cost >= NOTABLE_COST || self.pause(key, now).is_some();
        let outranks = |note: &Note<K>| note.key == *key || note.cost < cost || note.until <= now;
        if is_notable && self.note.as_ref().is_none_or(outranks) {
            let (key, until) = (key.clone(), now + NOTE_DURATION);
            self.note = Some(Note { key, cost, until });
        }
    }

    /// Names the costliest key of the last minutes, if one was notable.
    pub(super) fn note(&self, now: Instant) -> Option<String> {
        let Note { key, cost, .. } = self.note.as_ref().filter(|note| note.until > now)?;
        let seconds = cost.as_secs_f64();
        Some(format!("a sync of {key:?} computed for {seconds:.2} s"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_busy_key_gets_half_a_core_and_is_named_until_it_calms_down() {
        let (mut keys, start) = (CostlyKeys::new(), Instant::now());
        let mut now = start;
        for sync in 0..110 {
            assert_eq!(keys.note(now).is_some(), sync > 10, "{sync}");
            now += keys.pause(&"busy", now).unwrap_or_default() + SECOND;
            keys.record(&"busy", SECOND, now);
        }
        assert_eq!(now - start, SECOND * 209);
        assert_eq!(keys.pause(&"other", now), None);
        assert_eq!(
            keys.note(now).unwrap(),
            r#"a sync of "busy" computed for 1.00 s"#
        );

        now += NOTE_DURATION;
        keys.record(&"other", COST_MIN, now);
        assert_eq!((keys.note(now), keys.covered_at.len()), (None, 1));
    }

    #[test]
    fn the_costliest_key_is_named_and_not_starved() {
        let (mut keys, now) = (CostlyKeys::new(), Instant::now() + SECOND * 100);
        keys.record(&"worst", SECOND * 100, now);
        keys.record(&"bad", NOTABLE_COST, now);
        assert!(keys.note(now).unwrap().contains("worst"));
        assert_eq!(keys.pause(&"worst", now), Some(PAUSE_MAX));
        assert_eq!(keys.pause(&"worst", now + PAUSE_MAX), None);
    }
}
