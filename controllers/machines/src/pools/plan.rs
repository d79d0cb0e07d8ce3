//! Which machines a pool creates and removes. A removal lasts only as long as every new plan repeats it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::record::{Phase, Removal};
use super::resource::Spec;

/// Machines on their way per pool. It bounds the cost of a broken image or a mistyped size.
pub(super) const MAX_STARTING: usize = 20;
/// Concurrent drains per pool.
pub(super) const MAX_DRAINING: usize = 10;

/// A machine that may exist.
#[derive(Debug, Clone, Default)]
pub(super) struct Machine {
    pub name: String,
    pub phase: Phase,
    pub removal: Option<Removal>,
    /// How long this leader has seen it without a ready node, in this phase.
    pub unready_for: Option<Duration>,
    /// By an operator.
    pub is_cordoned: bool,
    pub is_idle: bool,
    pub blocked: Blocked,
    pub pods: usize,
}

/// Whether a check has rejected its removal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Blocked {
    #[default]
    No,
    Earlier,
    Recently,
}

#[derive(Debug, Default)]
pub(super) struct Observed {
    pub machines: Vec<Machine>,
    /// The number of machines that pending pods need.
    pub wanted: usize,
    pub is_backing_off: bool,
    /// The time since many nodes were silent at once, or since the term began.
    pub stable_for: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Decision {
    pub reason: Removal,
    /// The node cannot stop its pods, so it is not drained.
    pub is_dead: bool,
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    pub create: usize,
    pub remove: BTreeMap<String, Decision>,
    /// Machines that would be removed if they were not blocked.
    pub blocked: Vec<String>,
}

/// Whether so many of a group's nodes are silent that the fault is probably not in the machines.
pub(super) fn is_outage(silent: usize, total: usize) -> bool {
    silent > (total / 3).max(1)
}

pub(super) fn plan(spec: &Spec, observed: &Observed) -> Plan {
    let mut plan = Plan {
        create: missing(spec, observed),
        ..Plan::default()
    };
    let mut candidates = Vec::from_iter(
        observed
            .machines
            .iter()
            .filter(|one| one.phase <= Phase::Running),
    );
    candidates.sort_by_key(|one| {
        let health = (!is_dead(spec, one), one.phase, one.unready_for.is_none());
        (
            one.removal.is_none(),
            health,
            one.blocked,
            !one.is_cordoned,
            one.pods,
        )
    });
    let mut remaining = candidates.len();
    for machine in candidates {
        let is_dead = is_dead(spec, machine);
        let reason = if remaining > spec.limit() {
            Removal::Surplus
        } else if machine.is_cordoned {
            continue;
        } else if is_dead && machine.phase < Phase::Running {
            Removal::NotJoined
        } else if is_dead && observed.stable_for >= spec.replace_after.to_std() {
            Removal::Dead
        } else if machine.is_idle && machine.unready_for.is_none() && remaining > spec.size {
            Removal::Idle
        } else {
            continue;
        };
        if machine.blocked == Blocked::Recently {
            plan.blocked
                .extend((reason != Removal::Idle).then(|| machine.name.clone()));
            // A working machine is never removed in place of a broken one.
            remaining -= usize::from(machine.unready_for.is_some());
        } else if plan.remove.len() < MAX_DRAINING {
            plan.remove
                .insert(machine.name.clone(), Decision { reason, is_dead });
            remaining -= 1;
        }
    }
    plan
}

fn is_dead(spec: &Spec, machine: &Machine) -> bool {
    let limit = match machine.phase {
        Phase::Running => spec.replace_after,
        _ => spec.join_timeout,
    };
    machine.unready_for >= Some(limit.to_std())
}

/// A machine counts until it is confirmed gone, so a failing `delete` cannot make the pool exceed its limit.
fn missing(spec: &Spec, observed: &Observed) -> usize {
    if observed.is_backing_off {
        return 0;
    }
    let starting = observed
        .machines
        .iter()
        .filter(|one| one.phase < Phase::Running);
    let target = observed.wanted.clamp(spec.size, spec.limit());
    let missing = target.saturating_sub(observed.machines.len());
    missing.min(MAX_STARTING.saturating_sub(starting.count()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// Machines are named by their index, and described by words.
    fn outcome(size: usize, max: usize, machines: &[&str], change: fn(&mut Observed)) -> String {
        let spec = json!({"size": size, "maxSize": max, "replaceAfter": "10m", "joinTimeout": "15m", "idleAfter": "10m"});
        let mut observed = Observed {
            stable_for: HOUR,
            ..Observed::default()
        };
        for (index, words) in machines.iter().enumerate() {
            let mut one = Machine {
                name: index.to_string(),
                phase: Phase::Running,
                ..Machine::default()
            };
            for word in words.split_whitespace() {
                match word {
                    "joining" => one.phase = Phase::Joining,
                    "deleting" => one.phase = Phase::Deleting,
                    "draining" => one.removal = Some(Removal::Surplus),
                    "unready" => one.unready_for = Some(HOUR / 60),
                    "dead" => one.unready_for = Some(HOUR),
                    "cordoned" => one.is_cordoned = true,
                    "idle" => one.is_idle = true,
                    "blocked" => one.blocked = Blocked::Recently,
                    "busy" => one.pods = 9,
                    other => panic!("{other}"),
                }
            }
            observed.machines.push(one);
        }
        change(&mut observed);
        let plan = plan(&client::from_value(spec).unwrap(), &observed);
        let mut words = vec![format!("+{}", plan.create)];
        words.extend(
            plan.remove
                .iter()
                .map(|(name, one)| format!("{name}:{:?}", one.reason)),
        );
        words.extend(plan.blocked.iter().map(|name| format!("{name}:blocked")));
        words.join(" ")
    }

    #[test]
    fn plans_follow_size_and_health() {
        let cases: &[(usize, usize, &[&str], &str)] = &[
            (3, 3, &["", "joining"], "+1"),
            (1000, 1000, &["joining"], "+19"),
            (2, 2, &["", "deleting"], "+0"),
            (1, 1, &["", "deleting"], "+0"),
            (1, 1, &["busy", ""], "+0 1:Surplus"),
            (1, 1, &["", "busy cordoned"], "+0 1:Surplus"),
            (1, 1, &["", "busy draining"], "+0 1:Surplus"),
            (2, 2, &["", "draining"], "+0"),
            (1, 1, &["", "joining"], "+0 1:Surplus"),
            (1, 1, &["blocked", "busy"], "+0 1:Surplus"),
            (1, 1, &["", "dead blocked"], "+0 1:blocked"),
            (2, 2, &["unready", "dead"], "+0 1:Dead"),
            (2, 2, &["", "dead cordoned"], "+0"),
            (1, 1, &["joining dead"], "+0 0:NotJoined"),
            (1, 3, &["idle", "idle"], "+0 0:Idle"),
            (1, 3, &["idle", "dead"], "+0 1:Dead"),
            (0, 3, &["idle unready", "idle blocked"], "+0"),
        ];
        for (size, max, machines, expected) in cases {
            assert_eq!(
                outcome(*size, *max, machines, |_| ()),
                *expected,
                "{size} {machines:?}"
            );
        }
    }

    #[test]
    fn growth_and_replacement_are_limited() {
        assert_eq!(outcome(0, 3, &[""], |all| all.wanted = 9), "+2");
        assert_eq!(outcome(3, 3, &[], |all| all.is_backing_off = true), "+0");
        assert_eq!(
            outcome(2, 2, &["", "dead"], |all| all.stable_for = HOUR / 60),
            "+0"
        );
        assert_eq!(
            outcome(0, 0, &[""; 50], |_| ()).matches("Surplus").count(),
            MAX_DRAINING
        );
    }
}
