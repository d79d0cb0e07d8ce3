//! The decisions of fencing, as pure functions.

use std::time::Duration;

use client::{View, restore};
use controllers::node::Node;
use controllers::pod::Pod;
use controllers::taint::{self, NO_EXECUTE, OUT_OF_SERVICE};
use k8s_openapi::api::core::v1::Taint;
use tokio::time::Instant;

use super::heartbeats::Heartbeat;
use super::record::{Fence, Record};
use super::{EXCLUDE_LABEL, Policy, TAINT_VALUE};

/// With full slack, this multiple covers the time in which busy masters admit their waiting nodes.
const RECONNECTION_SLACKS: u32 = 3;

/// Why a silent node is not powered off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Blocked {
    #[error("it may be rebooting, so the long delay applies")]
    MayBeRebooting,
    #[error("it is being upgraded, so the long delay applies")]
    Upgrading,
    #[error("its machine has responded, so the long delay applies")]
    MachineResponds,
    #[error("the probe of its port was rejected, so the long delay applies")]
    ProbeInconclusive,
    #[error("too many nodes went silent at once")]
    Paused,
    #[error("too few other nodes are known to be alive")]
    FewWitnesses,
    #[error("fencing-budget is used up")]
    Budget,
    #[error("its member of the store responds")]
    MemberResponds,
    #[error("it is labelled as a master, and no member of the store has its name or address")]
    MemberUnknown,
    #[error("cannot confirm that the store has a quorum without it")]
    QuorumUnknown,
    #[error("its fence has changed")]
    Changed,
}

/// The next step for a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Idle,
    /// Power it off if the evidence suffices, and read the power state.
    PowerOff,
    /// It must no longer be powered off, but an earlier call may still take effect.
    Cancel,
    AwaitReturn,
    /// Remove the taint, once the node's former pods are gone.
    Release,
    /// Somebody deleted the Node or removed the taint.
    End,
}

pub(super) fn step(
    policy: &Policy,
    node: Option<&Node>,
    fence: Option<&Fence>,
    is_overdue: bool,
) -> Step {
    let Some(node) = node.filter(|node| fence.is_none_or(|fence| fence.uid == node.uid())) else {
        return fence.map_or(Step::Idle, |_| Step::End);
    };
    let is_requested = fence.is_some_and(|fence| fence.requested);
    let is_eligible = is_monitored(node) || is_requested && !node.has_label(EXCLUDE_LABEL);
    match (is_fenced(node), fence) {
        (true, _) if node.is_ready() && !is_overdue => Step::Release,
        (true, _) => Step::AwaitReturn,
        (false, Some(fence)) if fence.confirmed => Step::End,
        _ if policy.is_enabled && is_overdue && is_eligible => Step::PowerOff,
        (false, Some(_)) => Step::Cancel,
        (false, None) => Step::Idle,
    }
}

pub(super) fn fence_taint() -> Taint {
    Taint {
        value: Some(TAINT_VALUE.into()),
        ..taint::taint(OUT_OF_SERVICE, NO_EXECUTE)
    }
}

pub(super) fn is_fenced(node: &Node) -> bool {
    find_fence_taint(node).is_some()
}

fn find_fence_taint(node: &Node) -> Option<&Taint> {
    node.spec.taints.iter().find(|one| {
        one.key == OUT_OF_SERVICE
            && one.effect == NO_EXECUTE
            && one.value.as_deref() == Some(TAINT_VALUE)
    })
}

/// Whether the node's silence would be unexpected. One that is known only from a backup may have left the cluster.
pub(super) fn is_monitored(node: &Node) -> bool {
    !node.has_label(EXCLUDE_LABEL)
        && !restore::is_held(node)
        && !node.has_taint(OUT_OF_SERVICE, NO_EXECUTE)
}

/// Whether a pod could start again on the fenced node if the taint were removed now.
///
/// A pod that is newer than the taint did not run before the power-off. A controller whose template has a `nodeName`
/// replaces such pods as fast as they are evicted, so waiting for them might never end.
pub(super) fn blocks_release(node: &Node, pod: &Pod) -> bool {
    let fenced = find_fence_taint(node).and_then(|taint| taint.time_added.as_ref());
    let created = pod.metadata.creation_timestamp.as_ref();
    let is_new = fenced
        .zip(created)
        .is_some_and(|(fenced, created)| created.0 > fenced.0);
    let fence = fence_taint();
    let stays = pod
        .spec
        .tolerations
        .iter()
        .any(|one| taint::tolerates(one, &fence));
    !is_new && !stays && !pod.is_terminal()
}

/// A drain and a graceful shutdown announce a reboot, and a site that lost power boots slowly.
pub(super) fn may_be_rebooting(node: &Node, last: &Heartbeat) -> bool {
    node.spec.unschedulable || !node.is_ready() || !last.is_renewal
}

