//! Faults and operators' actions.

use std::time::Duration;

use seams::lock;

use super::{Checked, Runner, SYNC_TIME};
use crate::cluster::{Begin, Command};
use crate::links::LinkFault;
use crate::swarm::scenario::Action;

const HANG: Duration = Duration::from_secs(3600);

impl Runner {
    /// Returns whether the action was possible.
    pub(super) fn act(&mut self, action: Action) -> Checked<bool> {
        match action {
            Action::Check => self.check_healthy_majorities(),
            Action::Heal => self.heal().map(|()| true),
            _ => {
                let done = self.inject(action).is_some();
                self.invariants
                    .excused
                    .extend(&self.faults.damaged | &self.faults.failing);
                Ok(done)
            }
        }
    }

    fn inject(&mut self, action: Action) -> Option<()> {
        match action {
            Action::Kill(host) | Action::PowerOff(host) => {
                self.faults.down.insert(host);
                self.kill(host);
                if action == Action::PowerOff(host) {
                    self.drives[host].power_off();
                }
            }
            Action::Stop(host) => {
                self.faults.down.insert(host);
                self.hosts.borrow().tell(host, Command::Stop);
            }
            Action::Start(host) => self.faults.down.contains(&host).then(|| self.start(host))?,
            Action::Cut(from, to) => self.break_link(from, to, LinkFault::DropsAll),
            Action::DropLarge(from, to) => self.break_link(from, to, LinkFault::DropsLarge),
            Action::Reject(from, to) => self.break_link(from, to, LinkFault::Rejects),
            Action::Throttle(from, to) => self.break_link(from, to, LinkFault::Rate(64)),
            Action::SlowDisk(host, millis) => {
                self.slow_down(host, Duration::from_millis(millis))?
            }
            Action::HangDisk(host) => self.slow_down(host, HANG)?,
            Action::FillDisk(host) => {
                self.faults.impaired.insert(host);
                self.drives[host].disk.report_free_bytes(Some(0));
            }
            Action::FailSync(host) => {
                self.faults.failing.insert(host);
                self.drives[host].disk.fail_sync_after(1);
            }
            Action::Clock(host, seconds) => {
                self.faults.impaired.insert(host);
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
            Action::Lead(host) => self
                .hosts
                .borrow()
                .tell(leader, Command::Transfer(id(host)?)),
            Action::Compact => self.hosts.borrow().tell(leader, Command::Compact(3)),
            Action::AddVoter(host) | Action::AddLearner(host)
                if !self.present().contains(&host) =>
            {
                let learner = action == Action::AddLearner(host);
                self.hosts.borrow_mut().slots[host].begin = Begin::Join { learner };
                self.start(host);
            }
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
        let slots = &self.hosts.borrow().slots;
        let stays =
            |host: &usize| slots[*host].begin == Begin::Found && !self.leaving.contains(host);
        (0..slots.len()).filter(stays).count()
    }

    /// Every committed entry must keep a sound copy.
    fn may_damage(&self, host: usize) -> bool {
        let damaged = &self.faults.damaged;
        damaged.contains(&host) || damaged.len() < (self.fewest_voters() - 1) / 2
    }

    fn break_link(&mut self, from: usize, to: usize, fault: LinkFault) {
        self.faults.links.insert((from, to));
        self.links.set(from, to, fault);
    }

    fn slow_down(&mut self, host: usize, sync: Duration) -> Option<()> {
        self.faults.impaired.insert(host);
        (!self.hangs(host)).then(|| self.drives[host].disk.set_latency(Some(sync)))
    }

    fn hangs(&self, host: usize) -> bool {
        seams::Disk::latency(&self.drives[host].disk) == Some(HANG)
    }

    pub(super) fn heal(&mut self) -> Checked {
        self.links.repair();
        for host in 0..self.drives.len() {
            if self.hangs(host) || self.faults.down.contains(&host) {
                self.start(host);
            }
            self.drives[host].disk.set_latency(Some(SYNC_TIME));
            self.drives[host].disk.report_free_bytes(None);
            self.hosts.borrow().slots[host].clock.set_wall_offset_ms(0);
        }
        self.check_all_members()?;
        let sound = &self.present() - &self.faults.damaged;
        if let Some(host) = sound.iter().find(|host| self.drives[**host].was_repaired()) {
            return Err(format!(
                "containment: m{host} needed a repair, although its disk was sound"
            ));
        }
        self.faults = Default::default();
        self.drives.iter_mut().for_each(|drive| drive.mark_sound());
        Ok(())
    }
}
