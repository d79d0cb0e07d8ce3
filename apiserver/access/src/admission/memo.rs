//! State that a request keeps across its attempts, so that a retry calls no webhook twice.
//!
//! Responses are kept by the webhook's input. The input repeats only if the request's random
//! values (UID, generated names, addresses) do, so these are derived from one seed.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use seams::{Rng, lock};
use tokio::sync::OnceCell;

use super::webhook::Response;
use crate::outbound::webhook::CallError;

/// The memory of the responses that are kept. A deletecollection gets some for every object.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// The least that an entry counts for.
const ENTRY_BYTES: usize = 1024;

/// The result of a webhook call.
type Called = Result<Arc<Response>, CallError>;

#[derive(Default)]
struct Responses {
    by_digest: HashMap<[u8; 32], Called>,
    bytes: usize,
}

/// The state that one request keeps across retries.
#[derive(Default)]
pub struct Memo {
    seed: OnceLock<[u64; 2]>,
    retries: AtomicU32,
    responses: Mutex<Responses>,
    /// Set once the request has waited for the cache.
    pub(super) barrier: OnceCell<u64>,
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

    pub(super) fn response(&self, digest: &[u8; 32]) -> Option<Called> {
        lock(&self.responses).by_digest.get(digest).cloned()
    }

    pub(super) fn keep_response(&self, digest: [u8; 32], called: Called) {
        let mut responses = lock(&self.responses);
        if responses.bytes > RESPONSE_BYTES_MAX {
            *responses = Responses::default();
        }
        responses.bytes += ENTRY_BYTES + called.as_ref().map_or(0, |response| response.bytes);
        responses.by_digest.insert(digest, called);
    }
}
