//! Batches the evictions that charge one PodDisruptionBudget.
//!
//! Its status must name a pod before the pod is deleted, and only one write can replace a revision. So the evictions
//! that arrive during a write share the next one, which the first of them makes.

use std::sync::Mutex;

use apiserver_protocol::error::Outcome;
use apiserver_storage::{Contended, failure};
use seams::lock;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Mutex as AsyncMutex, oneshot};
use tokio::time::{Instant, timeout_at};

/// The evictions that wait on this server. Flow control bounds their number.
#[derive(Default)]
pub(crate) struct Disruptions(Contended<Queue>);

#[derive(Default)]
struct Queue {
    writing: AsyncMutex<()>,
    waiting: Mutex<Vec<(Pod, oneshot::Sender<Outcome<()>>)>>,
}

/// A pod that is to be charged.
pub(crate) struct Pod {
    pub(crate) name: String,
    /// It was in a write with an unknown outcome, so the status may name it already.
    pub(crate) is_retried: bool,
}

/// The result of one write for a batch of pods.
#[derive(Clone)]
pub(crate) struct Charged {
    /// So many of the first pods were charged.
    pub(crate) count: usize,
    /// Why the others were not.
    pub(crate) rest: Outcome<()>,
}

impl Disruptions {
    /// Charges a pod, with `write` or with that of another call with the same `key`.
    pub(crate) async fn charge<F: Future<Output = Charged>>(
        &self,
        key: &str,
        pod: &str,
        deadline: Instant,
        write: impl Fn(Vec<Pod>) -> F,
    ) -> Outcome<()> {
        let queue = self.0.get(key);
        // A sender is dropped if the request that wrote was cancelled or timed out.
        let mut is_retried = false;
        loop {
            let pod = Pod {
                name: pod.to_string(),
                is_retried: std::mem::replace(&mut is_retried, true),
            };
            let (sender, mut verdict) = oneshot::channel();
            lock(&queue.waiting).push((pod, sender));
            let writing = timeout_at(deadline, queue.writing.lock()).await;
            let _writing = writing.map_err(|_| failure::of_deadline())?;
            match verdict.try_recv() {
                Ok(outcome) => return outcome,
                Err(TryRecvError::Closed) => continue,
                Err(TryRecvError::Empty) => {}
            }
            let mut batch = std::mem::take(&mut *lock(&queue.waiting));
            batch.retain(|(_, sender)| !sender.is_closed());
            // Those that are charged already must not come after one that is rejected.
            batch.sort_by_key(|(pod, _)| !pod.is_retried);
            let (pods, senders): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
            let Charged { count, rest } = write(pods).await;
            // The others have deadlines of their own.
            if rest.as_ref().is_err_and(|status| status.code == 504) {
                return rest;
            }
            for (position, sender) in senders.into_iter().enumerate() {
                let outcome = if position < count {
                    Ok(())
                } else {
                    rest.clone()
                };
                // Its request may have been cancelled meanwhile.
                let _ = sender.send(outcome);
            }
            if let Ok(outcome) = verdict.try_recv() {
                return outcome;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use api::status::Status;
    use futures::future::join_all;
    use futures::poll;

    use super::*;
    use crate::testing::PATIENCE;

    #[tokio::test]
    async fn waiting_pods_share_one_write_and_outlast_a_cancelled_one() {
        let (disruptions, deadline) = (Disruptions::default(), Instant::now() + PATIENCE);
        let writes = Mutex::new(Vec::new());
        let allow_two = async |pods: Vec<Pod>| {
            let names: Vec<&str> = pods.iter().map(|pod| &*pod.name).collect();
            lock(&writes).push(names.join(" "));
            let rest = Err(Status::too_many_requests("exhausted", 0).into());
            Charged { count: 2, rest }
        };
        let mut first = Box::pin(disruptions.charge("b", "p", deadline, |_| pending()));
        assert!(poll!(&mut first).is_pending());
        let others = ["q", "r", "s"].map(|pod| disruptions.charge("b", pod, deadline, &allow_two));
        let mut others = join_all(others);
        assert!(poll!(&mut others).is_pending());
        drop(first);
        let charged: Vec<bool> = others.await.iter().map(Result::is_ok).collect();
        assert_eq!(charged, [true, true, false]);
        assert_eq!(*lock(&writes), ["q r s"]);
    }

    #[tokio::test]
    async fn the_pods_of_a_cancelled_write_are_marked_in_the_next() {
        let (disruptions, deadline) = (Disruptions::default(), Instant::now() + PATIENCE);
        let mut first = Box::pin(disruptions.charge("b", "p", deadline, |_| pending()));
        let mut second = Box::pin(disruptions.charge("b", "q", deadline, |_| pending()));
        let write = async |pods: Vec<Pod>| Charged {
            count: pods.iter().filter(|pod| pod.is_retried).count(),
            rest: Err(Status::too_many_requests("exhausted", 0).into()),
        };
        let mut third = Box::pin(disruptions.charge("b", "r", deadline, &write));
        assert!(poll!(&mut first).is_pending());
        assert!(poll!(&mut second).is_pending());
        assert!(poll!(&mut third).is_pending());
        drop(first);
        assert!(poll!(&mut second).is_pending());
        drop(second);
        third.await.unwrap();
    }
}
