//! A CPU budget for the nodes of a large cluster that connect: a token bucket, and a queue for each [`Purpose`].
//!
//! Priority and Fairness sees a client only after its handshake. Thousands that connect at once would delay all requests,
//! which would then time out and cause further connections. `ticket` decides what waits here, and measures its cost.
//! The newest waiter goes first, since it is the least likely to have given up.

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Duration;

use seams::lock;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep};

/// Of each queue. Beyond it, the oldest waiter is rejected.
const CAPACITY: usize = 8192;
/// An address's further waiters within this time are admitted last and rejected first, so a flood starves no other address.
const WINDOW: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(10);
/// The budget is this share of the worker threads' time, plus a share of the time that the machine is idle.
const GUARANTEED_SHARE: f64 = 1.0 / 32.0;
const IDLE_SHARE: f64 = 1.0 / 4.0;
/// The bounds of the credit and of the debt, per worker thread.
const BURST_SECONDS: f64 = 0.005;
const DEBT_SECONDS: f64 = 0.05;
/// Charged at admission. It bounds a batch, whose measured cost follows later, and pays for accepting the connection.
const FEE_SECONDS: f64 = 0.000_25;
/// API connections carry the Lease renewals. Even without credit, their longest queue is admitted within a quarter
/// of a node's default grace period, since a node that waits also tries other masters, and at a minimum rate.
const DRAIN_SECONDS: f64 = 12.0;
const CONNECTIONS_PER_SECOND_MIN: f64 = 100.0;
/// Without credit, while no API connection waits. One busy connection can spend the whole budget.
const TUNNELS_PER_SECOND_MIN: f64 = 5.0;
/// For so long after the start, tunnels get no credit on a saturated machine: the informers need the CPU.
const STARTUP: Duration = Duration::from_secs(60);
/// A machine with a smaller idle share is saturated.
const IDLE_MIN: f64 = 0.1;

/// Deferrable work, the most urgent first.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Purpose {
    /// The API connection of a node with a pending pod.
    PendingPod,
    /// Any other API connection.
    Requests,
    /// The first watches and lists of a connection.
    Reads,
    Tunnel,
}

#[derive(Default)]
struct Queue {
    /// The first waiter of each address in a [`WINDOW`], and then all others. In each, the oldest is first.
    lanes: [VecDeque<oneshot::Sender<()>>; 2],
    /// The addresses of the current window.
    sources: BTreeSet<IpAddr>,
    window_start: Option<Instant>,
}

impl Queue {
    fn push(&mut self, source: IpAddr, turn: oneshot::Sender<()>) {
        if self.window_start.is_none_or(|at| at.elapsed() >= WINDOW) {
            self.window_start = Some(Instant::now());
            self.sources.clear();
        }
        if self.len() == CAPACITY {
            drop(self.lanes.iter_mut().rev().find_map(VecDeque::pop_front));
        }
        let is_first = self.sources.len() < CAPACITY && self.sources.insert(source);
        self.lanes[usize::from(!is_first)].push_back(turn);
    }

    fn pop(&mut self) -> Option<oneshot::Sender<()>> {
        self.lanes.iter_mut().find_map(VecDeque::pop_back)
    }

    fn len(&self) -> usize {
        self.lanes.iter().map(VecDeque::len).sum()
    }
}

#[derive(Default)]
pub(super) struct Pacer {
    /// By [`Purpose`].
    queues: Mutex<[Queue; 4]>,
    /// Since the last tick.
    spent: Mutex<Duration>,
    arrived: Notify,
}

#[derive(Default)]
struct Budget {
    workers: f64,
    credit_seconds: f64,
    /// API connections that may start without credit.
    allowance: f64,
    /// The same for tunnels.
    tunnel_allowance: f64,
    /// Tunnels start only at their minimum rate.
    defers_tunnels: bool,
    /// The most API connections that have waited since none did.
    peak: usize,
    /// The next API connection is one without a pending pod, if any waits.
    skips_pending_pods: bool,
}

