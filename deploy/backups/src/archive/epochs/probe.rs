//! Tests that a bucket lets only one writer create an object.
//!
//! Some S3 services ignore `If-None-Match`, and some do not apply it atomically. Probe objects test for both.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use seams::{Backoff, Rng};
use tokio::time::sleep;

use crate::archive::{ArchiveError, Result, Target};

/// A lasting probe. A rejected write to it adds no version to a versioned bucket.
const PROBE: &str = "probe";
/// The concurrent creates of a new probe. SeaweedFS takes 2 s or more for each loser, and a call has 10 s.
pub(super) const RACERS: usize = 2;
const PROBE_BYTES_MAX: usize = 1 << 10;
/// The creates of one call; the store repeats a call that fails.
const ATTEMPTS: usize = 3;
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

/// The probes of one master. They may be cancelled at any point.
pub(super) struct Probe {
    folder: Target,
    rng: Arc<dyn Rng>,
    /// Whether concurrent creates have had one winner.
    is_verified: AtomicBool,
    /// Never cleared: a service with a race would pass some later probe by chance.
    is_unconditional: AtomicBool,
}

impl Probe {
    pub(super) fn new(folder: Target, rng: Arc<dyn Rng>) -> Self {
        Self {
            folder,
            rng,
            is_verified: AtomicBool::new(false),
            is_unconditional: AtomicBool::new(false),
        }
    }

    /// Only a read decides. A create that fails may have lost its response, and one that is rejected may have met its
    /// own retry, or a concurrent write that then failed (409).
    async fn read_or_create(&self, key: &str, value: &str) -> Result<String> {
        let mut retry = RETRY;
        let mut failure = None;
        for _ in 0..ATTEMPTS {
            if let Some(holder) = self.read(key).await? {
                return Ok(holder);
            }
            failure = self.create(key, value.into()).await.err();
            if let Some(holder) = self.read(key).await? {
                return Ok(holder);
            }
            sleep(retry.next(&*self.rng)).await;
        }
        Err(failure.unwrap_or_else(|| self.undecided(key)))
    }

    /// Only the first probe is a race, which can take seconds. That is usually at the start, not in a takeover.
    pub(super) async fn run(&self) -> Result<()> {
        if !self.is_verified.load(Ordering::SeqCst) {
            self.probe_race().await?;
            self.is_verified.store(true, Ordering::SeqCst);
        }
        let contents = self.read_or_create(PROBE, PROBE).await?;
        self.probe_overwrite(PROBE, &contents).await
    }

    /// Concurrent creates of a new object must have one winner, whose value stays.
    async fn probe_race(&self) -> Result<()> {
        self.check_trusted()?;
        let key = self.unique("race");
        let outcome = self.race(&key).await;
        // A probe that stays is harmless, and the credentials may not allow deletes.
        let _ = self.folder.delete(std::iter::once(key)).await;
        outcome
    }

    async fn race(&self, key: &str) -> Result<()> {
        let creates = (0..RACERS).map(|racer| self.create(key, racer.to_string()));
        let outcomes = join_all(creates).await;
        let winners = Vec::from_iter((0..RACERS).filter(|at| matches!(outcomes[*at], Ok(true))));
        self.require(winners.len() <= 1)?;
        for outcome in outcomes {
            outcome?;
        }
        let winner = winners.first().ok_or_else(|| self.undecided(key))?;
        self.probe_overwrite(key, &winner.to_string()).await
    }

    /// The create of an existing object must be rejected, and leave its contents.
    async fn probe_overwrite(&self, key: &str, contents: &str) -> Result<()> {
        let is_created = self.create(key, self.unique("overwritten")).await?;
        self.require(!is_created)?;
        let found = self.read(key).await?;
        self.require(found.as_deref() == Some(contents))
    }

    async fn read(&self, key: &str) -> Result<Option<String>> {
        match self.folder.get(key, PROBE_BYTES_MAX).await {
            Ok(bytes) if bytes.is_empty() || !bytes.is_ascii() => {
                Err(self.folder.damaged(key, "it is empty or not ASCII"))
            }
            Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
            Err(ArchiveError::Missing(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn create(&self, key: &str, value: String) -> Result<bool> {
        self.check_trusted()?;
        self.folder.create(key, value.into_bytes()).await
    }

    /// Records the result of a probe.
    fn require(&self, has_passed: bool) -> Result<()> {
        self.is_unconditional
            .fetch_or(!has_passed, Ordering::SeqCst);
        self.check_trusted()
    }

    pub(super) fn check_trusted(&self) -> Result<()> {
        match self.is_unconditional.load(Ordering::SeqCst) {
            true => Err(ArchiveError::Unconditional(self.folder.to_string())),
            false => Ok(()),
        }
    }

    fn unique(&self, prefix: &str) -> String {
        format!("{prefix}-{:016x}", self.rng.next_u64())
    }

    fn undecided(&self, key: &str) -> ArchiveError {
        ArchiveError::Access {
            action: "write",
            path: self.folder.path(key),
            reason: "no conditional create was confirmed".into(),
        }
    }
}
