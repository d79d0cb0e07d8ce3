//! The times and targets of faults, derived from a seed.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::fault::Overlap;
use super::{Fault, Target};
use crate::dice::Dice;

/// The mean time that a strike lasts beyond its minimum.
const MEAN_EXTRA: Duration = Duration::from_secs(3);
const LASTS_MIN: Duration = Duration::from_secs(1);
/// A fault's mean pause is this times the number of faults, so that about one is active on average and the cluster
/// still makes progress.
const PAUSE_PER_FAULT: Duration = Duration::from_secs(4);
/// Repairs take much longer than the strike lasts.
const MAINTENANCE_PAUSE: Duration = Duration::from_secs(20);

/// One injection of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Strike {
    /// The kind of fault.
    pub fault: Fault,
    /// It is resolved to hosts at the time of the injection.
    pub target: Target,
    /// The scheduled time since the start of the nemesis.
    pub at: Duration,
    /// The time between injection and repair.
    pub lasts: Duration,
    /// The seed of its random choices.
    pub seed: u64,
}

/// How the strikes of a schedule follow each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Each fault has its own timeline. Only strikes of the same fault wait for each other.
    Overlapping,
    /// One strike at a time. A slow injection or repair delays the later strikes, so the pauses keep their length.
    Sequential,
}

impl Order {
    /// Whether `strike` repeats one of `earlier`. Targets count only in a sequence, since a timeline draws them at random.
    pub(super) fn repeats(self, strike: &Strike, earlier: &[Strike]) -> bool {
        earlier.iter().any(|one| {
            one.fault == strike.fault && (self == Self::Overlapping || one.target == strike.target)
        })
    }
}

/// Strikes within `length`, ordered by time. Every fault strikes at least once, on a timeline of its own.
pub fn schedule(faults: &[Fault], seed: u64, length: Duration) -> Vec<Strike> {
    let chosen = || Fault::ALL.iter().filter(|fault| faults.contains(fault));
    let count = u32::try_from(chosen().count()).unwrap_or(u32::MAX);
    let timelines = chosen().flat_map(|fault| {
        let pause = match fault.overlap() {
            Overlap::Any => PAUSE_PER_FAULT * count,
            Overlap::NoMaintenance => PAUSE_PER_FAULT * count + MAINTENANCE_PAUSE,
            Overlap::None => (PAUSE_PER_FAULT * count + MAINTENANCE_PAUSE) * 2,
        };
        timeline(
            *fault,
            Dice::new(seed).fork(*fault as u64 + 1),
            pause,
            length,
        )
    });
    let mut strikes: Vec<Strike> = timelines.collect();
    strikes.sort_by_key(|strike| strike.at);
    strikes
}

fn timeline(fault: Fault, mut dice: Dice, mean_pause: Duration, length: Duration) -> Vec<Strike> {
    // The workloads get a calm start, and the first strike has time to last.
    let calm = (length / 10).min(MEAN_EXTRA);
    let window = mean_pause.min(length * 2 / 3);
    let mut at = calm + window.mul_f64(dice.below(1000) as f64 / 1000.0);
    let mut target = fault.targets()[0];
    let mut strikes = Vec::new();
    while strikes.is_empty() || at + minimum(fault) <= length {
        let lasts = minimum(fault) + dice.exponential(MEAN_EXTRA);
        let lasts = lasts.min(length.saturating_sub(at)).max(minimum(fault));
        strikes.push(Strike {
            fault,
            target,
            at,
            lasts,
            seed: dice.bits(),
        });
        at += lasts + LASTS_MIN + dice.exponential(mean_pause);
        target = dice.pick(fault.targets()).copied().unwrap_or(target);
    }
    strikes
}

fn minimum(fault: Fault) -> Duration {
    match fault {
        // The control plane reacts to a silent node only after a grace period.
        Fault::NodePartition | Fault::StaleAgent | Fault::RegionFence => Duration::from_secs(12),
        // A master must start, or notice the fault, and serve meanwhile.
        Fault::WipedDisk | Fault::WrongKey | Fault::BitFlip | Fault::FullDisk | Fault::Wan => {
            Duration::from_secs(4)
        }
        Fault::ClockJump
        | Fault::ClockDrift
        | Fault::ClockStep
        | Fault::HungDisk
        | Fault::SlowSync
        | Fault::SlowSyncAll
        | Fault::MtuBlackHole
        | Fault::SlowLink
        | Fault::Stalls => Duration::from_secs(3),
        _ => LASTS_MIN,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn only_a_sequence_distinguishes_strikes_by_target() {
        let strike = |fault, target| Strike {
            fault,
            target,
            at: Duration::ZERO,
            lasts: LASTS_MIN,
            seed: 0,
        };
        let earlier = [strike(Fault::Kill, Target::StoreLeader)];
        let repeats = |fault, target| {
            [Order::Overlapping, Order::Sequential]
                .map(|order| order.repeats(&strike(fault, target), &earlier))
        };
        assert_eq!(repeats(Fault::Kill, Target::StoreLeader), [true, true]);
        assert_eq!(repeats(Fault::Kill, Target::One), [true, false]);
        assert_eq!(repeats(Fault::Pause, Target::StoreLeader), [false, false]);
    }

    #[test]
    fn a_seed_determines_the_schedule() {
        assert_eq!(schedule(Fault::ALL, 1, HOUR), schedule(Fault::ALL, 1, HOUR));
        assert_ne!(schedule(Fault::ALL, 1, HOUR), schedule(Fault::ALL, 2, HOUR));
    }

    #[test]
    fn every_fault_strikes_also_in_a_short_run() {
        for seconds in [0, 1, 30] {
            let strikes = schedule(Fault::ALL, 7, Duration::from_secs(seconds));
            for fault in Fault::ALL {
                assert!(strikes.iter().any(|one| one.fault == *fault), "{fault:?}");
            }
        }
    }

    #[test]
    fn a_fault_overlaps_with_others_but_not_with_itself() {
        let strikes = schedule(&[Fault::Kill, Fault::Isolate, Fault::Kill], 3, HOUR);
        let overlap = |same: bool| {
            strikes.iter().enumerate().any(|(index, first)| {
                let during = strikes[index + 1..].iter();
                let mut during = during.take_while(|next| next.at < first.at + first.lasts);
                during.any(|next| (next.fault == first.fault) == same)
            })
        };
        assert!(overlap(false) && !overlap(true));
        assert!(strikes.iter().all(|one| one.at + one.lasts <= HOUR));
        for target in Fault::Kill.targets() {
            let is_hit = |one: &Strike| one.fault == Fault::Kill && one.target == *target;
            assert!(strikes.iter().any(is_hit), "{target:?}");
        }
    }
}
