//! The model's transitions: faults, members' steps and commands. An act that is not possible yields `None`.

use std::collections::BTreeSet;

use raft_store_epoch::{Claim, Epoch, Grant, Step, Superseded, Verdict, decide};

use crate::Rules;
use crate::world::{Attempt, ELSEWHERE, Member, Process, Raft, World, url};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Act {
    // Faults.
    Cut,
    Crash(usize),
    Suspend(usize),
    CopyDisk(usize),
    /// A site is set to another bucket, as by hand.
    ChangeBucket(usize),
    /// A writer of the bucket deletes everything.
    EmptyBucket,
    // Operators.
    Force(usize),
    Recover(usize),
    Restore,
    /// `region takeover --accept-data-loss`, or a restore in place.
    Choose(usize),
    // Repairs, and what members do by themselves. The target may be unreachable for any of them.
    Heal,
    Start(usize),
    RollBack,
    Synchronize(usize),
    Probe(usize, usize),
    Replicate(usize),
    Claim(usize),
    /// The request for an entry arrives. Its response is lost, which the member does not need.
    Append(usize),
    TakeOver(usize),
    Write(usize),
}

impl Act {
    pub(crate) fn all() -> impl Iterator<Item = Act> {
        use Act::*;
        let of_sites = [
            Suspend,
            CopyDisk,
            ChangeBucket,
            Force,
            Recover,
            Replicate,
            Claim,
            Append,
            TakeOver,
            Write,
        ];
        let of_sites = of_sites.into_iter().flat_map(|act| (0..2).map(act));
        let of_all = [Crash, Choose, Start, Synchronize].into_iter();
        let probes = [(0, 1), (1, 0), (0, 2), (2, 0)].map(|(from, to)| Probe(from, to));
        [Cut, EmptyBucket, Restore, Heal, RollBack]
            .into_iter()
            .chain(of_sites)
            .chain(of_all.flat_map(|act| (0..3).map(act)))
            .chain(probes)
    }

    pub(crate) fn cost(self) -> u8 {
        use Act::*;
        let is_fault = matches!(
            self,
            Cut | Crash(_) | Suspend(_) | CopyDisk(_) | ChangeBucket(_) | EmptyBucket
        );
        u8::from(is_fault || matches!(self, Force(_) | Recover(_) | Restore | Choose(_)))
    }
}

fn require(holds: bool) -> Option<()> {
    holds.then_some(())
}

impl World {
    pub(crate) fn after(&self, act: Act) -> Option<World> {
        let mut world = self.clone();
        world.budget -= act.cost();
        world.apply(act)?;
        if act.cost() > 0 {
            world.seen.only_drill = act == Act::Restore && self.is_untouched();
            world.seen.is_choice_last = matches!(act, Act::Choose(_));
        }
        world.track_quorums();
        Some(world)
    }

    /// A quick test that spares most copies of the state.
    pub(crate) fn may_do(&self, act: Act) -> bool {
        use Act::*;
        match act {
            Heal => self.is_cut,
            RollBack => self.snapshot.is_some(),
            Start(at) => !self.members[at].runs(),
            Append(at) | TakeOver(at) => self.members[at].attempt.is_some(),
            Probe(from, to) => self.members[from].runs() && self.members[to].runs(),
            Replicate(_) => self.are_linked(),
            Claim(at) | Force(at) => !self.are_linked() && self.members[at].runs(),
            Synchronize(at) | Write(at) => self.members[at].runs(),
            _ => true,
        }
    }

    fn is_untouched(&self) -> bool {
        !self.has_operator_acted() && self.sites().all(|one| one.quorum_since.is_some())
    }

