//! Faults and operators' actions.

use std::time::Duration;

use seams::{lock, suspension};

use super::{CLIENTS, Checked, Runner};
use crate::cluster::{Begin, Command, host_name};
use crate::links::{LinkFault, NODES};
use crate::sites::site_of;
use crate::swarm::damage::Outage;
use crate::swarm::{Action, Hosts};

const SYNC_MILLIS: u64 = 3;
/// Where the latencies vary.
const SYNC_MILLIS_MAX: u64 = 10;
/// More changes than a disk ever sees.
const NEVER: u64 = 1 << 48;
/// A member sits out shorter failures of reads.
const LASTING_MILLIS: u64 = 5000;
/// A full store is compacted every 30 s.
const EMPTYING_BOUND: Duration = Duration::from_secs(150);
const HANG: Duration = Duration::from_secs(3600);

impl Runner {
    /// Returns whether the action was possible.
    pub(super) fn act(&mut self, action: Action) -> Checked<bool> {
        self.track_sites(action);
        let done = match action {
            Action::Check => self.check_healthy_majorities()?,
            Action::Heal => self.heal().map(|()| true)?,
            Action::RollBack(host) | Action::Wipe(host) => self.lose_disk(host, action)?,
            Action::Copy(host) => self.start_copy(host)?,
            Action::FillStore => self.fill_store()?,
            Action::PlanTakeover(host) => self.plan_takeover(host)?,
            Action::AwaitTakeover(millis) => {
                self.wait(Duration::from_millis(millis), Self::is_taking_over)?
            }
            Action::Split => self.split()?,
            Action::StallLink => self.stall(None)?,
            Action::StallSite(host) => self.stall(Some(site_of(host)))?,
            Action::FailDisk(host, outage, millis) => {
                self.fail_disks([host].into(), outage, millis)?
            }
            Action::FailAllDisks(outage, millis) => {
                self.fail_disks(self.present(), outage, millis)?
            }
            _ => self.inject(action).is_some(),
        };
        self.invariants
            .excused
            .extend(&self.faults.damaged | &self.faults.failing);
        self.has_had_damage |= !(&self.faults.damaged | &self.faults.unreadable).is_empty()
            || matches!(action, Action::FailSync(_) | Action::RollBack(_));
        self.system.observe(action, &self.faults);
        Ok(done)
    }

    fn fail_disks(&mut self, hosts: Hosts, outage: Outage, millis: u64) -> Checked<bool> {
        for host in &hosts {
            self.drives[*host].disk.set_outage(Some(outage.into()));
        }
        // Reads that keep failing on one disk are a bad sector for all that its member knows.
        let is_read = !matches!(outage, Outage::Writes | Outage::Opens | Outage::Lookups);
        let lasts = millis >= LASTING_MILLIS || !self.faults.failing.is_disjoint(&hosts);
        if is_read && lasts {
            self.faults.unreadable.extend(&hosts);
            // If all fail, nothing may be given up that no peer has.
            if hosts.len() < self.present().len() {
                self.faults.damaged.extend(&hosts);
            }
        }
        self.invariants.excused.extend(&hosts);
        self.faults.failing.extend(hosts);
        self.idle(Duration::from_millis(millis))?;
        for drive in &self.drives {
            drive.disk.set_outage(None);
        }
        Ok(true)
    }

    /// Returns whether the action was possible.
    fn fill_store(&mut self) -> Checked<bool> {
        self.heal()?;
        let masters = &self.present() - &Hosts::from_iter(self.layout.witness);
        let Some(&host) = masters.first().filter(|_| self.layout.quota.is_some()) else {
            return Ok(false);
        };
        let system = self.system.clone();
        let emptied = self.call(host, EMPTYING_BOUND, async move |member| {
            system.fill_and_empty(host, &member).await
        })?;
        match emptied {
            Some(Ok(())) => Ok(true),
            Some(Err(error)) => Err(format!("quota: {error:#}")),
            None => Err("quota: the store stays full after its objects were deleted".to_owned()),
        }
    }

    /// Returns whether the host was suspended.
    pub(super) fn resume(&mut self, host: usize) -> bool {
        if let Some(runtime) = self.hosts.borrow().slots[host].runtime {
            suspension::resume(runtime);
        }
        self.faults.suspended.remove(&host)
    }

