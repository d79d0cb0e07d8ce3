//! Gaps between successes while a leader is away, and the tasks that look for them.

use std::time::{Duration, Instant};

/// The longest time between two successes that ends after the strike.
pub(crate) fn longest(successes: &[Instant], struck: Instant) -> Duration {
    let gaps = successes.windows(2).filter(|pair| pair[1] > struck);
    gaps.map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}
