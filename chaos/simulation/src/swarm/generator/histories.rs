//! Draws scenarios in which operators force, recover and restore, beside faults of hosts, links and the backup target.

use chaos::dice::Dice;
use raft_store::member::history::takeover::Mode;

use super::Generator;
use crate::sites::AuthorityFault;
use crate::swarm::{Action, Backups, Layout, Scenario};

pub fn generate_histories(seed: u64) -> Scenario {
    let mut dice = Dice::new(seed).fork(0x4157);
    let voters = [1, 2, 2, 3][dice.below(4)];
    let backups = [Backups::Own, Backups::Shared, Backups::Shared][dice.below(3)];
    let has_arbiter = backups == Backups::Shared && dice.chance(50);
    let mode = if has_arbiter {
        Mode::Arbiter
    } else {
        Mode::Manual
    };
    let layout = Layout {
        seed,
        voters,
        takeover: (voters == 2).then_some(mode),
        backups: Some(backups),
        ..Layout::default()
    };
    let mut draw = Generator::new(dice, layout);
    // A drill. Few random commands meet a cluster without any fault.
    if seed % 8 == 1 {
        draw.push(Action::Restore(voters + 1, 0));
        draw.push(Action::Heal);
    }
    for _ in 0..draw.pick(&[1, 2, 2]) {
        for _ in 0..draw.pick(&[0, 1, 2, 3]) {
            draw.history_fault();
        }
        for _ in 0..draw.pick(&[1, 1, 2, 3]) {
            draw.history_command();
            if draw.dice.chance(40) {
                draw.history_fault();
            }
        }
        draw.delay = draw.pick(&[0, 3000, 12_000]);
        draw.push(Action::Check);
        draw.push(Action::Heal);
    }
    draw.scenario
}

impl Generator {
    fn any_host(&mut self) -> usize {
        let (voter, any) = (self.voter(), self.dice.below(self.scenario.layout.hosts()));
        self.pick(&[voter, voter, any])
    }

    fn history_fault(&mut self) {
        self.delay = self.pick(&[0, 300, 2500, 6000]);
        let host = self.any_host();
        let fault = self.pick(&[
            AuthorityFault::Slow,
            AuthorityFault::Fails,
            AuthorityFault::LosesResponses,
        ]);
        let seconds = self.pick(&[-120, 7200]);
        match self.dice.below(12) {
            0 => self.outage(Action::Kill, host),
            1 => self.outage(Action::PowerOff, host),
            2 => self.push(Action::Isolate(host)),
            3 => self.push(Action::CutSites),
            4 => self.push(Action::BreakAuthority(host, fault)),
            5 | 6 => self.push(Action::RollBack(host)),
            7 => self.push(Action::Clock(host, seconds)),
            8 => self.push(Action::CompactAll),
            9 | 10 => self.outage(Action::Suspend, host),
            _ => {
                let action = self.pick(&[Action::StartAll, Action::Reconnect]);
                self.push(action);
            }
        }
    }

    fn history_command(&mut self) {
        self.delay = self.pick(&[500, 4000, 12_000]);
        let host = self.any_host();
        let spare = self.scenario.layout.voters + self.dice.below(2);
        let age = self.pick(&[0, 0, 5000, 20_000]);
        let action = self.pick(&[
            Action::Force(host),
            Action::Recover(host),
            Action::Choose(host),
            Action::Restore(host, age),
            Action::Restore(spare, age),
            Action::Restore(spare, age),
            Action::RestoreInPlace(host, age),
            Action::AddVoter(spare),
        ]);
        // A member that serves refuses these.
        if matches!(action, Action::Force(_) | Action::Choose(_)) && self.dice.chance(60) {
            self.push(Action::Isolate(host));
            self.delay = 3000;
        }
        self.push(action);
    }
}
