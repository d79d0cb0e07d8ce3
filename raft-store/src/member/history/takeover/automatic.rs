//! Takes over when the quorum is lost and the arbiter allows it.

use std::future::pending;
use std::time::Duration;

use seams::{Backoff, lock};
use tokio::time::sleep;

use super::{Mode, TakeoverError};
use crate::member::Member;

/// The time without a leader before the first attempt. A site that `leader-regions` does not prefer waits twice as long.
const DELAY: Duration = Duration::from_secs(3);
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(4));

/// Runs until it is dropped.
pub(in crate::member) async fn automate(member: Member) {
    if member.config().takeover == Mode::Manual {
        return;
    }
    let mut leader = member.leader_watch();
    let mut retry = RETRY;
    let mut pause = first_delay(&member);
    loop {
        let has_leader = leader.borrow_and_update().is_some();
        if has_leader {
            retry.reset();
            pause = first_delay(&member);
        }
        tokio::select! {
            () = sleep(pause), if !has_leader => {
                // Not cancelled by a change of the leader, which the attempt itself causes.
                match attempt(&member).await {
                    Err(TakeoverError::HasQuorum | TakeoverError::NotAVoter) => {}
                    outcome => member.report_takeover(outcome),
                }
                pause = retry.next(&*member.seams().rng);
            }
            changed = leader.changed() => {
                if changed.is_err() {
                    return pending().await;
                }
            }
        }
    }
}

fn first_delay(member: &Member) -> Duration {
    match member.0.leader_placement.regions.first() {
        Some(preferred) if Some(preferred) != member.0.placements.own.region.as_ref() => DELAY * 2,
        _ => DELAY,
    }
}

async fn attempt(member: &Member) -> Result<(), TakeoverError> {
    member
        .take_over(&member.plan_takeover().await?, false)
        .await
}

impl Member {
    pub(super) fn report_takeover(&self, outcome: Result<(), TakeoverError>) {
        let problem = outcome.err();
        let before = std::mem::replace(&mut *lock(&self.0.takeover.problem), problem.clone());
        if let Some(problem) = problem.filter(|problem| before.as_ref() != Some(problem)) {
            tracing::warn!(
                problem = problem.to_string(),
                "this site cannot take over automatically"
            );
        }
    }
}
