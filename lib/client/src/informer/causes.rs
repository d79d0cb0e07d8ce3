//! The sampled writes that last changed objects, for those who act after the event: a new leader, the scheduler, a node.

use std::num::NonZeroUsize;
use std::sync::Mutex;
use std::time::Duration;

use lru::LruCache;
use seams::lock;
use spans::Context;
use tokio::time::Instant;

use crate::key::Key;

const OBJECTS_MAX: NonZeroUsize = NonZeroUsize::new(4096).expect("not zero");
/// Later work, such as the retries of a pod that fits nowhere, stays out of the trace.
const RETENTION: Duration = Duration::from_secs(300);

pub(super) struct Causes(Mutex<LruCache<Key, (Context, Instant)>>);

impl Causes {
    pub(super) fn new() -> Self {
        Self(Mutex::new(LruCache::sparse(OBJECTS_MAX)))
    }

    /// A change that was not sampled ends the trace of the one before it.
    pub(super) fn record(&self, key: Key, cause: Option<Context>) {
        match cause {
            Some(cause) => _ = lock(&self.0).put(key, (cause, Instant::now())),
            None => _ = lock(&self.0).pop(&key),
        }
    }

    pub(super) fn get(&self, key: &Key) -> Option<Context> {
        let (cause, recorded_at) = *lock(&self.0).get_mut(key)?;
        (recorded_at.elapsed() < RETENTION).then_some(cause)
    }
}

/// The cause in one line of a watch; see [`spans::WATCH_HEADER`].
pub(super) fn of_event(line: &[u8]) -> Option<Context> {
    Context::parse(
        line.strip_prefix(br#"{"traceparent":""#)?
            .get(..Context::LENGTH)?,
    )
}
