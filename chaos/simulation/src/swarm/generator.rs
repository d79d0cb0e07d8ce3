//! Draws the scenario of a seed: episodes in which a few kinds of fault pile up, often around the leader.

mod histories;
mod two_sites;

use std::ops::Range;

use chaos::dice::Dice;

pub use self::histories::generate_histories;
pub use self::two_sites::generate_two_sites;
use super::damage::{Damage, File, Outage};
use super::scenario::{Action, Layout, Network, Scenario};
use super::transient_faults;
use crate::plan::Plan;

/// Adds the steps of one fault or operation, aimed at a host.
type Kind = fn(&mut Generator, usize);

const KINDS: &[Kind] = &[
    |draw, host| draw.outage(Action::Kill, host),
    |draw, host| draw.outage(Action::PowerOff, host),
    |draw, host| draw.outage(Action::Stop, host),
    |draw, host| draw.links(Action::Cut, host),
    |draw, host| draw.links(Action::DropLarge, host),
    |draw, host| draw.links(Action::Reject, host),
    |draw, host| draw.links(Action::Throttle, host),
    |draw, host| draw.push(Action::HangDisk(host)),
    |draw, host| draw.push(Action::FillDisk(host)),
    |draw, host| {
        let slow = Action::SlowDisk(host, draw.pick(&[60, 400, 2000, 8000]));
        let clock = Action::Clock(host, draw.pick(&[-120, 7200]));
        let action = draw.pick(&[slow, slow, clock, Action::FailSync(host)]);
        draw.push(action);
    },
    |draw, host| draw.damage(host, &[File::LogEnd]),
    |draw, host| draw.damage(host, &[File::Log, File::Log, File::Receipt]),
    |draw, host| draw.damage(host, &[File::Database, File::Snapshot]),
    |draw, host| {
        let place = draw.place();
        draw.push(Action::RotValue(host, place));
        draw.interrupt_repair(host);
    },
    Generator::operate,
    |draw, host| draw.push(Action::Isolate(host)),
    |draw, host| {
        let action = draw.pick(&[Action::RollBack, Action::RollBack, Action::Wipe]);
        draw.push(action(host));
    },
    Generator::dip,
    |draw, host| draw.links(Action::Lose, host),
    |draw, host| {
        let millis = draw.pick(&[50, 150, 300]);
        let action = draw.pick(&[
            Action::CutClients(host),
            Action::Delay(millis),
            Action::SlowAllDisks(millis),
        ]);
        draw.push(action);
    },
];

const DAMAGES: &[Damage] = &[
    Damage::Flip,
    Damage::Zero,
    Damage::Misdirect,
    Damage::Truncate,
    Damage::Delete,
    Damage::RollBack,
];

/// The faults of links and of hosts among [`KINDS`].
const LINK_KINDS: Range<usize> = 3..7;
const HOST_KINDS: Range<usize> = 7..10;

struct Generator {
    dice: Dice,
    scenario: Scenario,
    /// The milliseconds before the next step.
    delay: u64,
    /// The hosts that are down.
    down: Vec<usize>,
}

pub fn generate(seed: u64) -> Scenario {
    let mut dice = Dice::new(seed).fork(0x5AA2);
    let voters = [3, 3, 3, 4, 5, 5][dice.below(6)];
    let mut layout = Layout {
        seed,
        voters,
        witness: dice.chance(20).then_some(voters - 1),
        ..Layout::default()
    };
    if Dice::new(seed).fork(0x7A45).chance(15) {
        layout.network = dice.pick(&[Network::Lan, Network::Regions]).copied();
        let (steps, _) = transient_faults(&Plan::of(&layout));
        return Scenario { layout, steps };
    }
    let mut draw = Generator::new(dice, layout);
    // A kind that is drawn twice strikes at twice the rate.
    let kinds: Vec<Kind> = (0..draw.pick(&[2, 2, 3, 4, 8]))
        .map(|_| draw.pick(KINDS))
        .collect();
    if draw.dice.chance(20) {
        draw.push(Action::AddLearner(voters));
    }
    let is_pairwise = Dice::new(seed).fork(0x9A12).chance(30);
    for _ in 0..3 {
        match is_pairwise {
            true => draw.pair(),
            false => draw.episode(&kinds),
        }
    }
    if draw.dice.chance(35) {
        draw.passing_faults();
    }
    if draw.dice.chance(10) {
        let host = draw.voter();
        draw.push(Action::Copy(host));
    }
    draw.scenario
}

impl Generator {
    fn new(dice: Dice, layout: Layout) -> Generator {
        Generator {
            dice,
            scenario: Scenario {
                layout,
                steps: Vec::new(),
            },
            delay: 0,
            down: Vec::new(),
        }
    }

