//! One fault that stays on for the whole run.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use chaos::history::Recorder;
use chaos::liveness::{self, Impact};
use serde_json::json;
use turmoil::Sim;

use crate::master::{self, MASTERS};
use crate::nemesis::USUAL_SYNC_MS;
use crate::world::{Masters, NODES, step};

pub(crate) const FAULTS: [&str; 6] = [
    "power-loss",
    "isolate",
    "hung-disk",
    "slow-sync",
    "slow-sync-all",
    "clock-step",
];
/// The checker excuses elections and NotReady nodes for one bound after its start.
const CALM: Duration = liveness::DEFAULT_BOUND;

/// Strikes the store's leader, steps the simulation for `length`, and heals.
pub(crate) fn run(
    sim: &mut Sim<'_>,
    fault: &str,
    length: Duration,
    masters: &Masters,
    recorder: &Recorder,
) -> Result<()> {
    step_for(sim, CALM)?;
    let leader = masters.leader().context("the store has no leader")?;
    let (targets, impact) = match fault {
        "slow-sync-all" => (0..MASTERS, Impact::Slowdown),
        _ => (
            leader..leader + 1,
            Impact::Hosts(vec![master::name(leader)]),
        ),
    };
    let names = Vec::from_iter(targets.clone().map(master::name));
    recorder.nemesis(fault, json!({ "hosts": names }));
    liveness::record_strike(recorder, fault, impact);
    for at in targets.clone() {
        let host = &mut masters.0.borrow_mut()[at];
        // A simulated sync cannot be released, so a hung one ends with the fault.
        let hung_ms = u64::try_from(length.as_millis())?;
        match fault {
            "power-loss" => {
                host.member = None;
                sim.crash(master::name(at));
            }
            "isolate" => peers(at).for_each(|peer| sim.hold(master::name(at), peer)),
            "hung-disk" => host.disk.set_sync_latency_ms(hung_ms..hung_ms + 1),
            "slow-sync" | "slow-sync-all" => host.disk.set_sync_latency_ms(400..401),
            "clock-step" => host.clock.set_wall_offset_ms(120_000),
            _ => bail!("no fault is called {fault}; choose from {FAULTS:?}"),
        }
    }
    step_for(sim, length)?;
    for at in targets {
        let host = &masters.0.borrow()[at];
        host.disk.set_sync_latency_ms(USUAL_SYNC_MS);
        host.clock.set_wall_offset_ms(0);
        peers(at).for_each(|peer| sim.release(master::name(at), peer));
        if host.member.is_none() {
            sim.bounce(master::name(at));
        }
    }
    liveness::record_heal(recorder, fault);
    recorder.nemesis("end", json!(null));
    Ok(())
}

fn peers(of: usize) -> impl Iterator<Item = String> {
    let masters = (0..MASTERS).filter(move |at| *at != of).map(master::name);
    masters.chain([NODES.to_owned()])
}

fn step_for(sim: &mut Sim<'_>, time: Duration) -> Result<()> {
    let end = sim.elapsed() + time;
    while sim.elapsed() < end {
        step(sim)?;
    }
    Ok(())
}
