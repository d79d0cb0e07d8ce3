//! What a member does by itself, beside serving requests.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;

use seams::Duty;
use tokio::time::{Instant, sleep, timeout};

use super::Member;
use super::config::AutoCompaction;
use super::disk::{repair, scrub, space};
use super::health::{monitor, progress, silence, watchdog};
use super::history::replacement;
use super::leadership::{bridge, leader_placement, witness};
use super::membership::belonging;
use super::membership::joining::namesake;
use crate::duties::{self, UPKEEP};
use crate::engine::{Evidence, Finding};
use crate::error::{Error, Result};
use crate::pb::etcdserverpb::CompactionRequest;
use crate::pb::log::{LeaseCheckpoint, LeaseRevoke, command::Op, lease_checkpoint::Remaining};
use crate::pb::peer::HashQuery;
use crate::store::Store;

/// How often leases are looked at: expiry is late by at most this and the revocation itself.
const LEASE_TICK: Duration = Duration::from_millis(500);
/// Leases revoked by one log entry.
const REVOKE_MAX: usize = 256;
/// How often the leader looks for learners to promote and changes to complete.
const MEMBERSHIP_TICK: Duration = Duration::from_millis(500);
/// Between two attempts to tell the cluster this member's name and URLs, and between two looks
/// whether it still knows them.
const PUBLISH_RETRY: Duration = Duration::from_millis(100);
const PUBLISH_TICK: Duration = Duration::from_secs(3);
/// How often the size of the log is looked at.
const SIZE_TICK: Duration = Duration::from_secs(1);
/// While a snapshot goes to another region, the log may grow to this multiple of `checkpoint_log_bytes`.
const LOG_HOLD_FACTOR: u64 = 8;
/// Between two looks for garbage when there is none, and between two steps when there is: the
/// pause keeps collection from taking the disk from writes.
const GARBAGE_IDLE: Duration = Duration::from_secs(1);
const GARBAGE_PAUSE: Duration = Duration::from_millis(2);
/// Versions that one step of collection removes.
const GARBAGE_STEP: usize = 1024;
/// Limit for one comparison of hashes with one peer.
const HASH_TIMEOUT: Duration = Duration::from_secs(5);
/// How often automatic compaction looks at the revision.
const COMPACTION_TICKS: u32 = 10;
const PUBLICATION: Duty =
    Duty::new("store-publication", "publish this member's name and URLs").quiet();

/// Starts the member's own work.
pub(super) fn start(member: &Member) {
    every("leases", LEASE_TICK, member, |member| async move {
        while member.revoke_expired_leases().await {}
    });
    let checkpoints = member.config().lease_checkpoint_interval;
    every(
        "lease checkpoints",
        checkpoints,
        member,
        |member| async move {
            member.checkpoint_leases().await;
        },
    );
    every("membership", MEMBERSHIP_TICK, member, |member| async move {
        // It may have been elected again before it had the others' data.
        if member.is_quarantined() {
            return member.hand_over().await;
        }
        if let Err(error) = member.tend_membership().await {
            tracing::debug!(%error, "membership change postponed");
        }
    });
    let (tasks, own) = (member.tasks(), member.clone());
    tasks.core(PUBLICATION, |evidence| own.keep_published(evidence));
    every("checkpoints", SIZE_TICK, member, |member| async move {
        member.checkpoint_when_due().await;
        member.purge_log().await;
    });
    every("auth reset", SIZE_TICK, member, |member| async move {
        member.reset_auth_if_requested().await;
    });
    let hashes = member.config().hash_check_interval;
    every("hashes", hashes, member, |member| async move {
        if !member.is_quarantined() {
            member.compare_hashes().await;
        }
    });
    start_compaction(member);
    let own = member.clone();
    tasks.core(UPKEEP.of("garbage"), |evidence| {
        own.collect_garbage(evidence)
    });
    let watching = belonging::watch(member.clone());
    duties::run(tasks, UPKEEP.of("belonging"), watching);
    spawn("room", member, space::watch);
    spawn("monitor", member, monitor::run);
    spawn("watchdog", member, watchdog::run);
    spawn("silence", member, silence::run);
    spawn("progress", member, progress::run);
    spawn("leader placement", member, leader_placement::run);
    spawn("former peers", member, replacement::watch_former_peers);
    spawn("takeover", member, super::history::takeover::automate);
    spawn("shared target", member, super::history::target::watch);
    spawn("scrub", member, scrub::run);
    spawn("repair", member, repair::run);
    if member.0.placements.own.witness {
        spawn("witness", member, witness::run);
    } else {
        spawn("bridge offers", member, bridge::accept_offers);
    }
}

