//! Plays the operators of two sites, and checks that the layout returns or that a split is contained.
//!
//! Two sites that both commit break the ordinary invariants. Only [`Action::Split`] gives each site its own.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use raft_store::Store;
use raft_store::member::Member;
use raft_store::member::history::takeover::{Mode, Plan, TakeoverError};
use raft_store::pb::etcdserverpb::{PutRequest, RangeRequest};
use tokio::time::sleep;

use super::{Checked, Runner};
use crate::invariants::Invariants;
use crate::sites::{AuthorityFault, BackupTarget, site_of};
use crate::situations::{
    CRASH_IN_TAKEOVER, LINK_BACK_IN_TAKEOVER, SURVIVOR_LAGGED, TAKEOVER_INTERRUPTED, note,
};
use crate::swarm::{Action, Hosts};

/// For each state that the sites must reach.
const BOUND: Duration = Duration::from_secs(30);
const PLAN_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// For the writes in flight to commit, and for all members to hear of that.
const DRAIN: Duration = Duration::from_secs(1);
/// What each site writes during a split.
const SITE_KEYS: [&str; 2] = ["site/0", "site/1"];

#[derive(Default)]
pub(super) struct Sites {
    pub(super) target: BackupTarget,
    /// The invariants of site 1 after a split. The runner's own then cover site 0.
    pub(super) split: Option<Invariants>,
    /// The latest plan of each host. It outlives restarts and heals.
    plans: BTreeMap<usize, Plan>,
    /// The site that was told to take over without an authority, since the last heal.
    chosen: Option<usize>,
    /// Hosts whose vote an operator has asked to change.
    changed: Hosts,
}

impl Runner {
    /// Returns whether there is a new plan.
    pub(super) fn plan_takeover(&mut self, host: usize) -> Checked<bool> {
        let planned = self.call(host, PLAN_TIMEOUT, async |member| {
            let plan = member.plan_takeover().await;
            tracing::info!(target: "raft_store::nemesis", ?plan, "planned a takeover");
            if plan
                .as_ref()
                .is_ok_and(|plan| plan.candidate != member.id())
            {
                note(SURVIVOR_LAGGED);
            }
            plan
        })?;
        let Some(Ok(plan)) = planned else {
            return Ok(false);
        };
        self.sites.plans.insert(host, plan);
        Ok(true)
    }

    pub(super) fn take_over(&mut self, host: usize) -> Option<()> {
        let plan = self.sites.plans.get(&host)?.clone();
        let site = site_of(host);
        if self.layout.takeover? == Mode::Manual && *self.sites.chosen.get_or_insert(site) != site {
            return None;
        }
        self.spawn(host, async move |member| {
            let outcome = member.take_over(&plan, false).await;
            tracing::info!(target: "raft_store::nemesis", ?outcome, "the takeover returned");
            if matches!(outcome, Err(TakeoverError::Interrupted(_))) {
                note(TAKEOVER_INTERRUPTED);
            }
        });
        Some(())
    }

    /// Whether a vote names an ID that is no member's, as it does until the election that ends a takeover.
    pub(super) fn is_taking_over(&self) -> bool {
        let hosts = self.hosts.borrow();
        let mut votes = hosts
            .running()
            .map(|(_, member)| member.standing().voted_for);
        votes.any(|id| id != 0 && hosts.slots.iter().all(|slot| slot.last_id != Some(id)))
    }

    /// Called before each action.
    pub(super) fn track_sites(&mut self, action: Action) {
        let is_midway = self.layout.takeover.is_some() && self.is_taking_over();
        match action {
            Action::Kill(_) | Action::PowerOff(_) => {
                self.situations.add(CRASH_IN_TAKEOVER, is_midway.into())
            }
            Action::Reconnect => self.situations.add(LINK_BACK_IN_TAKEOVER, is_midway.into()),
            Action::AddVoter(host) | Action::Remove(host) | Action::Swap(host, _) => {
                self.sites.changed.insert(host);
            }
            _ => {}
        }
    }

    pub(super) fn wait_for_authority(&mut self) -> Checked {
        self.require("takeover: not ready for one", |_, member| {
            let peers = member.topology().members;
            member.takeover_status().problem.is_none() && peers.iter().all(|peer| peer.connected)
        })
    }

    /// After a heal, every founder has its vote back, unless an operator took it.
    pub(super) fn check_layout(&mut self) -> Checked {
        let voters = &Hosts::from_iter(0..self.layout.voters) - &self.sites.changed;
        self.sites.chosen = None;
        self.require("layout: not restored after the faults", |host, member| {
            let status = member.takeover_status();
            let lacks_vote = voters.contains(&host) && member.is_learner();
            status.displaced.is_empty()
                && !(status.split || lacks_vote || member.standing().is_joint)
        })
    }