/// The monitored nodes beside a suspect.
///
/// Nodes that fail together become overdue up to one renewal interval apart. So a node that is not overdue proves
/// nothing: a witness has shown life after the suspect was overdue.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Census {
    pub(super) witnesses: usize,
    pub(super) overdue: usize,
    /// Neither witnesses nor overdue.
    pub(super) undecided: Vec<String>,
}

impl Census {
    /// `revision` is that of a consistent read at which the suspect was overdue.
    pub(super) fn take(
        others: impl IntoIterator<Item = (String, Heartbeat)>,
        revision: u64,
        now: Instant,
    ) -> Self {
        let mut census = Self::default();
        for (name, last) in others {
            if last.is_overdue(now) {
                census.overdue += 1;
            } else if last.revision > revision {
                census.witnesses += 1;
            } else {
                census.undecided.push(name);
            }
        }
        census
    }

    /// Whether the suspect's failure is isolated, given the nodes that have just responded to a probe.
    pub(super) fn is_isolated(&self, responding: &[String], policy: &Policy) -> bool {
        let probed = self
            .undecided
            .iter()
            .filter(|name| responding.contains(name))
            .count();
        let silent = 1 + self.overdue + self.undecided.len() - probed;
        silent <= policy.max_silent && silent <= self.witnesses + probed
    }
}

/// Records the intent to power off a node. `was_requested` says that the caller skipped the automatic checks.
pub(super) fn admit(
    record: &mut Record,
    node: &Node,
    was_requested: bool,
    policy: &Policy,
) -> Result<(), Blocked> {
    match record.fences.get(node.name()) {
        Some(fence) if fence.confirmed || fence.uid != node.uid() => Err(Blocked::Changed),
        Some(fence) if fence.requested => Ok(()),
        _ if was_requested => Err(Blocked::Changed),
        _ if record.paused => Err(Blocked::Paused),
        Some(_) => Ok(()),
        None if record.budget_used() >= policy.budget => Err(Blocked::Budget),
        None => {
            let fence = Fence {
                uid: node.uid().into(),
                ..Fence::default()
            };
            record.fences.insert(node.name().into(), fence);
            Ok(())
        }
    }
}

/// The silence that counts as a failure. It is longer for a node that renews its Lease rarely.
pub(super) fn delay(last: &Heartbeat, policy: &Policy) -> Duration {
    policy.delay.max(last.interval_max * 5 / 4)
}

/// The silence before an automatic power-off, in a cluster of so many `nodes`. In a large one, a live node loses its
/// only tunnel with its master, and may fail the probe while it waits for another master to admit it.
pub(super) fn automatic_delay(last: &Heartbeat, nodes: usize, policy: &Policy) -> Duration {
    delay(last, policy) + api::slack::for_nodes(nodes) * RECONNECTION_SLACKS
}

/// Whether too many nodes have failed. Overdue is not enough: the loss of a master delays the heartbeats of live nodes.
pub(super) fn starts_pause<'a>(
    nodes: impl IntoIterator<Item = &'a Heartbeat>,
    now: Instant,
    policy: &Policy,
) -> bool {
    let has_failed = |last: &&Heartbeat| now - last.seen_at >= delay(last, policy);
    nodes.into_iter().filter(has_failed).count() > policy.max_silent
}