    fn apply(&mut self, act: Act) -> Option<()> {
        match act {
            Act::Cut => require(!std::mem::replace(&mut self.is_cut, true))?,
            Act::Heal => self.is_cut = false,
            Act::Crash(at) => self.interrupt(at, Process::Off)?,
            Act::Suspend(at) => self.interrupt(at, Process::Suspended)?,
            Act::Start(at) => self.start(at)?,
            Act::CopyDisk(at) => self.snapshot = Some((at, self.members[at].clone())),
            Act::RollBack => self.roll_back()?,
            Act::ChangeBucket(at) => {
                self.members[at].bucket ^= 1;
                self.members[at].attempt = None;
            }
            Act::EmptyBucket => {
                // The rules assume that no grant is deleted while it can still be used.
                require(self.members.iter().all(|one| one.attempt.is_none()))?;
                self.buckets[0] = Default::default();
            }
            Act::Synchronize(at) => self.synchronize(at),
            Act::Probe(from, to) => {
                require(!self.is_cut || from.max(to) == ELSEWHERE)?;
                self.probe(from, to);
            }
            Act::Replicate(at) => self.replicate(at)?,
            Act::Claim(at) => self.claim(at)?,
            Act::Append(at) => self.deliver(at)?,
            Act::TakeOver(at) => self.take_over(at)?,
            Act::Write(at) => self.write(at)?,
            Act::Force(at) => {
                self.members[at].attempt = Some(Attempt::Granted(self.plan(at)?));
                self.seen.forced = true;
                self.take_over(at)?;
            }
            Act::Recover(at) => self.begin_cluster(at, at, Vec::new())?,
            Act::Restore => self.begin_cluster(ELSEWHERE, 0, Vec::new())?,
            Act::Choose(at) => self.choose(at)?,
        }
        Some(())
    }

    fn interrupt(&mut self, at: usize, process: Process) -> Option<()> {
        let member = &mut self.members[at];
        require(member.runs())?;
        member.process = process;
        if process == Process::Off && matches!(member.attempt, Some(Attempt::Granted(_))) {
            member.attempt = None;
        }
        Some(())
    }

    fn start(&mut self, at: usize) -> Option<()> {
        let member = &mut self.members[at];
        require(!member.runs() && member.view.own.cluster != 0)?;
        member.process = Process::Running;
        self.obey(at);
        Some(())
    }

    /// The rules assume that no quorum of disks is rolled back unseen, so the target must have a later epoch.
    fn roll_back(&mut self) -> Option<()> {
        let (at, copy) = self.snapshot.take()?;
        let mut begun = self.buckets[copy.bucket]
            .epochs()
            .filter(|one| one.grant.is_none());
        require(begun.any(|later| decide(&copy.view.own, later) != Verdict::Serve))?;
        // The other site must not need this one to learn what it has lost.
        require(self.members[1 - at].newest.voters == [1 - at].into())?;
        self.seen.is_choice_last &= self.seen.chosen != Some(at);
        self.seen.rolled_back_quorum |= copy.newest.voters == [at].into();
        self.members[at] = Member {
            process: Process::Off,
            attempt: None,
            ..copy
        };
        Some(())
    }

    /// One step of the leader `at`: it copies its log, promotes the other site, or commits past a grant.
    fn replicate(&mut self, at: usize) -> Option<()> {
        let (own, other) = (self.members[at].newest.clone(), &self.members[1 - at]);
        let is_newest =
            (own.takeovers.len(), own.index) >= (other.newest.takeovers.len(), other.newest.index);
        require(self.are_linked() && is_newest && own.voters.contains(&at))?;
        if other.committed != own {
            self.members[at].commit(own.clone());
            self.members[1 - at].commit(own);
        } else if own.voters.len() == 1 {
            let voters = [0, 1].into();
            self.propose(at, Raft { voters, ..own });
        } else {
            let log = self.read_log(at);
            let mut grants = log.epochs().filter_map(|epoch| epoch.grant.as_ref());
            require(grants.any(|grant| own.index < grant.after.1 + 2))?;
            self.propose(at, own);
        }
        Some(())
    }

    /// Only the writes that the other site lacks matter.
    fn write(&mut self, at: usize) -> Option<()> {
        let mut raft = self.members[at].newest.clone();
        require(
            !self.has_operator_acted() && raft.voters.len() == 1 && self.sides().contains(&at),
        )?;
        require(raft.writes.insert(*raft.takeovers.last()?))?;
        self.seen.writes.extend(&raft.writes);
        self.propose(at, raft);
        Some(())
    }

