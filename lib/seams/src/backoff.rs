//! Exponential backoff.

use std::time::Duration;

use crate::Rng;

/// Delays that double from a minimum to a maximum.
///
/// A retry loop calls [`next`](Self::next). Code that keeps a count or a delay per object calls
/// [`nth`](Self::nth) or [`after`](Self::after) on a constant.
#[derive(Debug, Clone)]
pub struct Backoff {
    least: Duration,
    most: Duration,
    next: Duration,
}

impl Backoff {
    /// Waits from the least to the most.
    pub const fn new(least: Duration, most: Duration) -> Self {
        Self {
            least,
            most,
            next: least,
        }
    }

    /// The next delay, with jitter so that clients that failed together do not retry together.
    pub fn next(&mut self, rng: &dyn Rng) -> Duration {
        rng.jitter(self.next_exact())
    }

    /// The next delay, without jitter.
    pub fn next_exact(&mut self) -> Duration {
        let delay = self.next;
        self.next = self.after(delay);
        delay
    }

    /// It went well: the next wait is the least.
    pub fn reset(&mut self) {
        self.next = self.least;
    }

    /// The delay for failure number `n`, counted from zero, without jitter.
    pub fn nth(&self, n: u32) -> Duration {
        let factor = 2_u32.saturating_pow(n);
        self.least.saturating_mul(factor).min(self.most)
    }

    /// The delay that follows `previous`, without jitter. The first delay follows zero.
    pub fn after(&self, previous: Duration) -> Duration {
        previous.saturating_mul(2).max(self.least).min(self.most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(60));

    #[test]
    fn delays_double_up_to_the_maximum() {
        let (mut backoff, mut previous) = (BACKOFF, Duration::ZERO);
        for (n, delay) in (0..).zip([10, 20, 40, 60, 60].map(Duration::from_secs)) {
            assert_eq!(backoff.next_exact(), delay);
            assert_eq!(BACKOFF.nth(n), delay);
            assert_eq!(BACKOFF.after(previous), delay);
            previous = delay;
        }
        assert_eq!(BACKOFF.nth(u32::MAX), previous);
        backoff.reset();
        assert_eq!(backoff.next_exact(), BACKOFF.nth(0));
    }
}
