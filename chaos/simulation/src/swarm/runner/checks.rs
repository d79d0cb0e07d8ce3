//! Liveness: healthy majorities serve, all members recover after the faults, and a lease that is renewed lives.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use raft_store::Store;
use raft_store::member::Member;
use raft_store::pb::etcdserverpb::{
    LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, request_op,
};
use seams::{Rng, SeededRng};
use tokio::time::timeout;

use super::{Checked, Runner};
use crate::situations::SERVED_WITH_OUTAGE;
use crate::swarm::health::Hosts;
use crate::system::Probe;

pub(super) const SCRUB_INTERVAL: Duration = Duration::from_secs(4);
/// For a healthy majority, while the faults are on.
const SERVICE_BOUND: Duration = Duration::from_secs(30);
/// For every member, after the faults.
const RECOVERY_BOUND: Duration = Duration::from_secs(20);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// More than one packet.
const PROBE_BYTES: usize = 3000;
const LEASE: LeaseGrantRequest = LeaseGrantRequest { id: 0x5AA2, ttl: 8 };
const RENEWAL_INTERVAL_MILLIS: u128 = 3000;
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(2);

impl Runner {
    /// Returns whether there is a healthy majority. One member of each must serve: a client can try them all.
    /// If the only faults are outages, every member of each must.
    pub(super) fn check_healthy_majorities(&mut self) -> Checked<bool> {
        let only_outages = self.faults.links.is_empty() && self.faults.hosts() == self.faults.down;
        let witness = Hosts::from_iter(self.layout.witness);
        let majorities = |runner: &Self| {
            let mut all = runner.faults.healthy_majorities(&runner.voters());
            let members: Hosts = all.iter().flatten().copied().collect();
            if only_outages || members.is_empty() {
                return singletons(members);
            }
            // The leader's majority may share only the witness with a healthy one, and no client can use that.
            let reachable = &runner.present() - &runner.faults.unreachable;
            all.push(&reachable - &witness);
            all
        };
        if majorities(self).is_empty() {
            self.situations.add("no healthy majority", 1);
            return Ok(false);
        }
        let started = self.sim.elapsed();
        if let Some(hosts) = self.probe(SERVICE_BOUND, false, majorities)? {
            return Err(format!(
                "liveness: {hosts:?} of a healthy majority does not serve"
            ));
        }
        let was_slow = self.sim.elapsed() - started > SERVICE_BOUND / 6;
        self.situations
            .add("a healthy majority needed more than 5 s", was_slow.into());
        let has_outage = only_outages && !self.faults.down.is_empty();
        self.situations.add(SERVED_WITH_OUTAGE, has_outage.into());
        Ok(true)
    }

    /// Whether some members run, and each serves within the limit.
    pub(super) fn running_members_serve(&mut self, limit: Duration) -> Checked<bool> {
        let each = singletons(&self.present() - &self.faults.down);
        Ok(!each.is_empty() && self.probe(limit, false, |_| each.clone())?.is_none())
    }

    pub(super) fn check_all_members(&mut self) -> Checked {
        // A host that has just started would miss the first probe, and a second of fine steps is expensive.
        if self.layout.network.is_some() {
            self.step()?;
        }
        let each = |runner: &Self| singletons(runner.present());
        let mut failed = self.probe(RECOVERY_BOUND, true, each)?;
        // Latent damage needs a scrub, and a removal may still be under way.
        if failed.is_none()
            && !(self.faults.damaged.is_empty() && self.leaving.is_disjoint(&self.present()))
        {
            self.idle(SCRUB_INTERVAL * 2)?;
            failed = self.probe(RECOVERY_BOUND, true, each)?;
        }
        failed.map_or(Ok(()), |host| {
            Err(format!(
                "recovery: {host:?} does not serve after the faults"
            ))
        })
    }

