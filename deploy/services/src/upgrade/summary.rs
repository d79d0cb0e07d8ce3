//! The progress of a rollout, in words.

use upgrader::{Phase, Rollout, State};

use super::Board;

impl Board {
    /// One line about its `rollout`.
    pub fn summary(&self, rollout: &Rollout) -> String {
        let phase = match rollout.phase {
            Phase::Preparing => "is checking the machines",
            Phase::Installing if self.is_paused() => "waits for members that are unavailable",
            Phase::Installing => "is in progress",
            Phase::Stopping => "is stopping",
            Phase::Stopped => "has stopped",
            Phase::Done => "is done",
        };
        let skipped = match rollout.skipped.len() {
            0 => String::new(),
            count => format!(", {count} skipped"),
        };
        let done = self.count(&State::Upgraded);
        let total = rollout.machines.len() - self.count(&State::WithMember);
        let release = &rollout.package.description.release;
        format!("the upgrade to {release} {phase}: {done} of {total} machines upgraded{skipped}")
    }

    /// Whether no machine may install now.
    pub fn is_paused(&self) -> bool {
        let rollout = self.record.rollout.as_ref();
        rollout.is_some_and(|one| one.phase == Phase::Installing && one.batch.is_empty())
    }

    /// Whether the rollout has stopped with some machines upgraded.
    pub fn is_halfway(&self) -> bool {
        let phase = self.record.rollout.as_ref().map(|rollout| rollout.phase);
        phase == Some(Phase::Stopped) && self.count(&State::Upgraded) > 0
    }

    /// For a rollout in progress, and for one that stopped halfway.
    pub(crate) fn warning(&self) -> Option<String> {
        let rollout = self.record.rollout.as_ref()?;
        (rollout.is_open() || self.is_halfway())
            .then(|| format!("{}; see `trireme upgrade status`", self.summary(rollout)))
    }

    fn count(&self, state: &State) -> usize {
        self.states.values().filter(|one| *one == state).count()
    }
}
