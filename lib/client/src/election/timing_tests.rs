//! Elections in virtual time, with the default durations, on a server of one Lease whose latency the test sets.

use std::time::SystemTime;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Method, Request, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use kube::client::Body;
use serde_json::{Value, json};
use tower::BoxError;

use super::*;
use crate::transport::transport;

const SECOND: Duration = Duration::from_secs(1);

/// A wall clock that follows tokio's paused clock.
struct VirtualClock(Instant);

impl seams::Clock for VirtualClock {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn wall(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + self.0.elapsed()
    }
}

#[derive(Clone)]
struct World {
    lease: watch::Sender<Lease>,
    latency: Arc<Mutex<Duration>>,
    dead: watch::Sender<BTreeSet<String>>,
    exited: watch::Sender<BTreeSet<String>>,
    /// The processes whose requests are held.
    stalled: watch::Sender<BTreeSet<String>>,
    /// Writes that failed because another came first.
    conflicts: Arc<Mutex<usize>>,
    /// The process and scope of each term so far.
    terms: Arc<Mutex<Vec<(&'static str, Tasks)>>>,
    tasks: Tasks,
}

impl World {
    /// Starts two candidates.
    fn start(latency: Duration) -> Self {
        let seams = Seams {
            clock: Arc::new(VirtualClock(Instant::now())),
            ..Seams::real()
        };
        let lease = json!({"metadata": {"namespace": "kube-system", "name": "test", "uid": "u", "resourceVersion": "1"}});
        let world = Self {
            lease: watch::Sender::new(serde_json::from_value(lease).unwrap()),
            latency: Arc::new(Mutex::new(latency)),
            dead: watch::Sender::default(),
            exited: watch::Sender::default(),
            stalled: watch::Sender::default(),
            conflicts: Arc::default(),
            terms: Arc::default(),
            tasks: seams.tasks(),
        };
        for name in ["one", "two"] {
            let (config, dead) = (Config::new("test", name), Some(world.dead.subscribe()));
            let elector = Elector::new(config, &world.client(name), dead, &seams, &world.tasks)
                .with_exited(Some(world.exited.subscribe()));
            let (terms, tasks) = (world.terms.clone(), world.tasks.clone());
            world.tasks.spawn("elector", async move {
                let lead = |term: Leadership| {
                    lock(&terms).push((name, term.tasks));
                    std::future::pending()
                };
                let evidence = tasks.declare(seams::Duty::new("election", "lead").optional());
                elector.run(&tasks, &evidence, lead).await;
            });
        }
        world
    }

