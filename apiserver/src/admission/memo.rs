//! State that a request keeps across its attempts, so that a retry calls no webhook twice.
//!
//! Responses are kept by the webhook's input. The input repeats only if the request's random
//! values (UID, generated names, addresses) do, so these are derived from one seed.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use seams::Rng;

/// What one request remembers.
#[derive(Default)]
pub struct Memo {
    seed: OnceLock<[u64; 2]>,
    retries: AtomicU32,
}

impl Memo {
    /// A random value that is the same for the same `purpose` throughout the request.
    pub fn random(&self, rng: &dyn Rng, purpose: impl Hash) -> u64 {
        let seed = self.seed.get_or_init(|| [rng.next_u64(), rng.next_u64()]);
        let mut hasher = DefaultHasher::new();
        (seed, purpose).hash(&mut hasher);
        hasher.finish()
    }

    /// How many attempts failed on a compare.
    pub fn retries(&self) -> u32 {
        self.retries.load(Ordering::Relaxed)
    }

    /// Counts a failed attempt.
    pub fn count_retry(&self) {
        self.retries.fetch_add(1, Ordering::Relaxed);
    }
}