    pub(super) fn inject(&mut self, action: Action) -> Option<()> {
        match action {
            Action::Suspend(host) => {
                self.member(host)?;
                suspension::suspend(self.hosts.borrow().slots[host].runtime?);
                self.faults.suspended.insert(host);
            }
            Action::Kill(host) | Action::PowerOff(host) => {
                self.faults.down.insert(host);
                self.kill(host);
                self.links.set_exited(host, action == Action::Kill(host));
                if action == Action::PowerOff(host) {
                    self.drives[host].power_off();
                }
            }
            Action::PowerDip(host, changes) => {
                self.faults.failing.insert(host);
                self.drives[host].disk.crash_after(changes);
            }
            Action::Stop(host) => {
                self.faults.down.insert(host);
                self.hosts.borrow().tell(host, Command::Stop);
            }
            Action::Start(host) if self.faults.down.contains(&host) => self.start(host),
            Action::Start(host) => self.resume(host).then_some(())?,
            Action::StartAll => {
                for host in &self.faults.down | &self.faults.suspended {
                    self.inject(Action::Start(host));
                }
            }
            Action::Cut(from, to) => self.break_link(from, to, LinkFault::DropsAll),
            Action::DropLarge(from, to) => self.break_link(from, to, LinkFault::DropsLarge),
            Action::Reject(from, to) => self.break_link(from, to, LinkFault::Rejects),
            Action::Throttle(from, to) => self.break_link(from, to, LinkFault::Rate(64)),
            Action::Lose(from, to) => {
                self.faults.links.insert((from, to));
                self.sim.partition_oneway(host_name(from), host_name(to));
            }
            Action::Isolate(host) => {
                self.faults.unreachable.insert(host);
                for peer in (0..self.layout.hosts()).chain([NODES]) {
                    self.links.set(host, peer, LinkFault::DropsAll);
                    self.links.set(peer, host, LinkFault::DropsAll);
                }
            }
            Action::CutSites => {
                for from in 0..self.layout.hosts() {
                    for to in (0..self.layout.hosts()).filter(|to| site_of(*to) != site_of(from)) {
                        self.break_link(from, to, LinkFault::DropsAll);
                    }
                }
            }
            Action::BreakAuthority(host, fault) => {
                self.sites.target.set_fault(site_of(host), fault)
            }
            Action::TakeOver(host) => self.take_over(host)?,
            Action::CutClients(host) => {
                self.faults.unreachable.insert(host);
                // The simulated TCP does not retransmit, so a lost segment would hang its connection beyond the cut.
                self.sim.hold(CLIENTS, host_name(host));
            }
            Action::Delay(millis) => {
                self.faults.is_delayed = true;
                self.sim
                    .set_max_message_latency(Duration::from_millis(millis));
            }
            Action::Reconnect => self.reconnect(),
            Action::SlowDisk(host, 0) => drop(self.faults.slow.remove(&host)),
            Action::SlowDisk(host, millis) => drop(self.faults.slow.insert(host, millis)),
            Action::SlowAllDisks(millis) => {
                self.faults.slow_everywhere = (millis > 0).then_some(millis)
            }
            Action::HangDisk(host) => {
                self.faults.impaired.insert(host);
                self.drives[host].disk.set_latency(Some(HANG));
            }
            Action::FillDisk(host) => {
                self.faults.impaired.insert(host);
                self.drives[host].disk.report_free_bytes(Some(0));
            }
            Action::FailSync(host) => {
                self.faults.failing.insert(host);
                self.drives[host].disk.fail_sync_after(1);
            }
            Action::Clock(host, seconds) => {
                match seconds {
                    0 => self.faults.skewed.remove(&host),
                    _ => self.faults.skewed.insert(host),
                };
                self.hosts.borrow().slots[host]
                    .clock
                    .set_wall_offset_ms(seconds * 1000);
            }
            Action::Damage(host, file, damage, place) if self.may_damage(host) => {
                self.drives[host].damage(file, damage, place)?;
                self.faults.damaged.insert(host);
            }
            Action::RotValue(host, place) if self.may_damage(host) => {
                self.member(host)?;
                let engines = lock(&self.engines).clone();
                let mut own = engines.iter().filter(|((of, _), _)| *of == host);
                self.faults.damaged.insert(host);
                own.find_map(|(_, engine)| engine.upgrade())?.rot(place)?;
            }
            _ => self.operate(action)?,
        }
        Some(())
    }