    /// Returns one of the `groups` in which no member has served within the limit.
    pub(super) fn probe(
        &mut self,
        limit: Duration,
        is_healed: bool,
        groups: impl Fn(&Self) -> Vec<Hosts>,
    ) -> Checked<Option<Hosts>> {
        let served = Rc::new(RefCell::new(Hosts::new()));
        let started = self.sim.elapsed();
        let end = started + limit;
        loop {
            let mut waiting = groups(self);
            waiting.retain(|group| group.is_disjoint(&served.borrow()));
            if waiting.is_empty() || self.sim.elapsed() >= end {
                return Ok(waiting.pop());
            }
            for host in waiting.iter().flatten().copied().collect::<Hosts>() {
                let served = served.clone();
                let system = self.system.clone();
                self.spawn(host, async move |member| {
                    let attempt = async {
                        write_and_read(&member).await?;
                        system
                            .probe(host, &member, Probe { started, is_healed })
                            .await
                    };
                    match attempt.await {
                        Ok(()) => drop(served.borrow_mut().insert(host)),
                        Err(error) => tracing::info!(%error, "the probe failed"),
                    }
                });
            }
            self.wait(PROBE_INTERVAL, |_| {
                !waiting
                    .iter()
                    .any(|group| group.is_disjoint(&served.borrow()))
            })?;
        }
    }

    /// The sets of voters that a majority may be needed of: those that any member knows, and with changes under way.
    fn voters(&self) -> BTreeSet<Hosts> {
        let hosts = self.hosts.borrow();
        let host_of = |id| hosts.slots.iter().position(|slot| slot.last_id == Some(id));
        let mut sets = BTreeSet::new();
        for (host, member) in hosts.running() {
            let applied = member.members(false).now_or_never().and_then(Result::ok);
            let [voters, in_log] =
                [applied.unwrap_or_default(), member.members_now()].map(|members| {
                    let voters = members.iter().filter(|one| !one.is_learner);
                    voters.filter_map(|one| host_of(one.id)).collect::<Hosts>()
                });
            if member.standing().is_joint {
                sets.extend(voters.iter().map(|host| &voters - &Hosts::from([*host])));
                sets.insert(self.present());
            }
            sets.insert(voters);
            // A healthy majority is bound only by the logs of its own members.
            sets.extend((!self.faults.hosts().contains(&host)).then_some(in_log));
        }
        sets.remove(&Hosts::new());
        sets
    }

    pub(super) fn grant_lease(&self) {
        let has_lease = self.has_lease.clone();
        self.spawn(0, async move |member| {
            member
                .lease_grant(LEASE)
                .await
                .map(|_| has_lease.set(Some(true)))
        });
    }

    /// Renews the lease at the leader, so that only the lack of a quorum can make a renewal fail.
    pub(super) fn keep_lease(&self) -> Checked {
        match self.has_lease.get() {
            Some(false) => {
                return Err("lease: it expired although its client kept renewing it".to_owned());
            }
            Some(true)
                if self
                    .sim
                    .elapsed()
                    .as_millis()
                    .is_multiple_of(RENEWAL_INTERVAL_MILLIS) => {}
            _ => return Ok(()),
        }
        let Some(leader) = self.hosts.borrow().leader() else {
            return Ok(());
        };
        let has_lease = self.has_lease.clone();
        self.spawn(leader, async move |member| {
            if let Ok(Ok(renewed)) =
                timeout(RENEWAL_TIMEOUT, member.lease_keep_alive(LEASE.id)).await
            {
                has_lease.set(Some(renewed.ttl > 0));
            }
        });
        Ok(())
    }
}

fn singletons(hosts: Hosts) -> Vec<Hosts> {
    hosts.into_iter().map(|host| Hosts::from([host])).collect()
}

/// Commits a put in the branch that is not taken, which leaves the clients' history alone, and reads all keys.
async fn write_and_read(member: &Member) -> raft_store::Result<()> {
    // Random, since links between regions are compressed.
    let random = SeededRng::new(member.applied_index());
    let put = PutRequest {
        key: "probe".into(),
        value: (0..PROBE_BYTES).map(|_| random.next_u64() as u8).collect(),
        ..PutRequest::default()
    };
    let request = Some(request_op::Request::RequestPut(put));
    let txn = TxnRequest {
        failure: vec![RequestOp { request }],
        ..TxnRequest::default()
    };
    member.txn(txn, Bytes::new()).await?;
    let all = RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..RangeRequest::default()
    };
    member.range(all).await.map(drop)
}
