//! Repeats the probes and records what is observed. The requests themselves are the caller's.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::select_all;
use seams::lock;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::event::{Event, Requirements, Role, Service};
use super::health::RECOVERY;
use crate::dice::Dice;
use crate::history::Recorder;

/// The pause between two probes of a server. It is part of every measured gap.
const INTERVAL: Duration = Duration::from_millis(500);
/// A request that was lost in a failover may hang, so a probe is hedged: so many attempts start within its bound.
const ATTEMPTS: u32 = 5;
/// A probe ends after this many bounds, which lets a slow cluster answer.
const TIMEOUT_BOUNDS: u32 = 2;
/// More than one packet, even if it is compressed.
const PAYLOAD_BYTES: usize = 3200;

/// The recording side of the liveness checker.
pub struct Monitor {
    requirements: Requirements,
    recorder: Recorder,
    servers: Mutex<Vec<String>>,
    /// The last sample of each leader and node. Only changes are recorded.
    samples: Mutex<BTreeMap<String, Event>>,
}

impl Monitor {
    /// Records the requirements, which apply from now on.
    pub fn start(requirements: Requirements, recorder: &Recorder) -> Monitor {
        Event::Requirements(requirements.clone()).record(recorder);
        Monitor {
            servers: Mutex::new(requirements.servers.clone()),
            requirements,
            recorder: recorder.clone(),
            samples: Mutex::default(),
        }
    }

    pub(crate) fn requirements(&self) -> &Requirements {
        &self.requirements
    }

    /// Records a sample of a leader. The term is 0 for the holder of a Lease.
    pub fn leader(&self, role: Role, name: String, term: u64) {
        if self.requirements.roles.contains(&role) {
            self.sample(format!("{role:?}"), Event::Leader { role, name, term });
        }
    }

    /// Records a sample of a node's Ready condition.
    pub(crate) fn node(&self, name: String, is_ready: bool, since: String) {
        if self.requirements.nodes.contains(&name) {
            self.sample(
                format!("node/{name}"),
                Event::NodeReady {
                    name,
                    is_ready,
                    since,
                },
            );
        }
    }

    /// Records the members after a change.
    pub(crate) fn set_servers(&self, servers: Vec<String>) {
        lock(&self.servers).clone_from(&servers);
        Event::Servers(servers).record(&self.recorder);
    }

    /// Probes a service until `stop`, and then until it succeeds or is overdue. A server is probed while it is a member.
    pub(crate) async fn probe<F: Future<Output = Result<()>>>(
        &self,
        service: Service,
        server: Option<String>,
        stop: &CancellationToken,
        attempt: impl Fn() -> F,
    ) {
        let bound = service.bound(self.requirements.bound);
        let mut deadline = None;
        loop {
            if stop.is_cancelled() {
                deadline.get_or_insert(Instant::now() + RECOVERY + bound * TIMEOUT_BOUNDS);
            }
            let mut has_failed = false;
            if server
                .as_ref()
                .is_none_or(|one| lock(&self.servers).contains(one))
            {
                let result = hedged(bound, &attempt).await;
                has_failed = result.is_err();
                let (server, error) = (server.clone(), result.err().map(|one| format!("{one:#}")));
                Event::Probe {
                    service,
                    server,
                    error,
                }
                .record(&self.recorder);
            }
            match deadline {
                Some(deadline) if !has_failed || Instant::now() > deadline => return,
                _ if service.is_per_server() => sleep(INTERVAL).await,
                // These probes cause several writes each.
                _ => sleep(INTERVAL * 2).await,
            }
        }
    }

    fn sample(&self, key: String, event: Event) {
        let mut samples = lock(&self.samples);
        if samples.get(&key) != Some(&event) {
            event.record(&self.recorder);
            samples.insert(key, event);
        }
    }
}

/// The result of the attempt that ends first.
async fn hedged<F: Future<Output = Result<()>>>(
    bound: Duration,
    attempt: &impl Fn() -> F,
) -> Result<()> {
    let attempts = (0..ATTEMPTS * TIMEOUT_BOUNDS).map(|number| {
        Box::pin(async move {
            sleep(bound / ATTEMPTS * number).await;
            attempt().await
        })
    });
    let first = timeout(bound * TIMEOUT_BOUNDS, select_all(attempts)).await;
    first.ok().context("timed out")?.0
}

/// The value of a probe's write. Different numbers give different values.
pub(crate) fn payload(number: u64) -> String {
    let (mut dice, mut text) = (Dice::new(number), format!("probe-{number}-"));
    while text.len() < PAYLOAD_BYTES {
        text += &format!("{:x}", dice.bits());
    }
    text
}
