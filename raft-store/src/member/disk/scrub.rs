//! Reads the whole log and database in the background, to find damage while sound copies still exist.
//!
//! The database is read through a fresh checkpoint: it has the same table files, and none of their blocks in a cache.

use std::io;
use std::time::Duration;

use seams::Duty;
use tokio::time::{Instant, sleep};

use crate::member::Member;

/// The first pass comes early, since files may have rotted while the member was down.
const FIRST_DELAY: Duration = Duration::from_secs(10);
/// The pauses after a step and after a pass, as multiples of the time worked: a tenth of a core during a pass, and
/// half a percent on average.
const STEP_PAUSE_FACTOR: u32 = 9;
const PASS_PAUSE_FACTOR: u32 = 200;
/// A step that took longer has waited rather than worked.
const STEP_TIME_MAX: Duration = Duration::from_millis(250);
const PASS_PAUSE_MIN: Duration = Duration::from_secs(1);

const DUTY: Duty =
    Duty::new("store-scrub", "check the store's files for damage").remedy("check its disk");

/// Runs until it is dropped.
pub(in crate::member) async fn run(member: Member) {
    let interval = member.config().hash_check_interval;
    let evidence = member.tasks().declare(DUTY);
    evidence.succeeded();
    let mut pause = interval.min(FIRST_DELAY);
    loop {
        let mut pass = Pass {
            member: &member,
            is_urgent: false,
            worked: Duration::ZERO,
        };
        pass.rest(pause).await;
        let database = pass.check_database().await;
        let result = pass.check_log().await.and(database);
        evidence.record(&result);
        let least = match result {
            Ok(is_complete) => {
                member.metrics().scrubs.inc_by(is_complete.into());
                interval
            }
            // Only a pass ends the finding.
            Err(_) => interval.min(FIRST_DELAY),
        };
        sleep(pass.worked.max(PASS_PAUSE_MIN)).await;
        pause = least.max(pass.worked * PASS_PAUSE_FACTOR);
    }
}

struct Pass<'a> {
    member: &'a Member,
    /// Whether damage is suspected, so that there are no pauses.
    is_urgent: bool,
    worked: Duration,
}

impl Pass<'_> {
    /// Returns whether it was read.
    async fn check_database(&mut self) -> io::Result<bool> {
        let damage = self.member.damage();
        // A checkpoint needs space.
        if damage.detail().is_some() || self.member.is_disk_short() && !self.is_urgent {
            return Ok(false);
        }
        if self.read_database().await.is_ok() {
            return Ok(true);
        }
        // Only damage that a second checkpoint has too is certain to be the live database's.
        self.is_urgent = true;
        let report = damage.reporter();
        let Err(error) = self.read_database().await else {
            return Ok(true);
        };
        let finding = self.member.consensus().state_machine.finding(&error);
        report(finding.ok_or(error)?);
        Ok(false)
    }

    async fn check_log(&mut self) -> io::Result<()> {
        let wal = self.member.0.wal.clone();
        for sequence in wal.segments() {
            let wal = wal.clone();
            let verified = self.step(move || wal.verify(sequence)).await;
            verified.map_err(|error| {
                io::Error::other(error.damage().unwrap_or(seams::error_chain(&error)))
            })?;
        }
        self.step(move || wal.verify_receipt()).await
    }

    async fn read_database(&mut self) -> io::Result<()> {
        let state_machine = self.member.consensus().state_machine.clone();
        let open = self.member.tasks().blocking(move || {
            let files = state_machine.checkpoint()?.snapshot;
            io::Result::Ok((files.scan().map_err(io::Error::other)?, files))
        });
        let (mut rest, _files) = open.await?;
        while let Some(scan) = rest {
            rest = self
                .step(move || scan.step())
                .await
                .map_err(io::Error::other)?;
        }
        Ok(())
    }

    async fn step<T: Send + 'static>(&mut self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let timed = self.member.tasks().blocking(move || {
            let started = Instant::now();
            (work(), started.elapsed().min(STEP_TIME_MAX))
        });
        let (result, took) = timed.await;
        self.worked += took;
        self.rest(took * STEP_PAUSE_FACTOR).await;
        result
    }

    async fn rest(&mut self, pause: Duration) {
        if !self.is_urgent {
            self.is_urgent = tokio::time::timeout(pause, self.member.damage().suspected())
                .await
                .is_ok();
        }
    }
}