    fn plan(&self, at: usize) -> Option<Claim> {
        let member = &self.members[at];
        let memberships = [&member.committed, &member.newest];
        require(member.runs() && !member.has_halted && member.view.rivals.is_empty())?;
        require(!self.has_quorum(at) && !self.are_linked())?;
        require(memberships.iter().all(|raft| raft.voters.contains(&at)))?;
        let arbiters = memberships
            .iter()
            .flat_map(|raft| raft.voters.iter().map(|id| raft.arbiters[*id]));
        let arbiters = match self.rules {
            Rules::UnpublishedArbiter => [self.buckets[member.bucket].id()].into(),
            _ => arbiters.collect(),
        };
        Some(Claim {
            id: 100 + member.newest.index * 2 + at as u64,
            grant: Grant {
                survivors: [at as u64].into(),
                after: (0, member.newest.index),
            },
            takeovers: member.newest.takeovers.clone(),
            arbiters,
            is_vouched_for: false,
        })
    }

    fn claim(&mut self, at: usize) -> Option<()> {
        let claim = self.plan(at)?;
        require(self.members[at].attempt.is_none())?;
        if self.rules == Rules::Provider {
            require(!self.members[1 - at].runs())?;
            self.members[at].attempt = Some(Attempt::Granted(claim));
            return Some(());
        }
        let log = self.read_log(at);
        let view = &self.informed(at, &log);
        let attempt = match log.step(view, &claim).ok()? {
            Step::Append(epoch) => Attempt::Appending(log.next, epoch),
            Step::Granted(id) => {
                let mut recorded = self.buckets[self.members[at].bucket].epochs();
                self.seen.granted_when_replaced |= recorded.any(|other| {
                    other.is_later_than(&view.own) && !view.own.outlived.contains(&other.cluster)
                });
                Attempt::Granted(Claim { id, ..claim })
            }
        };
        self.members[at].attempt = Some(attempt);
        Some(())
    }

    fn deliver(&mut self, at: usize) -> Option<()> {
        let Attempt::Appending(number, epoch) = self.members[at].attempt.take()? else {
            return None;
        };
        self.append(self.members[at].bucket, number, epoch);
        Some(())
    }

    fn take_over(&mut self, at: usize) -> Option<()> {
        let Attempt::Granted(claim) = self.members[at].attempt.take()? else {
            return None;
        };
        require(self.members[at].runs())?;
        let mut raft = self.members[at].newest.clone();
        // Otherwise the attempt is interrupted.
        if raft.index == claim.grant.after.1 && !self.has_quorum(at) {
            raft.takeovers.push(claim.id);
            raft.voters = [at].into();
            // The election adds an entry.
            raft.index += 1;
            self.propose(at, raft);
        }
        Some(())
    }

    fn choose(&mut self, at: usize) -> Option<()> {
        let view = &self.members[at].view;
        require(self.members[at].runs())?;
        let peers = if at == ELSEWHERE { at..3 } else { 0..2 };
        let own = Superseded {
            cluster_id: view.own.cluster,
            peer_urls: peers.map(url).collect(),
        };
        let superseded = [view.own.superseded.clone(), view.given_up(), vec![own]];
        self.seen.chosen = Some(at);
        self.begin_cluster(at, at, superseded.concat())
    }

    /// Makes a cluster of one member from the data of `source`, and starts it.
    fn begin_cluster(
        &mut self,
        at: usize,
        source: usize,
        superseded: Vec<Superseded>,
    ) -> Option<()> {
        let Member { view, bucket, .. } = self.members[source].clone();
        require(view.own.cluster != 0)?;
        // A backup names only its own cluster.
        let earlier = view.own.ancestors.iter().filter(|_| at == source);
        let given_up = superseded.iter().map(|old| &old.cluster_id);
        let ancestors =
            BTreeSet::from_iter(earlier.chain(given_up).chain([&view.own.cluster]).copied());
        self.clock += 1;
        let own = Epoch {
            cluster: self.clock as u64,
            began_at: self.clock * 2,
            ancestors: ancestors.into_iter().collect(),
            superseded,
            ..Epoch::default()
        };
        self.members[at] = Member::new(Process::Running, own, Raft::alone(at), bucket);
        Some(())
    }
}