/// Runs `work` until the member stops.
fn spawn<F>(name: &'static str, member: &Member, work: impl FnOnce(Member) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    duties::keep(member.tasks(), UPKEEP.of(name), work(member.clone()));
}

fn start_compaction(member: &Member) {
    let (period, retained) = match member.config().auto_compaction {
        AutoCompaction::Off => return,
        AutoCompaction::Periodic(period) => (period, None),
        AutoCompaction::Revisions(kept) => (Duration::from_secs(300), Some(kept)),
    };
    // One failure is normal during an election, and the next attempt is a tick away.
    let duty = Duty::new("store-compaction", "compact the revision history")
        .tolerance(period / COMPACTION_TICKS * 3);
    member.tasks().core(duty, |evidence| {
        member.clone().compact_by_itself(period, retained, evidence)
    });
}

/// Runs `work` once in each `period` until the member stops.
fn every<F>(
    name: &'static str,
    period: Duration,
    member: &Member,
    work: impl Fn(Member) -> F + Send + 'static,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let (tasks, member) = (member.tasks(), member.clone());
    tasks.core(UPKEEP.of(name), move |evidence| async move {
        loop {
            evidence.succeeded();
            let pause = member.seams().clock.until_tick(period);
            tokio::select! {
                () = member.tasks().cancelled() => return,
                () = sleep(pause) => {}
            }
            evidence.begin();
            tokio::select! {
                () = member.tasks().cancelled() => return,
                () = work(member.clone()) => {}
            }
        }
    });
}

/// What the hashes of the members say about the data of this one.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Data {
    Right,
    Wrong,
    Unknown,
}

/// Only a majority that agrees among itself can tell who is wrong.
fn judge(own: u64, others: &[u64], members: usize) -> Data {
    let majority = members / 2 + 1;
    let with = |hash: u64| others.iter().filter(|other| **other == hash).count();
    if 1 + with(own) >= majority {
        Data::Right
    } else if others.iter().any(|hash| with(*hash) >= majority) {
        Data::Wrong
    } else {
        Data::Unknown
    }
}

impl Member {
    /// Tells the cluster who this member is: at once, since clients look for endpoints there.
    async fn keep_published(self, evidence: seams::Evidence) {
        loop {
            let published = tokio::select! {
                () = self.tasks().cancelled() => return,
                published = evidence.attempt(self.publish()) => published,
            };
            let pause = match published {
                Ok(()) => PUBLISH_TICK,
                Err(Error::MemberNameExists) => {
                    return self.tasks().fail(format!(
                        "{}. If that one has replaced this one, remove this one: `trireme member remove {:x}`",
                        namesake(self.name()),
                        self.id()
                    ));
                }
                Err(_) => PUBLISH_RETRY,
            };
            tokio::select! {
                () = self.tasks().cancelled() => return,
                () = sleep(pause) => {}
            }
        }
    }

    /// Revokes a batch of expired leases, on a leader that has proved to be one. Returns whether more may be due.
    async fn revoke_expired_leases(&self) -> bool {
        if !self.is_leader() || self.is_quarantined() {
            return false;
        }
        let term = self.term();
        // A new leader knows the leases once it has applied an entry of its own term.
        if self.0.mvcc.applied().is_none_or(|at| at.term != term) {
            return false;
        }
        let now = self.lease_time();
        self.0.lessor.follow(term, &self.0.mvcc, now);
        let mut expired = self.0.lessor.expired(now, REVOKE_MAX);
        expired.retain(|id| {
            let exists = self.0.mvcc.lease(*id).is_some();
            if !exists {
                self.0.lessor.forget(*id);
            }
            exists
        });
        if expired.is_empty() || self.consensus().read_index_here().await.is_err() {
            return false;
        }
        // A lease renewed while the leadership was proved lives on.
        let ids = self
            .0
            .lessor
            .revoke_expired(term, now.min(self.lease_time()), REVOKE_MAX);
        if ids.is_empty() {
            return false;
        }
        let count = ids.len() as u64;
        tracing::debug!(count, "revoking expired leases");
        let revoke = Op::LeaseRevoke(LeaseRevoke { ids });
        // Never through another leader: leases may have been renewed there.
        match self.propose_as_leader(revoke).await {
            Ok(_) => {
                self.0.metrics.leases_expired.inc_by(count);
                count == REVOKE_MAX as u64
            }
            Err(error) => {
                tracing::debug!(%error, "could not revoke expired leases");
                false
            }
        }
    }

