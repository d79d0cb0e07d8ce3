//! Carries the spans that added a key to the worker that takes it.

use std::fmt::Display;
use std::sync::Arc;

use spans::Span;

use super::any_key::AnyKey;
use super::{Queue, State};

/// The causes that are kept for one key.
const CAUSES_MAX: usize = 8;

impl State {
    /// Notes the current span as a cause. One from each trace is enough to join them.
    pub(super) fn note_cause(&mut self, key: &Arc<dyn AnyKey>) {
        let Some(cause) = spans::current().filter(|_| !self.is_closed) else {
            return;
        };
        let causes = self.causes.entry(key.clone()).or_default();
        if causes.len() < CAUSES_MAX && causes.iter().all(|one| one.trace_id != cause.trace_id) {
            causes.push(cause);
        }
    }
}

impl<K: Clone + Ord + Send + Sync + 'static> Queue<K> {
    /// Starts the span of the work on a key that was just taken. Its first cause is the parent, and the others are
    /// links.
    pub fn span(&self, key: &K, name: impl Display) -> Span {
        let causes = self.inner.state().causes.remove::<dyn AnyKey>(key);
        let mut causes = causes.into_iter().flatten();
        let span = Span::under(causes.next(), name);
        causes.fold(span, Span::linked_to)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use spans::{Context, within};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn causes_are_bounded_in_number_and_in_time() {
        let queue = Queue::new("test", seams::Seams::real().rng);
        let context = |trace: u128| {
            Some(Context {
                trace_id: trace.into(),
                span_id: 1.into(),
            })
        };
        let work = async || {
            let key = queue.next().await.unwrap();
            let causes = queue.inner.state().causes.values().flatten().count();
            queue.done(&key);
            causes
        };
        for (traces, expected) in [(2, 2), (20, CAUSES_MAX)] {
            (0..40).for_each(|n| within(context(n % traces), || queue.add("a")));
            assert_eq!(work().await, expected);
        }
        for (seconds, expected) in [(1, 1), (60, 0)] {
            within(context(1), || {
                queue.add_after("a", Duration::from_secs(seconds))
            });
            assert_eq!(work().await, expected);
        }
    }
}
