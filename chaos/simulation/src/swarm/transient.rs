//! Draws the steps for the faults of a plan, which strike in quick succession and end after a moment.

use std::ops::Range;

use chaos::dice::Dice;

use super::scenario::Action;
use crate::plan::{Fault, Plan};

type Steps = Vec<(u64, Action)>;

/// Times are in milliseconds since the start.
struct Timeline {
    dice: Dice,
    steps: Steps,
    now: u64,
    stretch: u64,
    /// The hosts that may have a member.
    hosts: Range<usize>,
    /// The network has one fault at a time.
    reconnected_at: u64,
}

/// Returns the steps, and the faults among them, each with its first action.
pub fn transient_faults(plan: &Plan) -> (Steps, Vec<(Fault, Action)>) {
    let mut line = Timeline {
        dice: Dice::new(plan.seed).fork(0x4E4D),
        steps: Vec::new(),
        now: plan.between.as_millis() as u64,
        stretch: plan.stretch,
        hosts: 0..plan.members,
        reconnected_at: 0,
    };
    let end = plan.span.as_millis() as u64;
    let mut faults = Vec::new();
    while line.now < end
        && let Some(&fault) = line.dice.pick(&plan.faults)
    {
        let before = line.steps.len();
        line.strike(fault, plan);
        faults.extend(line.steps.get(before).map(|(_, action)| (fault, *action)));
        line.now += line.dice.exponential(plan.between).as_millis() as u64;
    }
    let mut steps = line.steps;
    steps.sort_by_key(|(at, _)| *at);
    steps.push((end, Action::Reconnect));
    if plan.one_stays_down {
        // A witness is needed most when the leader is lost.
        let any = Action::PowerOff(line.dice.below(plan.members));
        steps.push((end, plan.witness.map_or(any, |_| Action::PowerOffLeader)));
        steps.push((end, Action::Check));
    }
    let mut previous = 0;
    for (time, _) in &mut steps {
        *time = end.min(*time) - previous;
        previous += *time;
    }
    (steps, faults)
}

impl Timeline {
    fn strike(&mut self, fault: Fault, plan: &Plan) {
        let host = self.dice.below(self.hosts.end);
        let regions = plan.regions();
        let group = Vec::from_iter(self.hosts.clone().filter(|other| match fault {
            Fault::CrashOne => *other == host,
            Fault::CrashAll => true,
            Fault::CrashRegion | Fault::CutRegion => regions[*other] == regions[host],
            _ => *other == host || self.dice.chance(30),
        }));
        match fault {
            Fault::CrashOne | Fault::CrashAll | Fault::CrashRegion => {
                for host in group {
                    self.hold(Action::PowerOff(host), 1..1500, Action::Start(host));
                }
            }
            Fault::CrashLeader => self.hold(Action::PowerOffLeader, 1..1500, Action::StartAll),
            Fault::Stop => self.hold(Action::Stop(host), 1000..3000, Action::Start(host)),
            Fault::SlowDisk => {
                let slow = Action::SlowDisk(host, [30, 100, 400][self.dice.below(3)]);
                self.hold(slow, 200..2000, Action::SlowDisk(host, 0));
                // With writes on their way to the disk.
                if self.dice.chance(50) {
                    self.now += self.draw(50..400);
                    self.hold(Action::PowerOff(host), 1..1500, Action::Start(host));
                }
            }
            Fault::ClockJump => {
                let jump = Action::Clock(host, [-262, -4, 4, 262][self.dice.below(4)]);
                self.hold(jump, 1000..5000, Action::Clock(host, 0));
            }
            Fault::Transfer => self.push(Action::Lead(host)),
            Fault::Compact if self.dice.chance(50) => self.push(Action::Compact),
            Fault::Compact => self.push(Action::CompactAll),
            Fault::Replace => self.push(Action::Wipe(host)),
            Fault::Join => {
                self.hosts.end = plan.members + 1;
                self.push(Action::AddVoter(plan.members));
            }
            _ if self.now < self.reconnected_at => {}
            _ => self.disturb_network(fault, &group),
        }
    }

    fn disturb_network(&mut self, fault: Fault, group: &[usize]) {
        let others = self.hosts.clone().filter(|host| !group.contains(host));
        let pairs = others.flat_map(|other| group.iter().map(move |host| (*host, other)));
        let both_ways = pairs.clone().flat_map(|(a, b)| [(a, b), (b, a)]);
        let mut actions = match fault {
            Fault::IsolateLeader => vec![Action::IsolateLeader],
            Fault::Delay => vec![Action::Delay(self.draw(20..300))],
            Fault::CutClients => Vec::new(),
            Fault::OneWay => pairs.map(|(a, b)| Action::Lose(a, b)).collect(),
            Fault::Stall => both_ways.map(|(a, b)| Action::Cut(a, b)).collect(),
            _ => both_ways.map(|(a, b)| Action::Lose(a, b)).collect(),
        };
        if fault == Fault::CutClients || actions.len() > 1 && self.dice.chance(50) {
            actions.extend(group.iter().copied().map(Action::CutClients));
        }
        let (rounds, length) = match fault {
            Fault::Flap => (self.draw(2..8), 50..400),
            _ => (1, 100..2500),
        };
        let mut at = self.now;
        for _ in 0..rounds {
            self.steps
                .extend(actions.iter().map(|action| (at, *action)));
            self.reconnected_at = at + self.draw(length.clone()) * self.stretch;
            self.steps.push((self.reconnected_at, Action::Reconnect));
            at = self.reconnected_at + self.draw(20..300);
        }
    }

    fn hold(&mut self, begin: Action, length: Range<u64>, end: Action) {
        self.push(begin);
        let at = self.now + self.draw(length) * self.stretch;
        self.steps.push((at, end));
    }

    fn push(&mut self, action: Action) {
        self.steps.push((self.now, action));
    }

    fn draw(&mut self, range: Range<u64>) -> u64 {
        range.start + self.dice.bits() % (range.end - range.start)
    }
}
