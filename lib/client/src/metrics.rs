//! What is counted in a process that uses the API: the depths and times of queues, under the names that
//! upstream's components have for them, for all queues of the process.

mod health_checks;
mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use seams::lock;
use seams::metrics::{Counter, Gauge, Histogram, labels, write_series, write_values};
use tokio::time::Instant;

pub use health_checks::HealthChecks;
pub(crate) use requests::Attempt;
pub use requests::measured;

/// The bounds of workqueue_* buckets, in seconds: ten, each ten times the one before.
const BOUNDS: [f64; 10] = [1e-8, 1e-7, 1e-6, 1e-5, 1e-4, 1e-3, 1e-2, 1e-1, 1.0, 10.0];

/// What is counted of the queues of one name.
#[derive(Debug)]
pub struct QueueCounts {
    /// Keys that wait.
    pub depth: Gauge,
    /// Keys that were added.
    pub adds: Counter,
    /// Keys that were added after a failure.
    pub retries: Counter,
    /// How long keys waited.
    pub waits: Histogram,
    /// How long workers had keys.
    pub works: Histogram,
    /// Since when workers have the keys that they have; the number keeps equal times apart.
    working: Mutex<BTreeSet<Ticket>>,
    tickets: AtomicU64,
}

/// A key that a worker has.
pub(crate) type Ticket = (Instant, u64);

/// The counts of the queues of one name, shared by all of them.
#[derive(Debug, Clone)]
pub struct QueueSeries(Arc<QueueCounts>);

impl std::ops::Deref for QueueSeries {
    type Target = QueueCounts;

    fn deref(&self) -> &QueueCounts {
        &self.0
    }
}

impl QueueSeries {
    fn new() -> Self {
        Self(Arc::new(QueueCounts {
            depth: Gauge::default(),
            adds: Counter::default(),
            retries: Counter::default(),
            waits: Histogram::new(&BOUNDS),
            works: Histogram::new(&BOUNDS),
            working: Mutex::default(),
            tickets: AtomicU64::new(0),
        }))
    }

    pub(crate) fn added(&self) {
        self.adds.inc();
        self.depth.inc();
    }

    pub(crate) fn took(&self, waited: Option<Duration>, now: Instant) -> Ticket {
        self.depth.dec();
        if let Some(waited) = waited {
            self.waits.observe(waited.as_secs_f64());
        }
        let ticket = (now, self.tickets.fetch_add(1, Relaxed));
        self.working().insert(ticket);
        ticket
    }

    pub(crate) fn worked(&self, ticket: Ticket, now: Instant) {
        self.works.observe((now - ticket.0).as_secs_f64());
        self.gave_up(ticket);
    }

    pub(crate) fn gave_up(&self, ticket: Ticket) {
        self.working().remove(&ticket);
    }

    fn working(&self) -> MutexGuard<'_, BTreeSet<Ticket>> {
        lock(&self.working)
    }

    /// How long workers have had the keys that they have: together, and the longest.
    fn unfinished(&self, now: Instant) -> (Duration, Duration) {
        let working = self.working();
        let times = working.iter().map(|(since, _)| now - *since);
        let longest = working
            .first()
            .map_or(Duration::ZERO, |(since, _)| now - *since);
        (times.sum(), longest)
    }
}

/// Appends what a component counts.
type Page = Arc<dyn Fn(&mut String) + Send + Sync>;

/// Everything that is counted in this process.
#[derive(Default)]
pub struct Metrics {
    queues: Mutex<BTreeMap<String, QueueSeries>>,
    leaders: Mutex<BTreeMap<String, bool>>,
    pages: Mutex<BTreeMap<&'static str, Page>>,
    requests: requests::Requests,
}

/// The metrics of this process. They are the one thing that is shared by all its parts: a page of
/// metrics is of a process.
pub fn metrics() -> &'static Metrics {
    static METRICS: OnceLock<Metrics> = OnceLock::new();
    METRICS.get_or_init(Metrics::default)
}

impl Metrics {
    /// The counts of queues of a name.
    pub fn queue(&self, name: &str) -> QueueSeries {
        let mut queues = lock(&self.queues);
        let series = queues.entry(name.to_string());
        let series = series.or_insert_with(QueueSeries::new);
        series.clone()
    }

