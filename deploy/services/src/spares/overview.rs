//! Which members are spares, and why none could replace a dead voter. No IO.

use raft_store::pb::etcdserverpb::Member;
use seams::{Finding, Weight};

use super::Record;

/// A swap needs a quorum without the dead voter.
const MIN_VOTERS: usize = 3;

/// The spares of a cluster.
#[derive(Default)]
pub struct Overview {
    /// By name.
    pub spares: Vec<Member>,
    /// The leader's `dead-voter-timeout`; `None` if it replaces no voter.
    pub timeout_seconds: Option<u64>,
    /// Why they are of no use.
    pub findings: Vec<Finding>,
}

impl Overview {
    /// `displaced` are the IDs of the learners that lost their vote in a takeover.
    pub fn new(record: &Record, members: Vec<Member>, leader: u64, displaced: &[u64]) -> Self {
        let is_spare = |one: &Member| record.is_spare(one) && !displaced.contains(&one.id);
        let (mut spares, others): (Vec<_>, Vec<_>) = members.into_iter().partition(is_spare);
        spares.sort_by(|a, b| a.name.cmp(&b.name));
        let timeout_seconds = record.masters.get(&leader).copied();
        let timeout_seconds = timeout_seconds.filter(|seconds| *seconds > 0);
        let mut warnings = Vec::new();
        if let Some(spare) = spares.first() {
            let leader = others.iter().find(|one| one.id == leader);
            if let Some(leader) = leader.filter(|_| timeout_seconds.is_none()) {
                warnings.push(format!(
                    "no spare is promoted while {} leads: it has dead-voter-timeout=0s or learner=true",
                    leader.name
                ));
            }
            if others.iter().filter(|one| !one.is_learner).count() + displaced.len() < MIN_VOTERS {
                warnings.push(format!(
                    "the spare {} cannot take over, since fewer than three voters have no quorum once one is dead: \
                     join more masters, or use `trireme member promote`",
                    spare.name
                ));
            }
        }
        Self {
            spares,
            timeout_seconds,
            findings: Finding::each("spares", Weight::Warning, warnings),
        }
    }
}
