//! The share of the machine's CPU that was idle recently, from `/proc/stat`.

use std::path::Path;
use std::time::Duration;

use seams::Disk;
use tokio::time::Instant;

/// The kernel counts in steps of 10 ms.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// An older sample says nothing about the present load.
const SAMPLE_LIFETIME: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct IdleCpu {
    sampled: Option<Instant>,
    ticks: Option<Ticks>,
    share: f64,
}

#[derive(Clone, Copy)]
struct Ticks {
    idle: u64,
    total: u64,
}

impl IdleCpu {
    /// From 0 to 1, and 0 if it is unknown.
    pub(super) fn share(&mut self, disk: &dyn Disk) -> f64 {
        let age = self.sampled.map_or(Duration::MAX, |at| at.elapsed());
        if age >= SAMPLE_INTERVAL {
            let before = self.ticks.filter(|_| age < SAMPLE_LIFETIME);
            self.sampled = Some(Instant::now());
            self.ticks = Ticks::parse(&disk.read(Path::new("/proc/stat")).unwrap_or_default());
            self.share = self
                .ticks
                .zip(before)
                .map_or(0.0, |(now, before)| now.idle_since(before));
        }
        self.share
    }
}

impl Ticks {
    fn parse(stat: &[u8]) -> Option<Self> {
        let line = str::from_utf8(stat)
            .ok()?
            .lines()
            .next()?
            .strip_prefix("cpu ")?;
        // user, nice, system, idle, iowait, irq, softirq, steal. The further columns are parts of these.
        let columns = line
            .split_whitespace()
            .take(8)
            .map(|column| column.parse().ok());
        let columns: Vec<u64> = columns.collect::<Option<_>>()?;
        Some(Self {
            idle: columns.get(3..5)?.iter().sum(),
            total: columns.iter().sum(),
        })
    }

    fn idle_since(self, before: Self) -> f64 {
        let total = self.total.saturating_sub(before.total);
        let idle = self.idle.saturating_sub(before.idle).min(total);
        idle as f64 / total.max(1) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn iowait_is_idle_and_bad_counters_are_not() {
        let before = Ticks::parse(b"cpu  10 0 10 10 10 0 0 0 0 0\ncpu0 1").unwrap();
        let after = Ticks::parse(b"cpu  20 0 13 14 11 0 0 2 9 0\ncpu0 1").unwrap();
        assert_eq!(after.idle_since(before), 0.25);
        assert_eq!(before.idle_since(after), 0.0);
        for stat in ["", "cpu  1 2", "cpu  1 2 3 x 5"] {
            assert!(Ticks::parse(stat.as_bytes()).is_none(), "{stat}");
        }
    }
}
