//! Planted bugs, each with a place in the code that asks for it. The tests of `chaos/` run a
//! cluster with one of them and must notice; a build without the feature `mutants` has none.

use crate::wal::WalMutants;
use crate::watch::WatchMutants;

/// The bugs to run with; the default is none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Mutants {
    /// In the write-ahead log: no fsync, or torn records accepted.
    pub wal: WalMutants,
    /// In watches: events dropped on resume, early progress.
    pub watch: WatchMutants,
    /// A follower answers linearizable reads from its own state, without asking the leader.
    pub local_follower_reads: bool,
    /// A read that arrives while a round of heartbeats is under way is answered with that
    /// round's index, although the round may have begun before a write that the reader knows of.
    pub reused_read_index: bool,
    /// A learner that asks for a read index counts toward the leader's quorum.
    pub learner_term_counts: bool,
    /// The leader acknowledges a put once it is in its own log.
    pub ack_before_quorum: bool,
    /// The log is purged up to a checkpoint although the live database was not flushed.
    pub purge_before_flush: bool,
    /// A founding member whose disk was wiped does not ask whether it has been here before.
    pub wiped_member_keeps_identity: bool,
    /// Each vote and pre-vote is sent on a new connection.
    pub dial_per_vote: bool,
    /// A witness never campaigns.
    pub witness_refuses_to_lead: bool,
    /// A leader keeps its leadership although it is impaired.
    pub impaired_leader_stays: bool,
    /// An append has a fixed deadline, whatever its progress.
    pub fixed_append_deadline: bool,
    /// Votes and campaigns allow no time for syncs.
    pub elections_ignore_syncs: bool,
    /// An even number of voters changes without a joint membership.
    pub direct_voter_changes: bool,
    /// The member that plans a takeover carries it out, although another survivor has a newer log.
    pub takeover_ignores_logs: bool,
    /// A site takes over although the arbiter has granted that to the other.
    pub takeover_ignores_holder: bool,
    /// Nobody asks whether a member with a new address still runs at its known one.
    pub copies_run: bool,
    /// A full store rejects every put.
    pub no_headroom: bool,
}
