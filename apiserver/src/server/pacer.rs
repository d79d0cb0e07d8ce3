//! Paces the TLS handshakes of the nodes of a large cluster.
//!
//! Priority and Fairness sees a client only after its handshake. Thousands that connect at once would delay all requests,
//! which would then time out and cause further connections. Only clients that offer [`DEFERRABLE`] wait here, so users and
//! health checks never do. The newest goes first, since it is the least likely to have given up.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use api::slack::DEFERRABLE;
use rustls::server::ClientHello;
use seams::lock;
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep};

/// Of each queue. Beyond it, the oldest connection is closed.
const CAPACITY: usize = 8192;
/// Even a busy server starts one handshake per tick, so that nodes return within their grace period.
const TICK: Duration = Duration::from_millis(10);
/// A busy server starts a tunnel's handshake only in every nth round.
const TUNNEL_ROUNDS: u32 = 4;
const BATCH_MAX: usize = 100;
/// The server is busy if a tick is this late, or if this many tasks wait in the runtime's shared queue.
const BUSY_DELAY: Duration = Duration::from_millis(5);
const BUSY_QUEUE_DEPTH: usize = 64;

/// The purpose of a deferrable connection, the more urgent first.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    Requests,
    Tunnel,
}

impl Purpose {
    /// `None` unless the handshake is deferrable. Only tunnels use HTTP/1.1.
    pub(super) fn of(hello: &ClientHello<'_>) -> Option<Self> {
        let offers = |name: &[u8]| {
            hello
                .alpn()
                .is_some_and(|mut all| all.any(|one| one == name))
        };
        offers(DEFERRABLE).then(|| {
            if offers(b"h2") {
                Self::Requests
            } else {
                Self::Tunnel
            }
        })
    }
}

#[derive(Default)]
pub(super) struct Pacer {
    /// By [`Purpose`], the oldest first.
    queues: Mutex<[VecDeque<oneshot::Sender<()>>; 2]>,
    arrived: Notify,
}

impl Pacer {
    /// The result completes when the handshake may start, and fails if the queue overflows. The caller sets the deadline.
    pub(super) fn enqueue(&self, purpose: Purpose) -> oneshot::Receiver<()> {
        let (sender, turn) = oneshot::channel();
        let queue = &mut lock(&self.queues)[purpose as usize];
        if queue.len() == CAPACITY {
            queue.pop_front();
        }
        queue.push_back(sender);
        self.arrived.notify_one();
        turn
    }

    /// Admits a batch per tick while the server `can_serve`. Batches grow until it is busy. Never returns.
    pub(super) async fn run(&self, can_serve: impl Fn() -> bool) {
        loop {
            self.arrived.notified().await;
            let (mut batch, mut busy_rounds) = (1, 0_u32);
            while self.has_waiters() {
                if can_serve() {
                    let left = batch - self.admit(Purpose::Requests, batch);
                    if busy_rounds.is_multiple_of(TUNNEL_ROUNDS) {
                        self.admit(Purpose::Tunnel, left);
                    }
                } else {
                    batch = 0;
                }
                let start = Instant::now();
                sleep(TICK).await;
                let elapsed = start.elapsed();
                (batch, busy_rounds) = match is_busy(elapsed) {
                    true => (
                        elapsed.div_duration_f32(TICK) as usize,
                        busy_rounds.wrapping_add(1),
                    ),
                    false => (batch + 1, 0),
                };
                batch = batch.min(BATCH_MAX);
            }
        }
    }

    fn has_waiters(&self) -> bool {
        let mut queues = lock(&self.queues);
        for queue in queues.iter_mut() {
            while queue.pop_front_if(|turn| turn.is_closed()).is_some() {}
        }
        queues.iter().any(|queue| !queue.is_empty())
    }

    /// Returns how many were admitted.
    fn admit(&self, purpose: Purpose, most: usize) -> usize {
        let queue = &mut lock(&self.queues)[purpose as usize];
        let newest = std::iter::from_fn(|| queue.pop_back());
        newest
            .filter_map(|turn| turn.send(()).ok())
            .take(most)
            .count()
    }
}

fn is_busy(tick: Duration) -> bool {
    tick >= TICK + BUSY_DELAY
        || Handle::current().metrics().global_queue_depth() >= BUSY_QUEUE_DEPTH
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;

    use futures::FutureExt;
    use tokio::sync::oneshot::error::TryRecvError;
    use tokio::time::advance;

    use super::*;

    fn enqueue(pacer: &Pacer, purpose: Purpose, count: usize) -> Vec<oneshot::Receiver<()>> {
        (0..count).map(|_| pacer.enqueue(purpose)).collect()
    }

    /// Removes and counts the admitted ones, from the newest on.
    fn admitted(turns: &mut Vec<oneshot::Receiver<()>>) -> usize {
        std::iter::from_fn(|| turns.pop_if(|turn| turn.try_recv().is_ok())).count()
    }

    #[tokio::test(start_paused = true)]
    async fn batches_grow_until_a_tick_is_late_and_tunnels_come_last() {
        let (pacer, can_serve) = (Pacer::default(), Cell::new(false));
        let mut requests = enqueue(&pacer, Purpose::Requests, 12);
        let mut tunnels = enqueue(&pacer, Purpose::Tunnel, 100);
        drop(pacer.enqueue(Purpose::Requests));
        let mut running = pin!(pacer.run(|| can_serve.get()));
        let mut tick = async |millis| {
            advance(Duration::from_millis(millis)).await;
            running.as_mut().now_or_never();
            (admitted(&mut requests), admitted(&mut tunnels))
        };
        for _ in 0..5 {
            assert_eq!(tick(11).await, (0, 0));
        }
        can_serve.set(true);
        for batch in 1..=4 {
            assert_eq!(tick(11).await, (batch, 0));
        }
        for expected in [(2, 0), (0, 0), (0, 0), (0, 2)] {
            assert_eq!(tick(25).await, expected);
        }
        assert_eq!(tick(11).await, (0, 3));
    }

    #[test]
    fn a_full_queue_rejects_its_oldest() {
        let pacer = Pacer::default();
        let mut turns = enqueue(&pacer, Purpose::Tunnel, CAPACITY + 1);
        assert_eq!(turns[0].try_recv(), Err(TryRecvError::Closed));
        assert_eq!(turns[1].try_recv(), Err(TryRecvError::Empty));
        drop(turns);
        assert!(!pacer.has_waiters());
    }
}
