//! What Raft is told besides proposals: to begin, to change its members or its leader, to shorten its log, to end.
//!
//! Whether any of it is wise, the member decides.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, EntryPayload, Precondition};
use tokio::time::{Instant, timeout};

use super::raft::{Consensus, Metrics};
use super::types::{LogId, Membership, Node, TypeConfig, nodes_of};
use crate::error::{Error, Result};

const TASK_EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// A change of the membership; numbers are IDs of members.
pub(crate) enum ConfChange {
    AddLearner(u64, Node),
    Update(u64, Node),
    Promote(u64),
    /// Demotes `voter`, whose entry becomes `node`, and promotes `learner`.
    Swap {
        voter: u64,
        node: Node,
        learner: u64,
    },
    RemoveLearner(u64),
    RemoveVoter(u64),
    /// Completes a change of voters that was left half done. Without one, it writes the same membership again.
    LeaveJoint,
}

impl ConfChange {
    /// The voters after the change, if it changes them.
    fn voters_after(&self, voters: &BTreeSet<u64>) -> Option<BTreeSet<u64>> {
        let (added, removed) = match *self {
            Self::Promote(id) => (Some(id), None),
            Self::RemoveVoter(id) => (None, Some(id)),
            Self::Swap { voter, learner, .. } => (Some(learner), Some(voter)),
            _ => return None,
        };
        let kept = voters.iter().copied().filter(|id| Some(*id) != removed);
        Some(kept.chain(added).collect())
    }
}

impl Consensus {
    /// Whether this member has a log or a vote.
    pub(crate) async fn is_initialized(&self) -> Result<bool, String> {
        let asked = self.raft.is_initialized().await;
        asked.map_err(|error| error.to_string())
    }

