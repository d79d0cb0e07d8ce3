//! Decides whether the first container in a sandbox may start.
//!
//! A new pod needs every policy that was written before it. Static pods and pods that have run
//! before must start without a master, so after a short wait they take the last known policies.

use network_policy::Mode;

use super::applied::{Applied, Knowledge};

/// The reason why a pod waits. The texts are stable, since each change causes an event.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum Obstacle {
    /// Its rules are on their way to the kernel.
    #[error("the node has not loaded the pod's NetworkPolicy rules yet")]
    Loading,
    #[error(
        "the node has not received the pod's NetworkPolicies from an API server; see `trireme status`"
    )]
    /// The stream has not brought its policies.
    NoPolicies,
    /// The kernel rejected the rules, with this error.
    #[error("the node cannot load its NetworkPolicy rules: {0}")]
    Kernel(String),
    #[error(
        "the node has no route to the pod, and cannot apply NetworkPolicies to it; if another CNI \
         plugin is installed, set pod-network to none"
    )]
    /// Its sandbox is not on the built-in pod network.
    NoLink,
}

/// A pod at the gate.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Candidate {
    pub(super) sandbox_id: String,
    /// The generation of the node's pods that has its current sandbox and labels.
    pub(super) generation: u64,
    /// The pod's lowest resourceVersion that this agent has seen.
    pub(super) revision: Option<u64>,
    /// The resourceVersion at which its status had the sandbox's address.
    pub(super) published: Option<u64>,
    pub(super) is_static: bool,
    pub(super) has_run: bool,
}

/// Once the pod `is_overdue`, only the obstacles that would leave it unprotected count.
pub(super) fn check(pod: &Candidate, applied: &Applied, is_overdue: bool) -> Result<(), Obstacle> {
    match applied.knowledge {
        Knowledge::Unsupported | Knowledge::Known(Mode::Off) => Ok(()),
        Knowledge::Loading => Err(Obstacle::Loading),
        Knowledge::Absent if is_overdue && (pod.is_static || pod.has_run) => Ok(()),
        Knowledge::Absent | Knowledge::Lost => Err(Obstacle::NoPolicies),
        Knowledge::Known(Mode::Audit)
            if is_overdue || !applied.has_rules || !applied.is_connected =>
        {
            Ok(())
        }
        // An audit waits only to avoid false reports, and not for faults.
        Knowledge::Known(Mode::Audit) => match check_rules(pod, applied, is_overdue) {
            Err(Obstacle::Kernel(_) | Obstacle::NoLink) => Ok(()),
            result => result,
        },
        Knowledge::Known(Mode::Enforce) => check_rules(pod, applied, is_overdue),
    }
}

fn check_rules(pod: &Candidate, applied: &Applied, is_overdue: bool) -> Result<(), Obstacle> {
    if let Some(error) = &applied.kernel_error {
        return Err(Obstacle::Kernel(error.clone()));
    }
    if applied.generation < pod.generation {
        return Err(Obstacle::Loading);
    }
    match applied.omitted.get(&pod.sandbox_id) {
        // It stays isolated until its mirror pod brings the namespace's policies.
        Some(Obstacle::NoPolicies) if pod.is_static && is_overdue => return Ok(()),
        Some(obstacle) => return Err(obstacle.clone()),
        None => {}
    }
    let has_reached = |revision: Option<u64>| revision.is_some_and(|it| it <= applied.revision);
    let is_of_this_boot = applied.revision > 0;
    let has_policies = has_reached(pod.revision)
        || (is_of_this_boot && (pod.is_static || pod.has_run))
        || (is_overdue && pod.is_static);
    // Peers would drop its first packets until they have its address.
    let awaits_peers =
        applied.has_rules && applied.is_connected && !is_overdue && !has_reached(pod.published);
    match has_policies && !awaits_peers {
        true => Ok(()),
        false => Err(Obstacle::NoPolicies),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When a new pod, one that has run, and a static one start, after a change to a node that is up to date.
    fn starts(change: impl Fn(&mut Applied)) -> [&'static str; 3] {
        let mut applied = Applied {
            knowledge: Knowledge::Known(Mode::Enforce),
            revision: 12,
            generation: 3,
            has_rules: true,
            is_connected: true,
            ..Applied::default()
        };
        change(&mut applied);
        [(false, false), (true, false), (false, true)].map(|(has_run, is_static)| {
            let pod = Candidate {
                sandbox_id: "s".into(),
                generation: 3,
                revision: Some(10),
                published: Some(12),
                is_static,
                has_run,
            };
            match [false, true].map(|is_overdue| check(&pod, &applied, is_overdue).is_ok()) {
                [true, _] => "now",
                [false, true] => "late",
                [false, false] => "never",
            }
        })
    }

    #[test]
    fn a_pod_waits_for_its_rules_and_briefly_for_its_peers() {
        assert_eq!(starts(|_| {}), ["now"; 3]);
        assert_eq!(starts(|it| it.generation = 2), ["never"; 3]);
        assert_eq!(
            starts(|it| it.kernel_error = Some("no".into())),
            ["never"; 3]
        );
        assert_eq!(starts(|it| it.revision = 11), ["late"; 3]);
        assert_eq!(
            starts(|it| (it.revision, it.has_rules) = (11, false)),
            ["now"; 3]
        );
    }

    #[test]
    fn only_a_new_pod_needs_a_master() {
        let offline = |revision| starts(|it| (it.revision, it.is_connected) = (revision, false));
        assert_eq!(offline(9), ["never", "now", "now"]);
        assert_eq!(offline(0), ["never", "never", "late"]);
        // The cluster's first policy may be on its way.
        assert_eq!(
            starts(|it| (it.revision, it.has_rules) = (9, false))[0],
            "never"
        );
    }

    #[test]
    fn only_a_static_pod_starts_isolated() {
        let omitted =
            |cause: Obstacle| starts(|it| it.omitted = [("s".into(), cause.clone())].into());
        assert_eq!(omitted(Obstacle::NoPolicies), ["never", "never", "late"]);
        assert_eq!(omitted(Obstacle::NoLink), ["never"; 3]);
    }

    #[test]
    fn faults_delay_no_pod_in_an_audit() {
        let audit = Knowledge::Known(Mode::Audit);
        let rejected = starts(|it| (it.knowledge, it.kernel_error) = (audit, Some("no".into())));
        assert_eq!(rejected, ["now"; 3]);
        let foreign = starts(|it| {
            it.knowledge = audit;
            it.omitted.insert("s".into(), Obstacle::NoLink);
        });
        assert_eq!(foreign, ["now"; 3]);
    }

    #[test]
    fn unknown_policies_differ_from_no_enforcement() {
        for (knowledge, expected) in [
            (Knowledge::Loading, ["never"; 3]),
            (Knowledge::Lost, ["never"; 3]),
            (Knowledge::Absent, ["never", "late", "late"]),
            (Knowledge::Known(Mode::Audit), ["late"; 3]),
            (Knowledge::Known(Mode::Off), ["now"; 3]),
            (Knowledge::Unsupported, ["now"; 3]),
        ] {
            assert_eq!(
                starts(|it| (it.knowledge, it.generation) = (knowledge, 0)),
                expected,
                "{knowledge:?}"
            );
        }
    }
}