/// Whether a pause goes on, `calm` after too many nodes were last silent. The last nodes to return get time to boot.
pub(super) fn stays_paused(missing: usize, calm: Duration, policy: &Policy) -> bool {
    missing > 0 && calm < policy.long_delay
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fencing::tests::POLICY;

    fn node(labels: Value, taint: Option<&str>, ready: &str) -> Node {
        let taints =
            taint.map(|value| json!({"key": OUT_OF_SERVICE, "value": value, "effect": NO_EXECUTE}));
        let node = json!({
            "metadata": {"name": "a", "uid": "1", "labels": labels},
            "spec": {"taints": Vec::from_iter(taints)},
            "status": {"conditions": [{"type": "Ready", "status": ready}]},
        });
        client::from_value(node).unwrap()
    }

    fn fence(uid: &str, requested: bool, confirmed: bool) -> Option<Fence> {
        let uid = uid.into();
        Some(Fence {
            uid,
            requested,
            confirmed,
        })
    }

    #[test]
    fn a_node_from_a_backup_is_not_monitored() {
        let mut node = Node::default();
        assert!(is_monitored(&node));
        node.metadata.labels = Some([(restore::HOLD_LABEL.into(), "true".into())].into());
        assert!(!is_monitored(&node));
    }

    #[test]
    fn steps_follow_the_node_and_its_fence() {
        let plain = node(json!({}), None, "True");
        let excluded = node(json!({EXCLUDE_LABEL: ""}), None, "True");
        let by_hand = node(json!({}), Some("nodeshutdown"), "True");
        let [off, back] = ["Unknown", "True"].map(|ready| node(json!({}), Some("fenced"), ready));
        for (node, fence, is_overdue, expected) in [
            (&plain, None, false, Step::Idle),
            (&plain, None, true, Step::PowerOff),
            (&excluded, None, true, Step::Idle),
            (&by_hand, None, true, Step::Idle),
            (&by_hand, None, false, Step::Idle),
            (&plain, fence("1", true, false), false, Step::Cancel),
            (&excluded, fence("1", true, false), true, Step::Cancel),
            (&plain, fence("2", false, false), true, Step::End),
            (&plain, fence("1", false, true), true, Step::End),
            (&off, fence("1", false, true), false, Step::AwaitReturn),
            (&back, fence("1", false, true), true, Step::AwaitReturn),
            (&back, None, false, Step::Release),
        ] {
            let planned = step(&POLICY, Some(node), fence.as_ref(), is_overdue);
            assert_eq!(planned, expected, "{node:?} {fence:?}");
        }
        let disabled = Policy {
            is_enabled: false,
            ..POLICY
        };
        assert_eq!(step(&disabled, Some(&plain), None, true), Step::Idle);
        assert_eq!(step(&disabled, Some(&back), None, false), Step::Release);
    }

    #[test]
    fn a_recent_heartbeat_from_before_the_suspicion_is_no_witness() {
        let now = Instant::now();
        let census = |revisions: &[u64]| {
            let heartbeat = |revision| Heartbeat {
                revision,
                seen_at: now,
                interval_max: Duration::from_secs(13),
                is_renewal: true,
            };
            Census::take(
                revisions.iter().map(|at| (at.to_string(), heartbeat(*at))),
                10,
                now,
            )
        };
        assert!(census(&[11, 12]).is_isolated(&[], &POLICY));
        assert!(!census(&[10, 11, 12]).is_isolated(&[], &POLICY));
        assert!(census(&[10, 11, 12]).is_isolated(&["10".into()], &POLICY));
        assert!(!census(&[]).is_isolated(&[], &POLICY));
        let lenient = Policy {
            max_silent: 9,
            ..POLICY
        };
        assert!(census(&[10, 11, 12]).is_isolated(&[], &lenient));
        assert!(!census(&[9, 10, 11, 12]).is_isolated(&[], &lenient));
    }

    #[test]
    fn a_late_heartbeat_beside_a_dead_node_starts_no_pause() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let nodes = [0, 10].map(|seconds| Heartbeat {
            revision: 1,
            seen_at: at(seconds),
            interval_max: Duration::from_secs(13),
            is_renewal: true,
        });
        assert!(nodes[1].is_overdue(at(25)));
        assert!(!starts_pause(&nodes, at(25), &POLICY));
        assert!(starts_pause(&nodes, at(30), &POLICY));
    }

    #[test]
    fn a_node_of_a_large_cluster_gets_time_to_reconnect() {
        let policy = Policy {
            delay: Duration::from_secs(20),
            ..POLICY
        };
        let last = Heartbeat {
            revision: 1,
            seen_at: Instant::now(),
            interval_max: Duration::from_secs(13),
            is_renewal: true,
        };
        let seconds = |nodes| automatic_delay(&last, nodes, &policy).as_secs();
        assert_eq!([100, 500, 5000].map(seconds), [20, 32, 50]);
    }

    #[test]
    fn only_an_open_request_overrides_the_budget_and_the_pause() {
        let node = node(json!({}), None, "True");
        for (paused, ended, fence, was_requested, expected) in [
            (false, 0, None, false, Ok(())),
            (false, 1, None, false, Err(Blocked::Budget)),
            (false, 1, fence("1", false, false), false, Ok(())),
            (
                true,
                0,
                fence("1", false, false),
                false,
                Err(Blocked::Paused),
            ),
            (true, 1, fence("1", true, false), true, Ok(())),
            (false, 0, None, true, Err(Blocked::Changed)),
            (
                false,
                0,
                fence("1", true, true),
                true,
                Err(Blocked::Changed),
            ),
        ] {
            let fences = fence.into_iter().map(|fence| ("a".into(), fence)).collect();
            let mut record = Record {
                enabled: true,
                paused,
                ended,
                fences,
            };
            assert_eq!(
                admit(&mut record, &node, was_requested, &POLICY),
                expected,
                "{record:?}"
            );
        }
    }

    #[test]
    fn only_pods_from_before_the_fence_delay_its_end() {
        let at = |second: u8| Some(format!("2030-01-01T00:00:0{second}Z"));
        for (fenced, created, blocks) in [
            (at(5), at(4), true),
            (at(5), at(5), true),
            (at(5), at(6), false),
            (None, at(6), true),
        ] {
            let mut taint = json!(fence_taint());
            taint["timeAdded"] = json!(fenced);
            let node = json!({"metadata": {}, "spec": {"taints": [taint]}});
            let node: Node = client::from_value(node).unwrap();
            let mut pod = Pod::default();
            pod.metadata.creation_timestamp = client::from_value(json!(created)).unwrap();
            assert_eq!(
                blocks_release(&node, &pod),
                blocks,
                "{fenced:?} {created:?}"
            );
        }
    }
}
