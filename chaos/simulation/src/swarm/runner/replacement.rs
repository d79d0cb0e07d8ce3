//! Wipes, rolls back or copies a member's disk, and plays the operator who removes such a member and joins it again.

use std::time::Duration;

use raft_store::member::FailureKind;

use super::{Checked, Runner};
use crate::cluster::{Begin, Command, host_name};
use crate::situations::{ROLLBACK_RETIRED, WIPED_REFUSED};
use crate::swarm::Action;

/// For the others to serve without the member. Otherwise it keeps its disk.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(3);
const COPY_TIMEOUT: Duration = Duration::from_secs(20);

/// A member that has lost its disk, and has not been replaced yet.
#[derive(Clone, Copy)]
pub(super) struct Loss {
    id: u64,
    is_wiped: bool,
}

impl Runner {
    /// Returns whether the action was possible.
    pub(super) fn lose_disk(&mut self, host: usize, action: Action) -> Checked<bool> {
        let is_only_loss = self.faults.damaged.is_empty() && self.faults.reverted.is_none();
        let is_founder = self.hosts.borrow().slots[host].begin == Begin::Found;
        let is_possible = is_only_loss && is_founder && self.leaving.is_disjoint(&self.present());
        let Some(id) = self.hosts.borrow().slots[host]
            .last_id
            .filter(|_| is_possible)
        else {
            return Ok(false);
        };
        self.act(Action::Kill(host))?;
        // Raft survives the loss once the others have committed an entry without this member, and are past its votes.
        let is_safe = self.running_members_serve(TAKEOVER_TIMEOUT)?;
        if is_safe {
            let is_wiped = action == Action::Wipe(host);
            match is_wiped {
                true => self.drives[host].wipe(),
                false => self.drives[host]
                    .roll_back()
                    .expect("a disk without faults"),
            }
            self.invariants.rolled_back(id);
            self.invariants.excused.insert(host);
            self.faults.reverted = Some(host);
            self.loss = Some(Loss { id, is_wiped });
        }
        self.start(host);
        Ok(is_safe)
    }

    /// Returns whether the action was possible.
    pub(super) fn start_copy(&mut self, original: usize) -> Checked<bool> {
        let (spare, image) = (self.layout.hosts() - 1, self.drives[original].image());
        self.heal()?;
        let slots = |host: usize| {
            (
                self.hosts.borrow().slots[host].begin,
                self.hosts.borrow().slots[host].last_id,
            )
        };
        if slots(original).0 != Begin::Found || slots(spare) != (Begin::Absent, None) {
            return Ok(false);
        }
        self.drives[spare]
            .write(&image)
            .expect("a disk without faults");
        self.hosts.borrow_mut().slots[spare].begin = Begin::Copy(original);
        self.faults.down.insert(spare);
        self.sim.bounce(host_name(spare));
        let refusal = |runner: &Self| Some(runner.hosts.borrow().slots[spare].refused.clone()?.0);
        self.wait(COPY_TIMEOUT, |runner| {
            refusal(runner).is_some() || runner.member(spare).is_some()
        })?;
        if refusal(self) != Some(FailureKind::Directory) {
            return Err(format!(
                "copy: that of m{original} was not refused at its start"
            ));
        }
        self.kill(spare);
        self.drives[spare].wipe();
        self.faults.down.remove(&spare);
        self.hosts.borrow_mut().slots[spare].begin = Begin::Absent;
        self.heal().map(|()| true)
    }

    /// Takes the next step of the replacement. Returns whether this host is being replaced.
    pub(super) fn replace(&mut self, host: usize, stopped: Option<FailureKind>) -> Checked<bool> {
        let Some(Loss { id, is_wiped }) = self.loss.filter(|_| self.faults.reverted == Some(host))
        else {
            return Ok(false);
        };
        if self.hosts.borrow().removed.contains(&id) {
            self.situations.add(
                if is_wiped {
                    WIPED_REFUSED
                } else {
                    ROLLBACK_RETIRED
                },
                1,
            );
            self.loss = None;
            self.start(host);
            self.drives[host].wipe();
            let slot = &mut self.hosts.borrow_mut().slots[host];
            slot.begin = Begin::Join { learner: false };
            slot.last_id = None;
        } else if is_wiped && self.member(host).is_some() {
            return Err(format!(
                "invariant identity: m{host} came back without its disk"
            ));
        } else if matches!(stopped, None | Some(FailureKind::Passing)) {
            return Ok(false);
        } else if self.member(host).is_some() {
            // Its process exits, and must not start again.
            self.start(host);
        } else if let Some(leader) = self.hosts.borrow().leader() {
            self.hosts.borrow().tell(leader, Command::Remove(id));
        }
        Ok(true)
    }
}