    /// Begins the log with these voters, unless it has begun.
    pub(crate) async fn initialize(&self, voters: BTreeMap<u64, Node>) -> Result<(), String> {
        match self.raft.initialize(voters).await {
            Ok(()) => Ok(()),
            // A peer was faster: its log reached this member in between.
            Err(_) if self.is_initialized().await == Ok(true) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Commits a change on the leader. One of voters has two steps: dropped between them, it is half done.
    pub(crate) async fn change(&self, change: ConfChange, deadline: Instant) -> Result<()> {
        let mut before = self.view(|metrics| metrics.membership_config.clone());
        let mut sets = before.membership().get_joint_config().clone();
        let goal = sets.last().and_then(|voters| change.voters_after(voters));
        // openraft would skip the joint membership. Half of the voters could then commit the change alone, while the
        // other half takes over.
        let needs_joint = sets.iter().any(|set| set.len().is_multiple_of(2));
        #[cfg(feature = "mutants")]
        let needs_joint = needs_joint && !self.mutants.direct_voter_changes;
        let mut base = *before.log_id();
        if let Some(goal) = goal.filter(|goal| needs_joint && sets.last() != Some(goal)) {
            // openraft's call for a joint membership changes no node.
            if let ConfChange::Swap { voter, node, .. } = &change {
                base = self
                    .edit(ConfChange::Update(*voter, node.clone()), base, deadline)
                    .await?;
                before = self.view(|metrics| metrics.membership_config.clone());
            }
            sets.push(goal);
            let joint = Membership::new(sets, nodes_of(before.membership()))
                .map_err(|_| Error::MemberNotFound)?;
            let done = self
                .raft
                .append_membership(joint, EntryPayload::Blank, [follows(base)]);
            base = Some(
                self.unless_stopping(done)
                    .await?
                    .map_err(change_error)?
                    .log_id,
            );
        }
        self.edit(change, base, deadline).await.map(drop)
    }

    /// Changes the membership if it is still that of the entry `base`, and returns the new entry.
    async fn edit(
        &self,
        change: ConfChange,
        base: Option<LogId>,
        deadline: Instant,
    ) -> Result<Option<LogId>> {
        let retain = !matches!(
            change,
            ConfChange::RemoveLearner(_) | ConfChange::RemoveVoter(_)
        );
        let change = match change {
            ConfChange::AddLearner(id, node) => ChangeMembers::AddNodes([(id, node)].into()),
            ConfChange::Update(id, node) => ChangeMembers::SetNodes([(id, node)].into()),
            ConfChange::Promote(id) => ChangeMembers::AddVoterIds([id].into()),
            ConfChange::Swap {
                voter,
                node,
                learner,
            } => ChangeMembers::Batch(vec![
                ChangeMembers::SetNodes([(voter, node)].into()),
                ChangeMembers::AddVoterIds([learner].into()),
                ChangeMembers::RemoveVoters([voter].into()),
            ]),
            ConfChange::RemoveLearner(id) => ChangeMembers::RemoveNodes([id].into()),
            ConfChange::RemoveVoter(id) => ChangeMembers::RemoveVoters([id].into()),
            ConfChange::LeaveJoint => ChangeMembers::AddVoterIds([].into()),
        };
        let done = self
            .raft
            .change_membership_if(change, retain, [follows(base)]);
        let done = self.unless_stopping(done).await?.map_err(change_error)?;
        // The answer comes before Raft shows the membership that the next change starts from.
        let shown = |metrics: &Metrics| *metrics.membership_config.log_id() >= Some(done.log_id);
        let left = deadline.saturating_duration_since(Instant::now());
        let wait = self.raft.wait(Some(left));
        let _ = wait.metrics(shown, "the membership is shown").await;
        Ok(Some(done.log_id))
    }

    /// Begins to hand leadership to a voter.
    pub(crate) async fn transfer_leader(&self, target: u64) -> Result<()> {
        let told = self.raft.trigger().transfer_leader(target).await;
        told.map_err(|_| Error::Stopped)
    }

    /// Pauses or resumes this member. While it is paused it accepts no entries, snapshots or votes and does not
    /// campaign, so its peers treat it as down.
    pub(crate) fn set_paused(&self, paused: bool) {
        self.paused.store(paused, Ordering::Release);
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused.load(Ordering::Acquire)
    }

    pub(crate) fn set_witness(&self, witness: bool) {
        self.witness.store(witness, Ordering::Release);
    }

    pub(crate) fn set_impaired(&self, impaired: bool) {
        self.impaired.store(impaired, Ordering::Release);
    }

    /// Begins a checkpoint.
    pub(crate) async fn checkpoint(&self) {
        if self.raft.trigger().snapshot().await.is_err() {
            tracing::debug!("raft has stopped; skipping the checkpoint");
        }
    }

    /// Begins to purge the log up to this index, which a checkpoint must cover.
    pub(crate) async fn purge_log(&self, upto: u64) {
        if self.raft.trigger().purge_log(upto).await.is_err() {
            tracing::debug!("raft has stopped; skipping the log purge");
        }
    }

    /// Abandons a call to Raft at shutdown. openraft logs an error for each call that finds its core gone.
    pub(super) async fn unless_stopping<T>(&self, call: impl Future<Output = T>) -> Result<T> {
        tokio::select! {
            biased;
            () = self.stopping.cancelled() => Err(Error::Stopped),
            done = call => Ok(done),
        }
    }

    /// Ends Raft, and waits for that.
    pub(crate) async fn shutdown(&self) {
        self.stopping.cancel();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "raft did not shut down cleanly");
        }
        // openraft joins only its core. Its other tasks keep the database open, which would fail a restart in this process.
        self.spawned.close();
        if timeout(TASK_EXIT_TIMEOUT, self.spawned.wait())
            .await
            .is_err()
        {
            tracing::warn!(tasks = self.spawned.len(), "raft tasks did not exit");
        }
    }
}

fn follows(last_membership_log_id: Option<LogId>) -> Precondition<TypeConfig> {
    Precondition::LastMembershipLogId {
        last_membership_log_id,
    }
}

fn change_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Error {
    match error {
        RaftError::Fatal(_) => Error::Stopped,
        RaftError::APIError(
            ClientWriteError::ForwardToLeader(_) | ClientWriteError::PreconditionFailed(_),
        ) => Error::LeaderChanged,
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => Error::TimeoutLeaderFail,
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_),
        )) => Error::Unhealthy,
        RaftError::APIError(error) => Error::Internal(error.to_string()),
    }
}