    /// Whether this process leads by a Lease.
    pub(crate) fn leads(&self, lease: &str, leads: bool) {
        let mut leaders = lock(&self.leaders);
        leaders.insert(lease.to_string(), leads);
    }

    /// What else a component counts, in place of what it told before.
    pub fn add(&self, component: &'static str, page: impl Fn(&mut String) + Send + Sync + 'static) {
        let mut pages = lock(&self.pages);
        pages.insert(component, Arc::new(page));
    }

    /// Appends what Prometheus reads.
    pub fn write(&self, out: &mut String) {
        let queues = lock(&self.queues);
        let queues = queues.clone();
        let named = |name: &str| labels(&["name"], &[name]);
        let all = || queues.iter().map(|(name, queue)| (named(name), queue));
        type Value = fn(&QueueSeries, Instant) -> f64;
        let gauges: [(&str, &str, Value); 5] = [
            ("workqueue_depth", "Keys that wait.", |queue, _| {
                queue.depth.get() as f64
            }),
            (
                "workqueue_adds_total",
                "Keys that were added.",
                |queue, _| queue.adds.get() as f64,
            ),
            (
                "workqueue_retries_total",
                "Keys that were added after a failure.",
                |queue, _| queue.retries.get() as f64,
            ),
            (
                "workqueue_unfinished_work_seconds",
                "How long workers have had their keys, together.",
                |queue, now| queue.unfinished(now).0.as_secs_f64(),
            ),
            (
                "workqueue_longest_running_processor_seconds",
                "How long the slowest worker has had its key.",
                |queue, now| queue.unfinished(now).1.as_secs_f64(),
            ),
        ];
        let now = Instant::now();
        for (metric, help, value) in gauges {
            let values = all().map(|(labels, queue)| (labels, value(queue, now)));
            write_values(out, metric, help, values);
        }
        let metric = "workqueue_queue_duration_seconds";
        let waits = all().map(|(labels, queue)| (labels, queue.waits.clone()));
        write_series(out, metric, "How long keys waited.", waits);
        let metric = "workqueue_work_duration_seconds";
        let works = all().map(|(labels, queue)| (labels, queue.works.clone()));
        write_series(out, metric, "How long workers had keys.", works);
        let metric = "leader_election_master_status";
        let leaders = lock(&self.leaders).clone().into_iter();
        let leaders = leaders.map(|(name, leads)| (named(&name), leads.into()));
        write_values(out, metric, "Whether this process leads.", leaders);
        self.requests.write(out);
        let pages = lock(&self.pages);
        let pages: Vec<Page> = pages.values().cloned().collect();
        pages.iter().for_each(|page| page(out));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_page_says_what_queues_do() {
        let metrics = Metrics::default();
        let queue = metrics.queue("q");
        let second = Duration::from_secs(1);
        let start = Instant::now();
        for _ in 0..3 {
            queue.added();
        }
        let first = queue.took(Some(second), start);
        queue.took(Some(second), start);
        tokio::time::advance(2 * second).await;
        queue.worked(first, Instant::now());
        metrics.leads("l", true);
        metrics.add("c", |out| out.push_str("old 1\n"));
        metrics.add("c", |out| out.push_str("component_total 1\n"));
        let mut page = String::new();
        metrics.write(&mut page);
        for line in [
            "workqueue_depth{name=\"q\"} 1",
            "workqueue_adds_total{name=\"q\"} 3",
            "workqueue_unfinished_work_seconds{name=\"q\"} 2",
            "workqueue_longest_running_processor_seconds{name=\"q\"} 2",
            "workqueue_queue_duration_seconds_bucket{name=\"q\",le=\"0.1\"} 0",
            "workqueue_queue_duration_seconds_bucket{name=\"q\",le=\"1\"} 2",
            "workqueue_work_duration_seconds_sum{name=\"q\"} 2.0",
            "workqueue_work_duration_seconds_count{name=\"q\"} 1",
            "leader_election_master_status{name=\"l\"} 1",
            "component_total 1",
        ] {
            assert!(page.lines().any(|found| found == line), "{line}\n{page}");
        }
        assert!(!page.contains("old"), "{page}");
    }
}
