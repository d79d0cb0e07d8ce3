//! Overlapping faults of the simulated masters, on a schedule that follows from the seed.

use std::ops::Range;
use std::time::Duration;

use chaos::dice::Dice;
use chaos::history::Recorder;
use chaos::liveness::{self, Impact};
use serde_json::json;
use turmoil::Sim;

use crate::master::{self, MASTERS};
use crate::world::{Masters, NODES, step};

/// The mean time between two strikes of one fault, and the mean length of a strike.
const MEAN_PAUSE: Duration = Duration::from_secs(6);
const MEAN_LENGTH: Duration = Duration::from_secs(3);
const SLOW_SYNC_MS: Range<u64> = 50..400;
pub(crate) const USUAL_SYNC_MS: Range<u64> = 0..10;
const CLOCK_JUMPS_MS: [i64; 4] = [-262_000, -4_000, 4_000, 262_000];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// Loses what the master had not synced.
    PowerLoss,
    /// Cuts a master off from the other masters and the nodes; clients still reach it.
    Isolate,
    /// Cuts the link between two masters.
    Bridge,
    SlowDisk,
    ClockJump,
}

const FAULTS: [(Fault, &str); 5] = [
    (Fault::PowerLoss, "power-loss"),
    (Fault::Isolate, "isolate"),
    (Fault::Bridge, "bridge"),
    (Fault::SlowDisk, "slow-disk"),
    (Fault::ClockJump, "clock-jump"),
];

/// One fault with its own schedule.
struct Lane {
    fault: Fault,
    name: &'static str,
    dice: Dice,
    /// When it next strikes or heals.
    due: Duration,
    target: Option<usize>,
}

pub(crate) struct Nemesis {
    lanes: Vec<Lane>,
    masters: Masters,
    recorder: Recorder,
}

impl Nemesis {
    pub(crate) fn new(seed: u64, masters: Masters, recorder: Recorder) -> Nemesis {
        let lane = |(fault, name): (Fault, &'static str)| {
            let mut dice = Dice::new(seed).fork(0xFA17 + fault as u64);
            Lane {
                due: dice.exponential(MEAN_PAUSE / 2),
                target: None,
                fault,
                name,
                dice,
            }
        };
        Nemesis {
            lanes: FAULTS.map(lane).into(),
            masters,
            recorder,
        }
    }

    /// Steps the simulation for `length` with faults, and then heals them.
    pub(crate) fn run(mut self, sim: &mut Sim<'_>, length: Duration) -> anyhow::Result<()> {
        let start = sim.elapsed();
        while sim.elapsed() - start < length {
            step(sim)?;
            let now = sim.elapsed() - start;
            if let Some(at) = self.lanes.iter().position(|lane| lane.due <= now) {
                self.toggle(sim, at, now);
            }
        }
        while let Some(at) = self.lanes.iter().position(|lane| lane.target.is_some()) {
            self.toggle(sim, at, length);
        }
        self.recorder.nemesis("end", json!(null));
        Ok(())
    }

    fn toggle(&mut self, sim: &mut Sim<'_>, at: usize, now: Duration) {
        let lane = &mut self.lanes[at];
        let (target, is_strike) = match lane.target.take() {
            Some(target) => {
                (self.recorder).nemesis("heal", json!({ "fault": lane.name }));
                liveness::record_heal(&self.recorder, lane.name);
                lane.due = now + lane.dice.exponential(MEAN_PAUSE);
                (target, false)
            }
            None => {
                let leader = self.masters.leader().filter(|_| lane.dice.chance(60));
                let target = leader.unwrap_or_else(|| lane.dice.below(MASTERS));
                (self.recorder).nemesis(lane.name, json!({ "hosts": [master::name(target)] }));
                let impact = match lane.fault {
                    Fault::Bridge => Impact::SomeMinority,
                    _ => Impact::Hosts(vec![master::name(target)]),
                };
                liveness::record_strike(&self.recorder, lane.name, impact);
                lane.due = now + lane.dice.exponential(MEAN_LENGTH).max(MEAN_LENGTH / 3);
                lane.target = Some(target);
                (target, true)
            }
        };
        let host = &mut self.masters.0.borrow_mut()[target];
        match (lane.fault, is_strike) {
            (Fault::PowerLoss, true) => {
                host.member = None;
                sim.crash(master::name(target));
            }
            (Fault::PowerLoss, false) => sim.bounce(master::name(target)),
            (Fault::SlowDisk, true) => host.disk.set_sync_latency_ms(SLOW_SYNC_MS),
            (Fault::SlowDisk, false) => host.disk.set_sync_latency_ms(USUAL_SYNC_MS),
            (Fault::ClockJump, true) => {
                let jump = CLOCK_JUMPS_MS[lane.dice.below(CLOCK_JUMPS_MS.len())];
                host.clock.set_wall_offset_ms(jump);
            }
            (Fault::ClockJump, false) => host.clock.set_wall_offset_ms(0),
            (Fault::Isolate | Fault::Bridge, _) => self.cut_links(sim),
        }
    }

    /// Holds the packets of the links that some fault cuts, as TCP would retransmit them, and releases all others.
    fn cut_links(&self, sim: &Sim<'_>) {
        let target = |fault| self.lanes.iter().find(|lane| lane.fault == fault)?.target;
        let (isolated, bridged) = (target(Fault::Isolate), target(Fault::Bridge));
        for at in 0..MASTERS {
            let next = (at + 1) % MASTERS;
            let is_cut = [isolated, bridged].contains(&Some(at)) || isolated == Some(next);
            let links = [
                (master::name(next), is_cut),
                (NODES.to_owned(), isolated == Some(at)),
            ];
            for (other, is_cut) in links {
                match is_cut {
                    true => sim.hold(master::name(at), other),
                    false => sim.release(master::name(at), other),
                }
            }
        }
    }
}