    async fn checkpoint_leases(&self) {
        if !self.is_leader() {
            return;
        }
        let _nothing_is_renewed = self.0.lease_gate.write().await;
        let term = self.term();
        let now = self.lease_time();
        let leases: Vec<Remaining> = self
            .0
            .lessor
            .checkpoint(term, now, self.0.config.lease_checkpoint_interval)
            .into_iter()
            .map(|(id, remaining_ttl)| Remaining { id, remaining_ttl })
            .collect();
        if leases.is_empty() {
            return;
        }
        let checkpoint = Op::LeaseCheckpoint(LeaseCheckpoint { leases });
        // Never through another leader, who may know of later renewals.
        match self.propose_as_leader(checkpoint).await {
            Ok(_) => self.0.lessor.recorded(term),
            Err(error) => {
                tracing::debug!(%error, "could not checkpoint lease TTLs");
            }
        }
    }

    /// Keeps the log within its bounds.
    async fn checkpoint_when_due(&self) {
        if self.damage().detail().is_some() {
            return;
        }
        let pending = self.0.log_bytes.load(Ordering::Relaxed);
        let wanted = &self.0.checkpoint_wanted;
        let covered = self.consensus().checkpointed().map_or(0, |at| at.index);
        if pending >= self.0.config.limits.checkpoint_log_bytes {
            self.0.log_bytes.store(0, Ordering::Relaxed);
            wanted.store(self.applied_index(), Ordering::Relaxed);
        } else if covered >= wanted.load(Ordering::Relaxed) {
            return;
        }
        tracing::debug!(pending, "creating a checkpoint");
        self.consensus().checkpoint().await;
    }

    /// Purges what a checkpoint covers of the log, but for the newest entries: as many as are kept for
    /// followers that were away, and no more bytes than there are between two checkpoints.
    async fn purge_log(&self) {
        let limits = &self.0.config.limits;
        let Some(covered) = self.consensus().checkpointed() else {
            return;
        };
        let may_hold = self.0.wal.disk_bytes() / LOG_HOLD_FACTOR < limits.checkpoint_log_bytes
            && !self.is_disk_short();
        if may_hold && self.consensus().peers.log_holds.any() {
            return;
        }
        let by_count = covered.index.checked_sub(limits.log_entries_kept);
        let by_size = match self.0.wal.disk_bytes() > limits.checkpoint_log_bytes {
            true => self.0.wal.behind(limits.checkpoint_log_bytes),
            false => None,
        };
        let Some(upto) = by_count.max(by_size) else {
            return;
        };
        let upto = upto.min(covered.index);
        if upto < self.log_start() {
            return;
        }
        tracing::debug!(upto, "purging the log");
        self.consensus().purge_log(upto).await;
    }

    /// Compares this member's data with the others', and has it repaired if it is wrong.
    pub(super) async fn compare_hashes(&self) -> Data {
        let data = self.judge_data().await.unwrap_or(Data::Unknown);
        if data == Data::Wrong {
            self.damage().report(Finding {
                evidence: Evidence::BadContents,
                detail: "its hash differs from the majority's".to_owned(),
            });
        }
        data
    }