    fn episode(&mut self, kinds: &[Kind]) {
        let leader = self.voter();
        self.push(Action::Lead(leader));
        self.delay = 300;
        let longest_delay = self.pick(&[50, 1000, 3000]);
        for _ in 0..self.pick(&[2, 2, 3, 3, 5]) {
            self.delay += self.dice.below(longest_delay) as u64;
            let other = self.voter();
            let host = self.pick(&[leader, other, other, other]);
            self.pick(kinds)(self, host);
        }
        self.delay = self.pick(&[0, 1000]);
        self.start_some();
        self.delay = self.pick(&[500, 3000, 6000, 10_000]);
        // Beyond the Leases' duration, or the nodes' grace period.
        if self.dice.chance(10) {
            self.delay = self.pick(&[20_000, 70_000]);
        }
        self.push(Action::Check);
        // Members that were cut off return behind the compaction.
        if self.dice.chance(25) {
            self.push(Action::CompactAll);
            self.delay = 300;
        }
        if self.dice.chance(80) {
            self.push(Action::Heal);
            self.down.clear();
        }
    }

    /// One bad host and one set of bad links, left on for long. A pile of faults seldom leaves a healthy majority.
    fn pair(&mut self) {
        let leader = self.voter();
        let host = self.voter();
        self.push(Action::Lead(leader));
        self.delay = 300;
        let hub = if self.scenario.layout.voters < 5 {
            host
        } else {
            leader
        };
        self.pick(&KINDS[LINK_KINDS])(self, hub);
        self.delay = self.pick(&[0, 2000]);
        self.pick(&KINDS[HOST_KINDS])(self, host);
        self.delay = 10_000;
        self.push(Action::Check);
        self.push(Action::Heal);
    }

    /// Faults that damage nothing, also on all members at once and while they start.
    fn passing_faults(&mut self) {
        self.push(Action::Heal);
        self.down.clear();
        for _ in 0..self.pick(&[1, 2, 3]) {
            self.delay = self.pick(&[0, 300, 3000]);
            let host = self.voter();
            let action = self.pick(&[Action::Suspend, Action::Kill, Action::Lead]);
            self.outage(action, host);
            self.delay = self.pick(&[0, 1000, 6000]);
            self.push(Action::StartAll);
            self.delay = self.pick(&[0, 10, 1000]);
            let outage = self.pick(&[
                Outage::Reads,
                Outage::DatabaseReads,
                Outage::LogReads,
                Outage::Writes,
                Outage::Opens,
                Outage::Lookups,
            ]);
            let millis = self.pick(&[200, 3000, 9000, 45_000]);
            let fault = self.pick(&[
                Action::FailDisk(host, outage, millis),
                Action::FailAllDisks(outage, millis),
            ]);
            self.push(fault);
        }
    }

    fn outage(&mut self, action: fn(usize) -> Action, host: usize) {
        let share = self.pick(&[0, 0, 0, 50, 100]);
        for other in 0..self.scenario.layout.voters {
            if other == host || self.dice.chance(share) {
                self.push(action(other));
                self.down.push(other);
            }
        }
    }

    fn start_some(&mut self) {
        for host in std::mem::take(&mut self.down) {
            match self.dice.chance(60) {
                true => self.push(Action::Start(host)),
                false => self.down.push(host),
            }
        }
    }

    fn links(&mut self, action: fn(usize, usize) -> Action, host: usize) {
        let share = self.pick(&[30, 50, 50, 100]);
        let (outbound, inbound) = self.pick(&[(true, false), (false, true), (true, true)]);
        for peer in 0..self.scenario.layout.voters {
            let is_hit = peer != host && self.dice.chance(share);
            if is_hit && outbound {
                self.push(action(host, peer));
            }
            if is_hit && inbound {
                self.push(action(peer, host));
            }
        }
    }

    fn damage(&mut self, host: usize, files: &[File]) {
        if self.dice.chance(60) {
            self.outage(Action::Kill, host);
        }
        let action = Action::Damage(host, self.pick(files), self.pick(DAMAGES), self.place());
        self.push(action);
        self.interrupt_repair(host);
    }

    fn interrupt_repair(&mut self, host: usize) {
        while self.dice.chance(40) {
            self.dip(host);
            self.delay = self.pick(&[20, 200]);
        }
    }

    fn dip(&mut self, host: usize) {
        if self.dice.chance(70) {
            self.push(Action::Kill(host));
        }
        self.push(Action::Start(host));
        let most = self.pick(&[30, 100, 300]);
        let changes = self.dice.below(most) as u64;
        self.push(Action::PowerDip(host, changes));
    }

    fn operate(&mut self, host: usize) {
        let spare = self.scenario.layout.voters;
        let action = self.pick(&[
            Action::Lead(host),
            Action::AddLearner(spare),
            Action::AddVoter(spare + 1),
            Action::Remove(host),
            Action::Swap(host, spare),
            Action::Compact,
        ]);
        self.push(action);
    }

    fn push(&mut self, action: Action) {
        let delay = std::mem::take(&mut self.delay);
        self.scenario.steps.push((delay, action));
    }

    fn voter(&mut self) -> usize {
        self.dice.below(self.scenario.layout.voters)
    }

    fn place(&mut self) -> u64 {
        self.dice.below(1000) as u64
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.dice.below(choices.len())]
    }
}