    fn client(&self, name: &'static str) -> kube::Client {
        let world = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let world = world.clone();
            async move {
                world
                    .stalled
                    .subscribe()
                    .wait_for(|stalled| !stalled.contains(name))
                    .await?;
                let (code, lines) = if request.method() == Method::PUT {
                    let lease =
                        serde_json::from_slice(&request.into_body().collect_bytes().await?)?;
                    // A write goes on when its client gives up.
                    let (code, body) = world
                        .tasks
                        .spawn("write", world.clone().write(lease))
                        .await?;
                    (code, stream::iter([body]).boxed())
                } else if request.uri().path().ends_with("/test") {
                    let latency = *lock(&world.latency);
                    sleep(latency).await;
                    (200, stream::iter([json!(*world.lease.borrow())]).boxed())
                } else {
                    (200, world.watch())
                };
                let frames = lines
                    .map(|line| Ok::<_, BoxError>(Frame::data(Bytes::from(format!("{line}\n")))));
                Ok::<_, BoxError>(
                    Response::builder()
                        .status(code)
                        .body(StreamBody::new(frames))?,
                )
            }
        });
        kube::Client::new(transport(service), "default")
    }

    async fn write(self, mut lease: Lease) -> (u16, Value) {
        let latency = *lock(&self.latency);
        sleep(latency).await;
        if lease.version() != self.lease.borrow().version() {
            *lock(&self.conflicts) += 1;
            return (
                409,
                json!({"kind": "Status", "status": "Failure", "code": 409, "reason": "Conflict"}),
            );
        }
        lease.metadata.resource_version = Some((lease.version() + 1).to_string());
        self.lease.send_replace(lease.clone());
        (200, json!(lease))
    }

    fn watch(&self) -> stream::BoxStream<'static, Value> {
        let event = |kind: &str, object: &Lease| json!({"type": kind, "object": object});
        let mut initial = ["ADDED", "BOOKMARK"].map(|kind| event(kind, &self.lease.borrow()));
        initial[1]["object"]["metadata"]["annotations"] =
            json!({"k8s.io/initial-events-end": "true"});
        let changes = stream::unfold(self.lease.subscribe(), move |mut lease| async move {
            lease.changed().await.ok()?;
            let changed = event("MODIFIED", &lease.borrow());
            Some((changed, lease))
        });
        stream::iter(initial).chain(changes).boxed()
    }

    /// The number of terms, of which the last must still run.
    fn terms(&self) -> usize {
        let terms = lock(&self.terms);
        assert!(!terms.last().unwrap().1.is_cancelled());
        terms.len()
    }

    fn leader(&self) -> BTreeSet<String> {
        [lock(&self.terms).last().unwrap().0.to_string()].into()
    }

    /// Holds the leader's requests and reports it as dead, for some time.
    async fn stall_leader(&self, time: Duration) {
        self.stalled.send_replace(self.leader());
        self.dead.send_replace(self.leader());
        sleep(time).await;
        self.stalled.send_replace(BTreeSet::new());
        self.dead.send_replace(BTreeSet::new());
        sleep(5 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_elects_one_leader() {
    for seconds in [2, 3, 4] {
        let world = World::start(seconds * SECOND);
        sleep(60 * SECOND).await;
        assert_eq!(world.terms(), 1, "with writes of {seconds} s");
        world.tasks.cancel();
    }
}

#[tokio::test(start_paused = true)]
async fn a_term_survives_a_store_that_becomes_slow() {
    let world = World::start(Duration::ZERO);
    for seconds in [0, 4, 2, 4, 0, 3] {
        *lock(&world.latency) = seconds * SECOND;
        sleep(30 * SECOND).await;
        // The timeout has adapted by now: no renewal is abandoned and sent again.
        *lock(&world.conflicts) = 0;
        sleep(30 * SECOND).await;
        assert_eq!(*lock(&world.conflicts), 0, "with writes of {seconds} s");
        assert_eq!(world.terms(), 1, "with writes of {seconds} s");
    }
}

#[tokio::test(start_paused = true)]
async fn short_stalls_depose_each_process_once() {
    let world = World::start(Duration::ZERO);
    sleep(SECOND).await;
    world.stall_leader(SECOND / 100).await;
    assert_eq!(world.terms(), 2, "the first takeover is immediate");
    for _ in 0..10 {
        world.stall_leader(SECOND).await;
    }
    assert_eq!(world.terms(), 3);
    world.stall_leader(4 * SECOND).await;
    assert_eq!(world.terms(), 4, "a lasting hint is still followed");
}

#[tokio::test(start_paused = true)]
async fn the_takeover_delay_does_not_protect_a_process_that_has_exited() {
    let world = World::start(Duration::ZERO);
    sleep(SECOND).await;
    world.stall_leader(SECOND).await;
    world.stall_leader(SECOND).await;
    world.stalled.send_replace(world.leader());
    world.dead.send_replace(world.leader());
    sleep(SECOND / 10).await;
    assert_eq!(world.terms(), 3);
    world.exited.send_replace(world.leader());
    sleep(SECOND / 10).await;
    assert_eq!(world.terms(), 4);
}

#[tokio::test(start_paused = true)]
async fn an_impaired_process_takes_over_early_only_from_one_that_has_exited() {
    let world = World::start(SECOND / 10);
    sleep(SECOND).await;
    world
        .dead
        .send_replace(["one", "two"].map(String::from).into());
    sleep(60 * SECOND).await;
    assert_eq!(world.terms(), 1);
    world.stalled.send_replace(world.leader());
    world.exited.send_replace(world.leader());
    sleep(SECOND).await;
    assert_eq!(world.terms(), 2);
}
