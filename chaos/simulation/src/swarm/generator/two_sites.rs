//! Draws scenarios of two sites: one is lost, the other takes over, and faults strike before, during and after that.

use chaos::dice::Dice;
use raft_store::member::history::takeover::Mode;

use super::Generator;
use crate::sites::{AuthorityFault, site_of};
use crate::swarm::{Action, Layout, Scenario};

/// The milliseconds in which a takeover begins after a command, and by itself.
const COMMAND_MILLIS: u64 = 1000;
const AUTOMATIC_MILLIS: u64 = 10_000;

pub fn generate_two_sites(seed: u64) -> Scenario {
    let mut dice = Dice::new(seed).fork(0x2517);
    let voters = [2, 2, 2, 4, 4, 4, 4, 6][dice.below(8)];
    let mode = [Mode::Manual, Mode::Arbiter, Mode::Arbiter][(seed % 3) as usize];
    let layout = Layout {
        seed,
        voters,
        takeover: Some(mode),
        ..Layout::default()
    };
    let mut draw = Generator::new(dice, layout);
    if draw.dice.chance(25) {
        draw.push(Action::AddLearner(voters));
        draw.delay = 1000;
    }
    draw.site_episode(mode);
    if draw.dice.chance(15) {
        draw.push(Action::Split);
        return draw.scenario;
    }
    draw.site_episode(mode);
    if draw.dice.chance(25) {
        let (leader, host) = (draw.voter(), draw.voter());
        let stall = draw.pick(&[Action::StallLink, Action::StallSite(host)]);
        draw.push(Action::Lead(leader));
        draw.delay = 300;
        draw.push(stall);
    }
    draw.scenario
}

impl Generator {
    fn site_episode(&mut self, mode: Mode) {
        let survivor = self.voter();
        let any = self.voter();
        let leader = self.pick(&[opposite(survivor), any]);
        self.delay += 200;
        self.push(Action::Lead(leader));
        self.delay = 300 + self.dice.below(500) as u64;
        self.before_loss(mode, survivor);
        self.lose_site(opposite(survivor));
        self.begin_takeover(mode, survivor);
        if self.dice.chance(50) {
            self.interrupt_takeover(survivor);
        }
        self.delay = self.pick(&[500, 2000, 4000]);
        if self.dice.chance(25) {
            self.push(Action::CompactAll);
        }
        match self.dice.below(8) {
            // The lost site returns alone, and knows nothing of the takeover.
            0 => {
                self.push(Action::CutSites);
                self.push(Action::StartAll);
                self.strike_site(Action::PowerOff, survivor);
                self.begin_takeover(mode, opposite(survivor));
            }
            // Either site is lost while the votes are being restored.
            1 => {
                self.push(Action::StartAll);
                self.push(Action::Reconnect);
                self.delay = self.dice.below(2500) as u64;
                self.lose_site(opposite(any));
                self.begin_takeover(mode, any);
            }
            _ => {}
        }
        self.delay += 500;
        self.push(Action::Heal);
    }

    fn before_loss(&mut self, mode: Mode, survivor: usize) {
        use AuthorityFault::{Fails, LosesResponses, Slow};
        for host in 0..2 {
            if mode != Mode::Manual && self.dice.chance(25) {
                let fault = self.pick(&[Slow, Fails, LosesResponses]);
                self.push(Action::BreakAuthority(host, fault));
            }
        }
        if self.dice.chance(20) {
            let slow = self.pick(&[Action::Delay(50), Action::SlowDisk(survivor, 60)]);
            self.push(slow);
        }
        // The survivor falls behind its neighbours.
        if self.scenario.layout.voters > 2 && self.dice.chance(50) {
            for peer in self.site(opposite(survivor)) {
                self.push(Action::Cut(peer, survivor));
            }
            self.delay = self.pick(&[1000, 2000]);
        }
        if self.dice.chance(30) {
            let host = self.voter();
            self.operate(host);
            self.delay = self.dice.below(150) as u64;
        }
    }

    fn lose_site(&mut self, host: usize) {
        if self.dice.chance(30) {
            return self.strike_site(Action::PowerOff, host);
        }
        match self.dice.below(10) {
            0 => self.strike_site(Action::Kill, host),
            1..=3 => self.cut_one_way(),
            _ => self.push(Action::CutSites),
        }
    }

    /// Breaks all or most links from one site to the other.
    fn cut_one_way(&mut self) {
        let action = self.pick(&[Action::Cut, Action::Lose, Action::Reject]);
        let share = self.pick(&[70, 100]);
        let sender = self.voter();
        for from in self.site(sender) {
            for to in self.site(opposite(sender)) {
                if self.dice.chance(share) {
                    self.push(action(from, to));
                }
            }
        }
    }

    fn begin_takeover(&mut self, mode: Mode, host: usize) {
        if mode != Mode::Manual && self.dice.chance(50) {
            return self.push(Action::AwaitTakeover(AUTOMATIC_MILLIS));
        }
        self.delay = self.pick(&[0, 600, 600, 1500]);
        self.push(Action::PlanTakeover(host));
        let has_rival = mode != Mode::Manual && self.dice.chance(50);
        if has_rival {
            self.push(Action::PlanTakeover(opposite(host)));
        }
        // The plans go stale.
        if self.dice.chance(20) {
            self.push(Action::StartAll);
            self.push(Action::Reconnect);
            self.delay = self.dice.below(1500) as u64;
            if self.dice.chance(50) {
                self.lose_site(opposite(host));
            }
        }
        self.push(Action::TakeOver(host));
        if has_rival {
            self.push(Action::TakeOver(opposite(host)));
        }
        self.push(Action::AwaitTakeover(COMMAND_MILLIS));
    }

    fn interrupt_takeover(&mut self, survivor: usize) {
        self.delay = self.pick(&[0, 0, 0, 5, 10, 15, 25, 50]);
        let site = self.site(survivor);
        let host = self.pick(&site);
        let changes = self.dice.below(6) as u64;
        let action = self.pick(&[
            Action::Reconnect,
            Action::Reconnect,
            Action::Kill(host),
            Action::PowerOff(host),
            Action::PowerDip(host, changes),
        ]);
        self.push(action);
        self.delay = self.pick(&[0, 500]);
        let start = self.pick(&[Action::Start(host), Action::StartAll]);
        self.push(start);
        // The operator tries again, perhaps on another host.
        if self.dice.chance(50) {
            let host = self.pick(&site);
            self.delay = 200;
            self.push(Action::PlanTakeover(host));
            self.push(Action::TakeOver(host));
        }
    }

    fn strike_site(&mut self, action: fn(usize) -> Action, host: usize) {
        for neighbour in self.site(host) {
            self.push(action(neighbour));
        }
    }

    /// The founders in the site of a host.
    fn site(&self, host: usize) -> Vec<usize> {
        let founders = 0..self.scenario.layout.voters;
        founders
            .filter(|other| site_of(*other) == site_of(host))
            .collect()
    }
}

/// A host in the other site.
fn opposite(host: usize) -> usize {
    host ^ 1
}