    fn operate(&mut self, action: Action) -> Option<()> {
        let leader = self.hosts.borrow().leader()?;
        let id = |host: usize| self.hosts.borrow().slots[host].last_id;
        match action {
            Action::PowerOffLeader => self.inject(Action::PowerOff(leader))?,
            Action::IsolateLeader => self.inject(Action::Isolate(leader))?,
            Action::Lead(host) => self
                .hosts
                .borrow()
                .tell(leader, Command::Transfer(id(host)?)),
            Action::Compact => self.hosts.borrow().tell(leader, Command::Compact(3)),
            Action::CompactAll => self.hosts.borrow().tell(leader, Command::Compact(0)),
            Action::AddVoter(host) | Action::AddLearner(host)
                if !self.present().contains(&host) =>
            {
                let learner = action == Action::AddLearner(host);
                self.hosts.borrow_mut().slots[host].begin = Begin::Join { learner };
                self.start(host);
            }
            _ if self.faults.reverted.is_some() => return None,
            Action::Remove(host) if self.fewest_voters() > 3 && self.faults.damaged.len() < 2 => {
                self.hosts.borrow().tell(leader, Command::Remove(id(host)?));
                self.leaving.insert(host);
            }
            Action::Swap(voter, learner) => {
                let (voter, learner) = id(voter).zip(id(learner))?;
                self.spawn(leader, async move |member| {
                    member.swap_voter(voter, learner).await
                });
            }
            _ => return None,
        }
        Some(())
    }

    /// The number of voters if no join succeeds, and every removal does.
    fn fewest_voters(&self) -> usize {
        self.layout.voters - self.leaving.range(..self.layout.voters).count()
    }

    /// Every committed entry must keep a sound copy.
    fn may_damage(&self, host: usize) -> bool {
        let damaged = &self.faults.damaged;
        let has_room = damaged.len() < (self.fewest_voters() - 1) / 2;
        damaged.contains(&host) || has_room && self.faults.reverted.is_none()
    }

    fn break_link(&mut self, from: usize, to: usize, fault: LinkFault) {
        self.faults.links.insert((from, to));
        self.links.set(from, to, fault);
    }

    fn reconnect(&mut self) {
        self.links.repair();
        for (from, to) in &self.faults.links {
            self.sim.repair_oneway(host_name(*from), host_name(*to));
        }
        for host in &self.faults.unreachable {
            self.sim.release(CLIENTS, host_name(*host));
        }
        self.sim.set_max_message_latency(self.latency_max);
        self.faults.links.clear();
        self.faults.unreachable.clear();
        self.faults.is_delayed = false;
    }

    /// Sets the latencies of the packets and syncs of the next step.
    pub(super) fn set_latencies(&mut self) {
        if let Some(shaper) = &mut self.shaper {
            shaper.step(&self.sim);
        }
        for (host, drive) in self.drives.iter().enumerate() {
            let slow = self
                .faults
                .slow
                .get(&host)
                .copied()
                .or(self.faults.slow_everywhere);
            let millis = match self.layout.network {
                Some(_) => self.dice.bits() % slow.unwrap_or(SYNC_MILLIS_MAX),
                None => slow.unwrap_or(SYNC_MILLIS),
            };
            if !self.hangs(host) {
                drive.disk.set_latency(Some(Duration::from_millis(millis)));
            }
        }
    }

    fn hangs(&self, host: usize) -> bool {
        seams::Disk::latency(&self.drives[host].disk) == Some(HANG)
    }

    pub(super) fn end_faults(&mut self) {
        self.reconnect();
        self.sites.target.repair();
        self.faults.slow.clear();
        self.faults.slow_everywhere = None;
        for host in 0..self.drives.len() {
            self.resume(host);
            if self.hangs(host) || self.faults.down.contains(&host) {
                self.start(host);
            }
            self.drives[host].disk.set_latency(None);
            self.drives[host].disk.crash_after(NEVER);
            self.drives[host].disk.report_free_bytes(None);
            self.hosts.borrow().slots[host].clock.set_wall_offset_ms(0);
        }
    }

    pub(super) fn heal(&mut self) -> Checked {
        self.end_faults();
        self.check_all_members()?;
        self.check_layout()?;
        let sound = &self.present() - &(&self.faults.damaged | &self.faults.unreadable);
        if let Some(host) = sound.iter().find(|host| self.drives[**host].was_repaired()) {
            return Err(format!(
                "containment: m{host} needed a repair, although its disk was sound"
            ));
        }
        // A wiped member may have served before the service manager saw it.
        if let Some(host) = self.faults.reverted {
            self.supervise(host)?;
        }
        self.faults = Default::default();
        self.invariants.excused.clear();
        self.drives.iter_mut().for_each(|drive| drive.mark_sound());
        Ok(())
    }
}