impl Pacer {
    /// The result completes when the work may start, and fails if the queue overflows. The caller sets the deadline.
    pub(super) fn enqueue(&self, purpose: Purpose, source: IpAddr) -> oneshot::Receiver<()> {
        let (sender, turn) = oneshot::channel();
        lock(&self.queues)[purpose as usize].push(source, sender);
        self.arrived.notify_one();
        turn
    }

    /// Records the time that admitted work took.
    pub(super) fn charge(&self, time: Duration) {
        *lock(&self.spent) += time;
    }

    /// Admits a batch per tick. `idle_cpu` is from 0 to 1, or `None` while the server cannot serve. Never returns.
    pub(super) async fn run(&self, workers: usize, mut idle_cpu: impl FnMut() -> Option<f64>) {
        let mut budget = Budget {
            workers: workers as f64,
            ..Budget::default()
        };
        let started = Instant::now();
        let mut last_tick = started;
        loop {
            while !self.has_waiters() {
                self.arrived.notified().await;
            }
            let elapsed = last_tick.elapsed();
            last_tick += elapsed;
            if let Some(idle) = idle_cpu() {
                budget.defers_tunnels = idle < IDLE_MIN && started.elapsed() < STARTUP;
                budget.refill(elapsed, std::mem::take(&mut *lock(&self.spent)), idle);
                budget.spend(&mut lock(&self.queues));
            }
            sleep(TICK).await;
        }
    }

    fn has_waiters(&self) -> bool {
        let mut queues = lock(&self.queues);
        for lane in queues.iter_mut().flat_map(|queue| &mut queue.lanes) {
            while lane.pop_front_if(|turn| turn.is_closed()).is_some() {}
        }
        queues.iter().any(|queue| queue.len() > 0)
    }
}

impl Budget {
    fn refill(&mut self, elapsed: Duration, spent: Duration, idle: f64) {
        let seconds = elapsed.as_secs_f64();
        let earned = seconds * self.workers * (GUARANTEED_SHARE + idle * IDLE_SHARE);
        let credit = self.credit_seconds + earned - spent.as_secs_f64();
        self.credit_seconds =
            credit.clamp(-DEBT_SECONDS * self.workers, BURST_SECONDS * self.workers);
        let rate = (self.peak as f64 / DRAIN_SECONDS).max(CONNECTIONS_PER_SECOND_MIN);
        self.allowance = self.allowance.fract() + rate * seconds.min(1.0);
        self.tunnel_allowance =
            self.tunnel_allowance.fract() + TUNNELS_PER_SECOND_MIN * seconds.min(1.0);
    }

    fn spend(&mut self, queues: &mut [Queue; 4]) {
        let (connections, others) = queues.split_at_mut(Purpose::Reads as usize);
        while (self.credit_seconds > 0.0 || self.allowance >= 1.0)
            && self.admit_connection(connections)
        {
            self.credit_seconds -= FEE_SECONDS;
            self.allowance = (self.allowance - 1.0).max(0.0);
        }
        let (reads, tunnels) = others.split_at_mut(1);
        while self.credit_seconds > 0.0
            && (admit_one(reads) || !self.defers_tunnels && admit_one(tunnels))
        {
            self.credit_seconds -= FEE_SECONDS;
        }
        self.peak = match connections.iter().map(Queue::len).sum() {
            0 => 0,
            waiting => self.peak.max(waiting),
        };
        while self.peak == 0 && self.tunnel_allowance >= 1.0 && admit_one(tunnels) {
            self.credit_seconds -= FEE_SECONDS;
            self.tunnel_allowance -= 1.0;
        }
    }

    /// The two queues alternate, since any client can claim the name of a node with a pending pod.
    fn admit_connection(&mut self, queues: &mut [Queue]) -> bool {
        let others = &mut queues[Purpose::Requests as usize..];
        let is_admitted = self.skips_pending_pods && admit_one(others) || admit_one(queues);
        self.skips_pending_pods ^= is_admitted;
        is_admitted
    }
}