    /// Stops all commits while every member responds: by the `hung` site's disks, or else by the link. Returns whether
    /// that was possible.
    pub(super) fn stall(&mut self, hung: Option<usize>) -> Checked<bool> {
        if self.layout.takeover.is_none() || !self.sites.changed.is_empty() {
            return Ok(false);
        }
        self.heal()?;
        self.wait_for_authority()?;
        // Its renewals need no entry, and would reach the site that is left out.
        self.has_lease = Rc::default();
        for from in self.present() {
            if hung == Some(site_of(from)) {
                self.inject(Action::HangDisk(from));
            }
            for to in self.present() {
                if hung.is_none() && site_of(to) != site_of(from) {
                    self.inject(Action::DropLarge(from, to));
                }
            }
        }
        if self.layout.takeover == Some(Mode::Manual) {
            self.spawn(usize::from(hung == Some(0)), async |member| {
                while member.takeover_status().displaced.is_empty() {
                    if let Ok(plan) = member.plan_takeover().await {
                        let _ = member.take_over(&plan, false).await;
                    }
                    sleep(RETRY_INTERVAL).await;
                }
            });
        }
        if self
            .probe(BOUND, false, |runner| vec![runner.present()])?
            .is_some()
        {
            return Err("liveness: nothing commits, and no site has taken over".to_owned());
        }
        self.heal()?;
        Ok(true)
    }

    /// Returns whether the action was possible.
    pub(super) fn split(&mut self) -> Checked<bool> {
        if self.layout.takeover.is_none() || !self.sites.changed.is_empty() {
            return Ok(false);
        }
        self.force_both_sites()?;
        if self.layout.takeover == Some(Mode::Arbiter) {
            // The link stays cut. The duty to record a takeover outlasts the process that was forced.
            for host in self.present() {
                self.act(Action::Kill(host))?;
            }
            self.step()?;
            self.act(Action::StartAll)?;
            self.sites.target.repair();
        } else {
            self.act(Action::Reconnect)?;
        }
        self.require("split: not detected", |_, member| {
            member.takeover_status().split
        })?;
        self.idle(DRAIN)?;
        let second = self.sites.split.as_ref().expect("both sites were forced");
        let revisions = [self.invariants.revision, second.revision];
        self.check_frozen(revisions)?;

        // Each site must remember the split without the other.
        self.act(Action::CutSites)?;
        for host in self.present() {
            self.act(Action::PowerOff(host))?;
        }
        self.step()?;
        self.act(Action::StartAll)?;
        self.check_frozen(revisions)?;
        Ok(true)
    }

    fn force_both_sites(&mut self) -> Checked {
        self.heal()?;
        self.idle(DRAIN)?;
        self.act(Action::CutSites)?;
        // Its renewals would reach only one site.
        self.has_lease = Rc::default();
        self.invariants.site = Some(0);
        self.sites.split.insert(Invariants::default()).site = Some(1);
        // The other site gets a grant, if there is an arbiter.
        self.sites.target.set_fault(0, AuthorityFault::Fails);
        for (host, key) in SITE_KEYS.into_iter().enumerate() {
            let forced = self.call(host, BOUND, async move |member| {
                while member.takeover_status().displaced.is_empty() || !put(&member, key).await {
                    if let Ok(plan) = member.plan_takeover().await {
                        let outcome = member.take_over(&plan, true).await;
                        tracing::info!(target: "raft_store::nemesis", ?outcome, "forced a takeover");
                    }
                    sleep(RETRY_INTERVAL).await;
                }
            })?;
            forced.ok_or_else(|| format!("takeover: m{host} could not force one"))?;
        }
        self.idle(DRAIN)
    }

    /// Each site rejects writes although it has a leader, and has exactly its own history.
    fn check_frozen(&mut self, revisions: [i64; 2]) -> Checked {
        self.require("split: no leader", |_, member| member.leader().is_some())?;
        for host in self.present() {
            if self.call(host, BOUND, async |member| put(&member, "late").await)? != Some(false) {
                return Err(format!("split: m{host} did not reject a write"));
            }
        }
        self.require("split: the site's history has changed", |host, member| {
            let site = site_of(host);
            member.mvcc().revision() == revisions[site]
                && has_key(member, SITE_KEYS[site])
                && !has_key(member, SITE_KEYS[1 - site])
        })
    }

    /// With two sites, waits until `holds` is true of all members that stay.
    fn require(&mut self, problem: &str, holds: impl Fn(usize, &Member) -> bool) -> Checked {
        let failing = |runner: &Self| {
            let mut hosts = &runner.present() - &runner.leaving;
            hosts.retain(|host| {
                runner
                    .member(*host)
                    .is_none_or(|member| !holds(*host, &member))
            });
            hosts
        };
        if self.layout.takeover.is_none()
            || self.wait(BOUND, |runner| failing(runner).is_empty())?
        {
            return Ok(());
        }
        Err(format!("{problem}: {:?}", failing(self)))
    }

    /// The result of work on a host, if it ends within the limit.
    pub(super) fn call<T: 'static>(
        &mut self,
        host: usize,
        limit: Duration,
        work: impl AsyncFnOnce(Member) -> T + 'static,
    ) -> Checked<Option<T>> {
        let result: Rc<RefCell<Option<T>>> = Rc::default();
        let shared = result.clone();
        self.spawn(host, async move |member| {
            let output = work(member).await;
            shared.replace(Some(output));
        });
        self.wait(limit, |runner| {
            result.borrow().is_some() || runner.faults.down.contains(&host)
        })?;
        Ok(result.take())
    }
}

/// Returns whether the write was acknowledged.
async fn put(member: &Member, key: &'static str) -> bool {
    let request = PutRequest {
        key: key.into(),
        ..PutRequest::default()
    };
    member.put(request, Bytes::new()).await.is_ok()
}

fn has_key(member: &Member, key: &'static str) -> bool {
    let request = RangeRequest {
        key: key.into(),
        ..RangeRequest::default()
    };
    member
        .mvcc()
        .range(&request)
        .is_ok_and(|found| !found.kvs.is_empty())
}
