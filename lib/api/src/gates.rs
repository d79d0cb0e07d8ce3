//! Feature gates: what each of upstream's minors switches on by default. Nothing here can be switched, so that
//! a gate is a fact about the minor; it is named where upstream would ask it.

use crate::minor::Minor;

/// A gate, with one entry for each of [`Minor::ALL`].
struct Gate {
    name: &'static str,
    defaults: [Option<bool>; Minor::ALL.len()],
    states: [bool; Minor::ALL.len()],
}

include!(concat!(env!("OUT_DIR"), "/gates.rs"));

/// Whether a feature is on. One whose gate was removed stays as it was, and one that does not exist yet is off.
pub fn is_on(name: &str, minor: Minor) -> bool {
    let gate = find(name);
    debug_assert!(gate.is_some(), "there is no gate {name}");
    gate.is_some_and(|gate| gate.states[minor.index()])
}

/// Upstream's default; `None` if the minor has no such gate.
pub fn default(name: &str, minor: Minor) -> Option<bool> {
    find(name)?.defaults[minor.index()]
}

fn find(name: &str) -> Option<&'static Gate> {
    let found = GATES.binary_search_by_key(&name, |gate| gate.name);
    found.ok().map(|at| &GATES[at])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gates_have_upstreams_defaults() {
        let states = |name| Minor::ALL.map(|minor| is_on(name, minor));
        assert_eq!(states("ImageVolume"), [true, true]);
        assert_eq!(states("MaxUnavailableStatefulSet"), [false, true]);
        assert_eq!(states("PodLogsQuerySplitStreams"), [false, false]);
        assert_eq!(default("NoSuchGate", Minor::NEWEST), None);
    }

    #[test]
    fn a_removed_gate_stays_on() {
        assert_eq!(default("SidecarContainers", Minor::V1_37), None);
        assert!(is_on("SidecarContainers", Minor::V1_37));
    }
}
