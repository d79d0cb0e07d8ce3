//! The state machine of a rollout, as a pure function. Every member runs it and stores the result by compare-and-swap.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deploy::master::change::rollout::{self as settings, Peer};

use crate::rollout::list;
use crate::{Machine, Phase, Rollout, State};

/// Covers two polls of an idle node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// For a download or a reboot, in addition to the time for becoming ready and for rolling back.
const STALL_MARGIN: Duration = Duration::from_secs(600);

const LEFT: &str = "it has left the cluster";
const SILENT: &str = "it does not respond: it is down, is not a systemd service, or runs a release without `upgrade apply` for this kind of package";

/// The state that one member observes.
#[derive(Debug, Clone, Copy)]
pub struct View<'a> {
    /// The last reports for this rollout.
    pub states: &'a BTreeMap<Machine, State>,
    /// All members of the store.
    pub peers: &'a [Peer],
    /// For how long it has seen this record, with a quorum.
    pub unchanged: Duration,
}

/// The next record; `None` to wait.
pub fn plan(rollout: &Rollout, view: View<'_>) -> Option<Rollout> {
    let mut next = rollout.clone();
    match rollout.phase {
        Phase::Preparing => prepare(&mut next, view),
        Phase::Installing if rollout.batch.iter().all(|one| view.is_done(one)) => {
            next_batch(&mut next, view)
        }
        Phase::Installing => watch_batch(&mut next, view),
        Phase::Stopping => settle(&mut next, view),
        Phase::Stopped | Phase::Done => {}
    }
    (next != *rollout).then_some(next)
}

/// Why the quorum does not allow a machine to restart now.
pub fn restart_blocker(machine: &Machine, peers: &[Peer]) -> Option<String> {
    let is_it = |peer: &&Peer| matches!(machine, Machine::Member(name) if *name == peer.name);
    settings::restart_blocker(peers, peers.iter().find(is_it)?.id, &BTreeSet::new())
}

fn prepare(rollout: &mut Rollout, view: View<'_>) {
    let mut unavailable = Vec::new();
    for machine in &rollout.machines {
        match view.states.get(machine) {
            Some(State::Prepared | State::Upgraded | State::WithMember) => {}
            None if view.unchanged <= RESPONSE_TIMEOUT => return,
            Some(State::Downloading(_)) if view.unchanged <= STALL_MARGIN => return,
            _ => unavailable.push(view.describe(machine)),
        }
    }
    rollout.phase = Phase::Installing;
    rollout.exclude(unavailable);
}

fn next_batch(rollout: &mut Rollout, view: View<'_>) {
    let mut pending = rollout
        .machines
        .iter()
        .filter(|one| !view.is_done(one))
        .peekable();
    let first = pending.peek().copied();
    // A member that fails after it became ready may have the new release's fault.
    let is_lost = |peer: &&Peer| {
        !peer.is_acknowledging && view.is_upgraded(&Machine::Member(peer.name.clone()))
    };
    let lost = view.peers.iter().find(is_lost);
    let lost = lost.map(|peer| format!("{} is down since its upgrade", peer.name));
    if let Some(blocker) = lost.or_else(|| restart_blocker(first?, view.peers)) {
        rollout.batch.clear();
        if view.is_stalled(rollout) {
            rollout.stop(blocker);
        }
        return;
    }
    // The first node goes alone.
    let is_proven = rollout
        .machines
        .iter()
        .any(|one| one.is_node() && view.is_upgraded(one));
    rollout.batch = match first {
        Some(Machine::Node(_)) if is_proven => pending
            .take_while(|one| one.is_node())
            .take(rollout.batch_size.max(1))
            .cloned()
            .collect(),
        _ => Vec::from_iter(first.cloned()),
    };
    if !rollout.batch.is_empty() {
        return;
    }
    if rollout.machines.iter().any(|one| view.is_upgraded(one)) {
        rollout.phase = Phase::Done;
    } else {
        let skipped = list(&rollout.skipped);
        rollout.stop(format!("no machine can take part:{skipped}"));
    }
}

fn watch_batch(rollout: &mut Rollout, view: View<'_>) {
    let is_overdue = view.unchanged > rollout.ready_timeout() + RESPONSE_TIMEOUT;
    let (mut failed, mut unavailable) = (Vec::new(), Vec::new());
    for machine in rollout.batch.iter().filter(|one| !view.is_done(one)) {
        match view.states.get(machine) {
            Some(State::Failed(_)) => failed.push(view.describe(machine)),
            Some(State::Unable(_)) => unavailable.push(view.describe(machine)),
            Some(State::Prepared) if view.has_left(machine) => {
                unavailable.push((machine.clone(), LEFT.into()))
            }
            // The new release may be why it was removed.
            _ if view.has_left(machine) => failed.push((machine.clone(), LEFT.into())),
            // A node reports its download before it installs, so this one has not begun.
            Some(State::Prepared) if machine.is_node() && is_overdue => {
                unavailable.push((machine.clone(), "it no longer responds".into()));
            }
            _ if view.is_stalled(rollout) => {
                let last = view.describe(machine).1;
                let blocker = restart_blocker(machine, view.peers);
                let why = blocker
                    .unwrap_or_else(|| format!("it did not finish in time (last report: {last})"));
                failed.push((machine.clone(), why));
            }
            _ => {}
        }
    }
    if !failed.is_empty() {
        rollout.stop(format!("the installation failed:{}", list(&failed)));
    }
    rollout.exclude(unavailable);
}

fn settle(rollout: &mut Rollout, view: View<'_>) {
    let has_ended = |machine| {
        view.is_done(machine)
            || view.has_left(machine)
            || matches!(
                view.states.get(machine),
                Some(State::Failed(_) | State::Unable(_) | State::Cancelled)
            )
    };
    if rollout.batch.iter().all(has_ended)
        || view.unchanged > 2 * rollout.ready_timeout() + RESPONSE_TIMEOUT
    {
        rollout.batch.clear();
        rollout.phase = Phase::Stopped;
    }
}

impl View<'_> {
    fn is_upgraded(&self, machine: &Machine) -> bool {
        self.states.get(machine) == Some(&State::Upgraded)
    }

    fn is_done(&self, machine: &Machine) -> bool {
        matches!(
            self.states.get(machine),
            Some(State::Upgraded | State::WithMember)
        )
    }

    fn has_left(&self, machine: &Machine) -> bool {
        matches!(machine, Machine::Member(name) if self.peers.iter().all(|peer| peer.name != *name))
    }

    fn is_stalled(&self, rollout: &Rollout) -> bool {
        self.unchanged > 2 * rollout.ready_timeout() + STALL_MARGIN
    }

    fn describe(&self, machine: &Machine) -> (Machine, String) {
        let state = self.states.get(machine);
        (
            machine.clone(),
            state.map_or(SILENT.into(), State::to_string),
        )
    }
}