    /// Compares this member's hash with its peers' at the same revision.
    async fn judge_data(&self) -> Result<Data> {
        let own = self.0.mvcc.hash(0)?;
        let mut others = Vec::new();
        let membership = self.members_now();
        let mut members = membership.len();
        for peer in membership.iter().filter(|member| member.id != self.id()) {
            let mut client = self
                .consensus()
                .peers
                .client_of_urls(Some(peer.id), &peer.peer_ur_ls);
            let query = HashQuery {
                revision: own.revision,
            };
            // A peer that is behind or has compacted further has no answer: that says nothing.
            let Ok(Ok(reply)) = timeout(HASH_TIMEOUT, client.hash(query)).await else {
                members -= usize::from(peer.is_learner);
                continue;
            };
            let hash = reply.into_inner().hash;
            if hash != own.hash {
                tracing::error!(
                    revision = own.revision,
                    peer = %format_args!("{:x}", peer.id),
                    "corruption check: hash mismatch with a peer"
                );
            }
            others.push(hash);
        }
        Ok(judge(own.hash, &others, members))
    }

    async fn compact_by_itself(
        self,
        period: Duration,
        retained: Option<i64>,
        evidence: seams::Evidence,
    ) {
        let mut seen: VecDeque<(Instant, i64)> = VecDeque::new();
        evidence.succeeded();
        loop {
            tokio::select! {
                () = self.tasks().cancelled() => return,
                () = sleep(period / COMPACTION_TICKS) => {}
            }
            let (now, revision) = (self.0.seams.clock.now(), self.0.mvcc.revision());
            seen.push_back((now, revision));
            let target = match retained {
                Some(kept) => revision - kept,
                None => match seen.front() {
                    Some((at, revision)) if now - *at >= period => *revision,
                    _ => continue,
                },
            };
            seen.pop_front_if(|(at, _)| now - *at >= period);
            if !self.is_leader() || target <= self.0.mvcc.compact_revision() {
                evidence.succeeded();
                continue;
            }
            let request = CompactionRequest {
                revision: target,
                physical: false,
            };
            match self.compact(request).await {
                Ok(_) => tracing::info!(revision = target, "compacted the revision history"),
                Err(Error::Compacted { .. }) => {}
                Err(error) => {
                    evidence.failed(error);
                    continue;
                }
            }
            evidence.succeeded();
        }
    }

    /// Removes versions that compaction has given up, a little at a time.
    async fn collect_garbage(self, evidence: seams::Evidence) {
        let mut compacted = self.0.mvcc.compact_watch();
        loop {
            let mvcc = self.0.mvcc.clone();
            let report = self.damage().reporter();
            let step = self.tasks().blocking(move || mvcc.gc_step(GARBAGE_STEP));
            evidence.begin();
            let step = step.await;
            // Damage is in the member's status, and any other error stops it.
            evidence.succeeded();
            let pause = match step {
                Ok(true) => GARBAGE_PAUSE,
                Ok(false) => GARBAGE_IDLE,
                Err(error) if let Some(finding) = error.finding() => {
                    report(finding);
                    self.tasks()
                        .token()
                        .run_until_cancelled(self.damage().cleared())
                        .await;
                    GARBAGE_IDLE
                }
                // What the engine holds is unknown after a failed write.
                Err(error) => {
                    let dir = self.config().data_dir.display();
                    return self.tasks().fail(format!(
                        "the database under {dir} failed: {error}. Nothing that was acknowledged \
                         is lost. Look for a full or broken disk (`df -h`, `dmesg`) and start the \
                         member again"
                    ));
                }
            };
            tokio::select! {
                () = self.tasks().cancelled() => return,
                () = sleep(pause) => {}
                Ok(()) = compacted.changed() => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_that_agrees_tells_whose_data_is_wrong() {
        assert_eq!(judge(1, &[], 1), Data::Right);
        assert_eq!(judge(1, &[1, 2], 3), Data::Right);
        assert_eq!(judge(1, &[2, 2], 3), Data::Wrong);
        assert_eq!(judge(1, &[2, 3], 3), Data::Unknown);
        assert_eq!(judge(1, &[2], 3), Data::Unknown);
        assert_eq!(judge(1, &[2], 2), Data::Unknown);
        // Fetched from the one other member that is wrong in the same way.
        assert_eq!(judge(1, &[1, 2, 2], 5), Data::Unknown);
        assert_eq!(judge(1, &[1, 2, 2, 2], 5), Data::Wrong);
    }
}
