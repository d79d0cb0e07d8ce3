//! When a kept directory is given up: at the end of its time, or before its file system runs short. No IO.

use std::time::Duration;

use jiff::Timestamp;

use crate::eviction;
use crate::machine::Machine;
use crate::resources::thresholds::{Signal, Threshold};
use crate::stats::storage::Filesystem;

/// Enough for the writes between two checks, and for those during an erasure.
const MARGIN_BYTES_MAX: u64 = 5 << 30;

/// The free space and inodes that kept directories must leave: a margin above every level at which pods are evicted.
#[derive(Debug, Default)]
pub(super) struct Floor {
    pub(super) thresholds: Vec<(Signal, Threshold)>,
}

impl Floor {
    pub(super) fn new(machine: &Machine) -> Self {
        let soft = machine.soft_thresholds.iter();
        let soft = soft.map(|(signal, (threshold, _))| (*signal, *threshold));
        Self {
            thresholds: machine.thresholds.clone().into_iter().chain(soft).collect(),
        }
    }

    /// `has_master` is whether a master's data is on the same file system.
    pub(super) fn is_crossed(&self, disk: &Filesystem, has_master: bool) -> bool {
        let highest = |signals: [Signal; 2], capacity: u64| {
            let own = self.thresholds.iter();
            let own = own.filter(|(signal, _)| signals.contains(signal));
            own.map(|(_, one)| one.of(capacity)).max().unwrap_or(0)
        };
        let mut bytes = highest([Signal::NodeFsBytes, Signal::ImageFsBytes], disk.capacity);
        if has_master {
            bytes = bytes.max(eviction::master_disk_floor(disk.capacity));
        }
        let inodes = highest([Signal::NodeFsInodes, Signal::ImageFsInodes], disk.inodes);
        // File systems that allocate inodes on demand report none.
        let lacks_inodes =
            disk.inodes > 0 && disk.inodes_free < inodes.saturating_add(disk.inodes / 20);
        let margin = (disk.capacity / 20).min(MARGIN_BYTES_MAX);
        lacks_inodes || disk.available < bytes.saturating_add(margin)
    }
}

/// The monotonic `age` decides. The wall clock can only object, which covers a damaged reading of the other.
pub(super) fn is_expired(
    age: Duration,
    deleted: &str,
    now: Timestamp,
    retention: Duration,
) -> bool {
    let deleted = deleted.parse::<Timestamp>().ok();
    let wall_age = deleted.and_then(|at| Duration::try_from(now.duration_since(at)).ok());
    age >= retention && wall_age.is_none_or(|age| age >= retention)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_jump_of_a_clock_shortens_the_time() {
        let hours = |count: u64| Duration::from_secs(count * 3600);
        for (age, now, expected) in [
            (24, "2027-01-02T00:00:00Z", true),
            (23, "2030-01-01T00:00:00Z", false),
            (9999, "2027-01-01T23:00:00Z", false),
            (24, "1970-01-01T00:00:00Z", true),
        ] {
            let (deleted, now) = ("2027-01-01T00:00:00Z", now.parse().unwrap());
            let found = is_expired(hours(age), deleted, now, hours(24));
            assert_eq!(found, expected, "{age} {now}");
        }
    }

    #[test]
    fn the_floor_is_above_every_threshold_of_eviction() {
        let floor = Floor {
            thresholds: vec![
                (Signal::Memory, Threshold::Percent(90.0)),
                (Signal::NodeFsBytes, Threshold::Percent(10.0)),
                (Signal::ImageFsBytes, Threshold::Percent(15.0)),
                (Signal::NodeFsInodes, Threshold::Percent(5.0)),
            ],
        };
        for ([capacity_mib, available_mib, inodes, inodes_free], expected) in [
            ([20_000, 4_001, 100, 10], false),
            ([20_000, 3_999, 100, 10], true),
            ([20_000, 4_001, 100, 9], true),
            ([20_000, 4_001, 0, 0], false),
            ([1_000_000, 156_000, 0, 0], false),
            // The guard of a master's disk acts at 1 GiB.
            ([4_000, 1_200, 0, 0], true),
        ] {
            let disk = Filesystem {
                capacity: capacity_mib << 20,
                available: available_mib << 20,
                inodes,
                inodes_free,
                ..Filesystem::default()
            };
            assert_eq!(floor.is_crossed(&disk, true), expected, "{disk:?}");
            let without_master = expected && capacity_mib != 4_000;
            assert_eq!(floor.is_crossed(&disk, false), without_master, "{disk:?}");
        }
    }
}
