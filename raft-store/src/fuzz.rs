//! Fuzz targets. `make fuzz` runs them under libFuzzer, and the test below on seeded mutations.

use crate::consensus::replication::peer_server::fuzz as peer;
use crate::mvcc::fuzz as apply;
use crate::wal::fuzz as log;

/// Code that must hold for any input.
pub struct Target {
    /// Its name on the command line.
    pub name: &'static str,
    /// Panics if the input shows a bug. Returns whether the input was accepted.
    pub run: fn(&[u8]) -> bool,
    /// Valid inputs to start from.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// All targets.
pub const TARGETS: [Target; 3] = [apply::TARGET, log::TARGET, peer::TARGET];

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::*;

    #[test]
    fn all_seeds_are_accepted() {
        for Target { name, run, seeds } in TARGETS {
            assert!(seeds().iter().all(|seed| run(seed)), "{name}");
        }
    }

    proptest! {
        #[test]
        fn properties_hold_for_mutated_seeds(
            seed: Index,
            mutations in vec((any::<Index>(), prop_oneof![0..8u8, any::<u8>()]), 1..6),
        ) {
            for Target { run, seeds, .. } in TARGETS {
                let mut input = seed.get(&seeds()).clone();
                for (place, byte) in &mutations {
                    *place.get_mut(&mut input) = *byte;
                }
                run(&input);
            }
        }
    }
}
