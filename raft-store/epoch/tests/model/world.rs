//! The state of the model.

use std::collections::BTreeSet;

use raft_store_epoch::takeovers::have_diverged;
use raft_store_epoch::{Claim, Committed, Entry, Epoch, Log, Order, Quorum, View};

use crate::Rules;

/// The machine on which backups are restored. The others are the two sites.
pub(crate) const ELSEWHERE: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Process {
    Running,
    Suspended,
    Off,
    /// It has exited by itself.
    Stopped,
}

/// A Raft log up to one index.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Raft {
    pub(crate) index: u64,
    pub(crate) takeovers: Vec<u64>,
    pub(crate) voters: BTreeSet<usize>,
    /// The log ID that each site has published.
    pub(crate) arbiters: [u64; 2],
    /// The takeovers that were followed by an acknowledged write: all but those that a site made and never used.
    pub(crate) writes: BTreeSet<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Attempt {
    /// Its request to create this entry is on the way.
    Appending(u64, Epoch),
    Granted(Claim),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Member {
    pub(crate) process: Process,
    pub(crate) view: View,
    pub(crate) newest: Raft,
    pub(crate) committed: Raft,
    pub(crate) has_halted: bool,
    pub(crate) quorum_since: Option<i64>,
    pub(crate) bucket: usize,
    pub(crate) attempt: Option<Attempt>,
}

/// History variables, which only the properties read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Seen {
    pub(crate) writes: BTreeSet<u64>,
    pub(crate) forced: bool,
    /// A site has started from an old disk on which it is the only voter.
    pub(crate) rolled_back_quorum: bool,
    /// A backup was restored elsewhere, and nothing else has happened to the sites.
    pub(crate) only_drill: bool,
    pub(crate) chosen: Option<usize>,
    pub(crate) is_choice_last: bool,
    pub(crate) followed: bool,
    pub(crate) granted_when_replaced: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct World {
    pub(crate) rules: Rules,
    pub(crate) budget: u8,
    /// Advances with each recovery and restore, which take their cluster ID from it.
    pub(crate) clock: i64,
    pub(crate) members: [Member; 3],
    pub(crate) is_cut: bool,
    pub(crate) buckets: [Log; 2],
    /// A site's disk, and the site.
    pub(crate) snapshot: Option<(usize, Member)>,
    pub(crate) seen: Seen,
}

pub(crate) fn url(at: usize) -> String {
    at.to_string()
}

impl Raft {
    pub(crate) fn alone(at: usize) -> Raft {
        Raft {
            index: 0,
            takeovers: Vec::new(),
            voters: [at].into(),
            arbiters: [0; 2],
            writes: BTreeSet::new(),
        }
    }
}

impl Member {
    pub(crate) fn new(process: Process, own: Epoch, raft: Raft, bucket: usize) -> Member {
        Member {
            process,
            view: View {
                own,
                rivals: Vec::new(),
            },
            newest: raft.clone(),
            committed: raft,
            has_halted: false,
            quorum_since: None,
            bucket,
            attempt: None,
        }
    }

    pub(crate) fn runs(&self) -> bool {
        self.process == Process::Running
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.process == Process::Stopped
    }

    pub(crate) fn is_held(&self) -> bool {
        self.is_stopped() || self.has_halted
    }

    pub(crate) fn has_taken_over(&self) -> bool {
        !self.committed.takeovers.is_empty()
    }

    pub(crate) fn commit(&mut self, raft: Raft) {
        self.view.own.takeovers.clone_from(&raft.takeovers);
        self.newest = raft.clone();
        self.committed = raft;
    }
}

impl World {
    pub(crate) fn new(rules: Rules, budget: u8) -> World {
        let own = Epoch {
            cluster: 1,
            ..Epoch::default()
        };
        let raft = Raft {
            voters: [0, 1].into(),
            ..Raft::alone(0)
        };
        let site = Member::new(Process::Running, own, raft, 0);
        let unused = Member::new(Process::Off, Epoch::default(), Raft::alone(ELSEWHERE), 0);
        let mut world = World {
            rules,
            budget,
            clock: 1,
            members: [site.clone(), site, unused],
            is_cut: false,
            buckets: Default::default(),
            snapshot: None,
            seen: Seen::default(),
        };
        world.track_quorums();
        for site in 0..2 {
            world.synchronize(site);
            world.members[1 - site].committed = world.members[site].committed.clone();
        }
        world
    }

    pub(crate) fn sites(&self) -> impl Iterator<Item = &Member> {
        self.members[..ELSEWHERE].iter()
    }

    pub(crate) fn has_operator_acted(&self) -> bool {
        self.seen.forced || self.seen.rolled_back_quorum || self.clock > 1
    }

    pub(crate) fn has_all_writes(&self, at: usize) -> bool {
        self.members[at]
            .newest
            .writes
            .is_superset(&self.seen.writes)
    }

    pub(crate) fn shares_target(&self) -> bool {
        let running = Vec::from_iter(self.members.iter().filter(|one| one.runs()));
        running
            .windows(2)
            .all(|pair| pair[0].bucket == pair[1].bucket)
    }

    /// Whether the two sites exchange log entries.
    pub(crate) fn are_linked(&self) -> bool {
        let [a, b, _] = &self.members;
        !self.is_cut
            && a.runs()
            && b.runs()
            && a.view.own.cluster == b.view.own.cluster
            && !have_diverged(&a.newest.takeovers, &b.newest.takeovers)
    }

    pub(crate) fn has_quorum(&self, at: usize) -> bool {
        let member = &self.members[at];
        if member.newest.voters.len() == 1 {
            return member.runs() && member.newest.voters.contains(&at);
        }
        self.are_linked() && self.members[1 - at].newest == member.newest
    }

    /// One member of each set that commits writes.
    pub(crate) fn sides(&self) -> Vec<usize> {
        let commits = |at: &usize| {
            let voters = &self.members[*at].newest.voters;
            let accepts_writes = voters.iter().any(|voter| !self.members[*voter].has_halted);
            voters.first() == Some(at) && self.has_quorum(*at) && accepts_writes
        };
        (0..3).filter(commits).collect()
    }

    pub(crate) fn track_quorums(&mut self) {
        for at in 0..3 {
            let since = self.members[at].quorum_since.unwrap_or(self.clock * 2 + 1);
            self.members[at].quorum_since = self.has_quorum(at).then_some(since);
        }
    }

    fn committed(&self, at: usize) -> Committed {
        let raft = &self.members[at].committed;
        Committed {
            index: raft.index,
            members: raft
                .voters
                .iter()
                .chain([&at])
                .map(|id| *id as u64)
                .collect(),
        }
    }

    fn quorum(&self, at: usize) -> Quorum {
        Quorum {
            since: self.members[at].quorum_since,
            is_present: self.has_quorum(at),
        }
    }

    /// The member's view once it has read this log. No entry is late.
    pub(crate) fn informed(&self, at: usize, log: &Log) -> View {
        let mut view = self.members[at].view.clone();
        view.learn_log(log, 0, self.quorum(at), &self.committed(at));
        view
    }

    pub(crate) fn read_log(&self, at: usize) -> Log {
        let member = &self.members[at];
        let mut log = self.buckets[member.bucket].clone();
        if self.rules == Rules::GrantsOnly {
            let entries = &mut log.entries;
            entries.retain(|entry| entry.epoch.cluster == member.view.own.cluster);
        }
        log
    }

    pub(crate) fn obey(&mut self, at: usize) {
        let quorum = self.quorum(at);
        let member = &mut self.members[at];
        match member.view.conclude(quorum, &[url(at)]) {
            Order::Serve => {}
            Order::Halt(_) => member.has_halted = true,
            Order::Stop(_) => member.process = Process::Stopped,
            // It waits to join, as a member without data.
            Order::Follow(_) => {
                *member = Member::new(Process::Off, Epoch::default(), Raft::alone(at), 0);
                self.seen.followed = true;
            }
        }
        self.track_quorums();
    }

    pub(crate) fn append(&mut self, bucket: usize, number: u64, epoch: Epoch) {
        let log = &mut self.buckets[bucket];
        if log.next == number {
            log.next += 1;
            log.entries.push(Entry {
                // Only the first one counts.
                nonce: 1000 + bucket as u64 + 2 * u64::from(self.budget) * u64::from(number == 0),
                written_at: 0,
                epoch,
                is_retired: false,
            });
        }
    }

    /// One round of a member's task for the target.
    pub(crate) fn synchronize(&mut self, at: usize) {
        if !self.members[at].runs() {
            return;
        }
        let log = self.read_log(at);
        if self.rules != Rules::GrantsOnly {
            self.members[at].view = self.informed(at, &log);
            self.obey(at);
        }
        if !self.has_quorum(at) {
            return;
        }
        // The read barrier.
        let member = &mut self.members[at];
        member.commit(member.newest.clone());
        let (bucket, own) = (member.bucket, member.view.own.clone());
        if self.rules != Rules::GrantsOnly && log.takeover_after(&own).is_some() {
            // No copy runs beside its original here, so the member has not kept its quorum.
            member.process = Process::Stopped;
            return self.track_quorums();
        }
        if log.lacks(&own) {
            self.append(bucket, log.next, own);
        }
        let mut raft = self.members[at].newest.clone();
        if at != ELSEWHERE && raft.arbiters[at] != self.buckets[bucket].id() {
            raft.arbiters[at] = self.buckets[bucket].id();
            self.propose(at, raft);
        }
    }

    /// Commits a change. The other voter has it, but does not know that it is committed.
    pub(crate) fn propose(&mut self, at: usize, mut raft: Raft) {
        raft.index += 1;
        for voter in &raft.voters {
            let member = &mut self.members[*voter];
            member.commit(member.newest.clone());
            member.newest = raft.clone();
        }
        self.members[at].commit(raft);
    }

    /// `from` probes `to`. The request and the reply carry what each knows.
    pub(crate) fn probe(&mut self, from: usize, to: usize) {
        if !self.members[from].runs() || !self.members[to].runs() {
            return;
        }
        if self.rules != Rules::GrantsOnly {
            self.tell(from, to);
        }
        self.tell(to, from);
    }

    fn tell(&mut self, from: usize, to: usize) {
        let View { own, rivals } = self.members[from].view.clone();
        let committed = self.committed(to);
        self.members[to]
            .view
            .learn(&[vec![own], rivals].concat(), &committed);
        self.obey(to);
    }

    pub(crate) fn settled_by_target(&self) -> World {
        let mut world = self.clone();
        for at in (0..3).cycle().take(9) {
            world.synchronize(at);
        }
        world
    }

    /// The outcomes if connections can be opened in only one direction.
    pub(crate) fn settled_by_contact(&self) -> impl Iterator<Item = World> {
        let is_split = self.sides().len() > 1;
        let directions = [[(0, 1), (0, 2), (1, 2)], [(1, 0), (2, 0), (2, 1)]];
        directions
            .into_iter()
            .filter(move |_| is_split)
            .map(|probes| {
                let mut world = self.clone();
                for (from, to) in probes.into_iter().cycle().take(6) {
                    world.probe(from, to);
                }
                world
            })
    }
}
