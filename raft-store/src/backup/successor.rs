//! Restores and recoveries whose new cluster replaces the old one.
//!
//! Beyond [`restore::restore`] and [`recover::execute`], these record the cluster's lineage, so that old members
//! stop when they find it, and they can take the first revision from the clock, so that no two attempts share one.

use std::path::Path;

use seams::Seams;

use super::boundary::{Identity, MemberFormat, States};
use super::recover::{self, Plan, Recovered, Shape, Stopped};
use super::restore::{self, Restored, Target};
use super::{BackupError, OnProgress, Result, Source};
use crate::lineage::{self, Deferred, LINEAGE_FILE, Lineage};

/// How the first revision of a new cluster is chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FirstRevision {
    /// The data's revision plus the given bump.
    Bumped,
    /// The time in microseconds.
    Clock,
    /// The time in microseconds when the members first start: they are restored one by one and must agree. The
    /// cluster ID changes then too.
    Deferred,
}

/// The environment of a restore or recovery.
#[derive(Clone, Copy)]
pub struct Successor<'a> {
    /// Disk and clock.
    pub seams: &'a Seams,
    /// The files that `member` owns.
    pub format: &'a dyn MemberFormat,
    /// Makes the applied state.
    pub states: &'a dyn States,
    /// Whether the first revision comes from the clock. The given bump applies if not, or if the clock is wrong.
    pub by_clock: bool,
}

impl Successor<'_> {
    /// Restores a source; see [`restore::restore`]. The new cluster probes `former_peers`, so that it and the old one do
    /// not both serve.
    pub fn restore(
        &self,
        source: &mut dyn Source,
        fingerprint: [u8; 32],
        target: &Target,
        former_peers: &[String],
        report: OnProgress<'_>,
    ) -> Result<(Restored, FirstRevision)> {
        let header = source.header();
        let (first, revision_bump) =
            self.choose(target.cluster.len(), header.revision, target.revision_bump);
        let target = Target {
            revision_bump,
            ..target.clone()
        };
        let record = |identity: &Identity, revision: i64| {
            let lineage = Lineage {
                ancestors: Vec::from_iter(Some(header.cluster_id).filter(|id| *id != 0)),
                ..self.lineage(first, identity, revision, revision_bump)
            };
            let lineage = lineage.probing(former_peers.to_vec());
            self.save(&lineage, &target.data_dir, identity)
        };
        let restored = restore::restore_with(source, fingerprint, &target, self, &record, report)?;
        Ok((restored, first))
    }

    /// Recovers a cluster; see [`recover::execute`]. The other given members are marked so that they never start
    /// again; the errors of those that could not be marked are returned.
    pub fn recover(
        &self,
        plan: Plan,
        shape: &Shape,
        stopped: &dyn Stopped,
        report: OnProgress<'_>,
    ) -> Result<(Recovered, FirstRevision, Vec<BackupError>)> {
        let best = &plan.candidates[plan.chosen];
        let (first, revision_bump) = self.choose(
            shape.cluster.len(),
            best.standing.revision,
            shape.revision_bump,
        );
        let shape = Shape {
            revision_bump,
            ..shape.clone()
        };
        let earlier = self.load(&best.dir, &best.identity)?;
        let ancestors = [earlier.ancestors, vec![best.identity.cluster_id]].concat();
        let known = recover::known_members(best, self.format)?;
        let former = known
            .into_iter()
            .filter(|member| member.id != best.identity.member_id);
        let former_peers: Vec<_> = former.map(|member| member.peer_urls).collect();
        let record = |identity: &Identity, revision: i64| {
            let lineage = Lineage {
                ancestors: ancestors.clone(),
                recovered: true,
                former_peers: former_peers.clone(),
                ..self.lineage(first, identity, revision, revision_bump)
            };
            let lineage = lineage.probing(earlier.former_peers.concat());
            self.save(&lineage, &best.dir, identity)
        };
        let done = recover::execute_with(&plan, &shape, self, stopped, &record, report)?;
        let others = plan.candidates.iter().filter(|other| other.dir != best.dir);
        let marked = others.map(|other| {
            let lineage = Lineage {
                replaced_by: Some(done.identity.cluster_id),
                ..self.load(&other.dir, &other.identity)?
            };
            self.save(&lineage, &other.dir, &other.identity)
        });
        let unmarked = marked.filter_map(Result::err).collect();
        Ok((done, first, unmarked))
    }

    /// The method and the bump for a cluster of so many members whose data is at `revision`.
    fn choose(&self, members: usize, revision: i64, bump: i64) -> (FirstRevision, i64) {
        match lineage::revision_by_clock(self.seams.clock.wall(), revision) {
            _ if seams::Mutant::RestoreWithoutBump.is_planted() => (FirstRevision::Bumped, 0),
            _ if self.by_clock && members > 1 => (FirstRevision::Deferred, bump),
            Some(first) if self.by_clock => (FirstRevision::Clock, first - revision),
            _ => (FirstRevision::Bumped, bump),
        }
    }

    fn lineage(&self, first: FirstRevision, made: &Identity, revision: i64, bump: i64) -> Lineage {
        let deferred = (first == FirstRevision::Deferred).then_some(Deferred {
            provisional_id: made.cluster_id,
            provisional_revision: revision,
            backup_revision: revision - bump,
            agreed: None,
        });
        Lineage {
            began_at: lineage::micros(self.seams.clock.wall()),
            deferred,
            ..Lineage::default()
        }
    }

    fn load(&self, dir: &Path, member: &Identity) -> Result<Lineage> {
        Lineage::load(&*self.seams.disk, dir, member.member_id)
            .map_err(BackupError::io("read", &dir.join(LINEAGE_FILE)))
    }

    fn save(&self, lineage: &Lineage, dir: &Path, member: &Identity) -> Result<()> {
        lineage
            .save(&*self.seams.disk, dir, member.member_id)
            .map_err(BackupError::io("write", &dir.join(LINEAGE_FILE)))
    }
}

/// Called with the new identity and revision before the identity file makes the directory a member.
pub(super) type BeforeIdentity<'a> = &'a dyn Fn(&Identity, i64) -> Result<()>;