/// False if nobody waits.
fn admit_one(queues: &mut [Queue]) -> bool {
    queues
        .iter_mut()
        .any(|queue| std::iter::from_fn(|| queue.pop()).any(|turn| turn.send(()).is_ok()))
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use futures::stream::FuturesUnordered;
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    fn enqueue(pacer: &Pacer, purpose: Purpose, count: usize) -> Vec<oneshot::Receiver<()>> {
        (0..count)
            .map(|_| pacer.enqueue(purpose, [192, 0, 2, 1].into()))
            .collect()
    }

    /// The second in which each queue empties, on two workers. Each waiter costs 2.5 ms, including its fee.
    async fn drain(counts: [usize; 4], idle: Option<f64>) -> [Option<u64>; 4] {
        let pacer = &Pacer::default();
        let start = Instant::now();
        let mut waiters = FuturesUnordered::new();
        for purpose in [
            Purpose::PendingPod,
            Purpose::Requests,
            Purpose::Reads,
            Purpose::Tunnel,
        ] {
            for turn in enqueue(pacer, purpose, counts[purpose as usize]) {
                waiters.push(async move { turn.await.map(|()| purpose) });
            }
            drop(pacer.enqueue(purpose, [192, 0, 2, 1].into()));
        }
        let mut ends = [None; 4];
        let work = async {
            while let Some(purpose) = waiters.next().await {
                pacer.charge(Duration::from_micros(2250));
                ends[purpose.unwrap() as usize] = Some(start.elapsed().as_secs());
            }
        };
        tokio::select! {
            () = pacer.run(2, || idle) => {}
            () = work => {}
            () = sleep(STARTUP * 2) => {}
        }
        ends
    }

    #[tokio::test(start_paused = true)]
    async fn work_follows_the_budget_and_api_connections_have_a_deadline() {
        for (counts, idle, expected) in [
            // 0.56 cores admit 225 a second.
            ([110, 450, 450, 450], 1.0, [0, 2, 4, 6]),
            // 0.06 cores admit 25 a second, once the debt of the connections is paid.
            ([30, 120, 110, 100], 0.0, [0, 1, 9, 21]),
            ([10, 2000, 25, 25], 0.0, [0, 12, 15, 17]),
            // 5 tunnels a second in the first minute, then 25.
            ([1, 1, 1, 550], 0.0, [0, 0, 0, 70]),
        ] {
            let ends = drain(counts, Some(idle)).await.map(Option::unwrap);
            let is_close = |at: usize| ends[at].abs_diff(expected[at]) <= 1;
            assert!((0..4).all(is_close), "{ends:?}, expected {expected:?}");
        }
        assert_eq!(drain([1; 4], None).await, [None; 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn claims_of_pending_pods_do_not_starve_other_nodes() {
        let ends = drain([1000, 10, 0, 0], Some(0.0)).await;
        assert_eq!(ends[Purpose::Requests as usize], Some(0));
    }

    #[test]
    fn tunnels_start_while_other_work_spends_the_budget() {
        let pacer = Pacer::default();
        let _reads = enqueue(&pacer, Purpose::Reads, 10);
        let _tunnels = enqueue(&pacer, Purpose::Tunnel, 10);
        let mut budget = Budget {
            workers: 2.0,
            ..Budget::default()
        };
        let second = Duration::from_secs(1);
        budget.refill(second, second, 0.0);
        let mut queues = lock(&pacer.queues);
        budget.spend(&mut queues);
        assert_eq!(queues.each_ref().map(Queue::len), [0, 0, 10, 5]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_queue_rejects_its_oldest() {
        let pacer = Pacer::default();
        let mut turns = enqueue(&pacer, Purpose::Tunnel, CAPACITY + 1);
        // The first is in the other lane.
        assert_eq!(turns[1].try_recv(), Err(TryRecvError::Closed));
        assert_eq!(turns[2].try_recv(), Err(TryRecvError::Empty));
        drop(turns);
        assert!(!pacer.has_waiters());
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_neither_evicts_nor_starves_another_address() {
        let pacer = Pacer::default();
        let mut node = pacer.enqueue(Purpose::Requests, [192, 0, 2, 2].into());
        let _flood = enqueue(&pacer, Purpose::Requests, 2 * CAPACITY);
        for _ in 0..2 {
            assert!(admit_one(lock(&pacer.queues).as_mut_slice()));
        }
        assert_eq!(node.try_recv(), Ok(()));
    }
}
