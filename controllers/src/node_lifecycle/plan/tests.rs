//! Stories of nodes that fall silent, alone and together.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::NodeCondition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use tokio::time::Instant;

use super::health::{Health, Ready, check};
use super::heartbeats::Heartbeats;
use super::zones::{Count, Rates, Verdict, Zones};
use super::*;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn condition(kind: &str, status: &str, heartbeat: i64) -> NodeCondition {
    NodeCondition {
        type_: kind.to_owned(),
        status: status.to_owned(),
        last_heartbeat_time: Some(Time(at(heartbeat))),
        ..NodeCondition::default()
    }
}

fn node(conditions: Vec<NodeCondition>) -> Node {
    let mut node = Node::default();
    node.metadata.name = Some("n".to_owned());
    node.metadata.creation_timestamp = Some(Time(at(0)));
    node.status.conditions = conditions;
    node
}

/// A process that observes heartbeats, with the default grace period.
struct Process {
    heartbeats: Heartbeats,
    now: Instant,
    second: i64,
    can_write_leases: bool,
}

impl Process {
    fn start(second: i64) -> Self {
        let (now, settings) = (Instant::now(), crate::Settings::default());
        Self {
            heartbeats: Heartbeats::new(settings.node_monitor_grace_period, now),
            now,
            second,
            can_write_leases: true,
        }
    }

    fn at(&mut self, second: i64) -> &mut Self {
        while self.second < second {
            self.second += 1;
            self.now += Duration::from_secs(1);
            if self.can_write_leases {
                self.heartbeats.record_progress(self.now);
            }
        }
        self
    }

    fn lease(&mut self, name: &str, renewed: i64) -> &mut Self {
        let mut lease = Lease::default();
        lease.metadata.name = Some(name.to_owned());
        lease.spec.get_or_insert_default().renew_time = Some(MicroTime(at(renewed)));
        if let Some(delay) = self.heartbeats.record_lease(&lease, self.now) {
            self.heartbeats.record_delay(delay);
        }
        self
    }

    fn check(&mut self, node: &Node) -> Health {
        let (heartbeats, wall) = (&mut self.heartbeats, at(self.second));
        heartbeats.record_node(node, self.now);
        heartbeats.inherit_silence([node].into_iter(), wall, self.now);
        check(node, heartbeats.is_overdue(node, self.now), wall)
    }

    /// The second at which a node is marked as Unknown, unless more heartbeats arrive.
    fn expiry(&mut self, node: &Node) -> Option<i64> {
        (self.second..self.second + 1000)
            .find(|second| self.at(*second).check(node).write.is_some())
    }
}

#[test]
fn conditions_and_cordons_keep_new_pods_away() {
    let keys = |taints: Vec<Taint>| taints.into_iter().map(|t| t.key).collect::<Vec<_>>();
    let plan = |node: &Node| {
        let (add, remove) = no_schedule(node);
        (keys(add), keys(remove))
    };
    let none = Vec::<String>::new;
    let cases = [
        (condition("Ready", "True", 0), none()),
        (
            condition("Ready", "False", 0),
            vec![taint::NOT_READY.to_owned()],
        ),
        (
            condition("Ready", "Unknown", 0),
            vec![taint::UNREACHABLE.to_owned()],
        ),
        (
            condition("MemoryPressure", "True", 0),
            vec![taint::MEMORY_PRESSURE.to_owned()],
        ),
        (
            condition("DiskPressure", "True", 0),
            vec![taint::DISK_PRESSURE.to_owned()],
        ),
        (
            condition("PIDPressure", "True", 0),
            vec![taint::PID_PRESSURE.to_owned()],
        ),
        (
            condition("NetworkUnavailable", "True", 0),
            vec![taint::NETWORK_UNAVAILABLE.to_owned()],
        ),
        (condition("DiskPressure", "Unknown", 0), none()),
    ];
    for (condition, wanted) in cases {
        let mut one = node(vec![condition.clone()]);
        assert_eq!(plan(&one), (wanted.clone(), none()), "{condition:?}");
        one.spec.taints = wanted
            .iter()
            .map(|key| taint::taint(key, NO_SCHEDULE))
            .collect();
        assert_eq!(plan(&one), (none(), none()), "already there");
        one.status.conditions.clear();
        assert_eq!(plan(&one), (none(), wanted), "no longer wanted");
    }
    let mut cordoned = node(Vec::new());
    cordoned.spec.unschedulable = true;
    cordoned.spec.taints = vec![taint::taint("mine", NO_SCHEDULE)];
    assert_eq!(
        plan(&cordoned),
        (vec![taint::UNSCHEDULABLE.to_owned()], none())
    );
}

#[test]
fn renamed_labels_follow() {
    let mut one = node(Vec::new());
    let labels = [
        ("kubernetes.io/os", "linux"),
        ("kubernetes.io/arch", "arm64"),
        ("beta.kubernetes.io/arch", "x"),
    ];
    one.metadata.labels = Some(labels.map(|(k, v)| (k.to_owned(), v.to_owned())).into());
    let stale = stale_labels(&one);
    let wanted = BTreeMap::from([
        ("beta.kubernetes.io/os", "linux"),
        ("beta.kubernetes.io/arch", "arm64"),
    ]);
    assert_eq!(stale, wanted);
    assert!(stale_labels(&node(Vec::new())).is_empty());
}

#[test]
fn a_node_that_posts_or_renews_stays_alive() {
    let mut one = node(vec![condition("Ready", "True", 10)]);
    let mut process = Process::start(100);
    let first = process.check(&one);
    assert_eq!(
        (first.observed, first.current, &first.write),
        (Ready::True, Some(Ready::True), &None)
    );
    assert_eq!(process.expiry(&one), Some(151), "counted from the start");
    process.lease("n", 20).at(160).lease("n", 20);
    assert_eq!(
        process.expiry(&one),
        Some(202),
        "the same renewal counts once"
    );
    one.status.conditions = vec![condition("Ready", "True", 30)];
    assert_eq!(process.expiry(&one), Some(253));
}

#[test]
fn a_silent_node_is_unknown() {
    let one = node(vec![
        condition("Ready", "True", 10),
        condition("DiskPressure", "False", 10),
    ]);
    let mut process = Process::start(100);
    process.check(&one);
    let silent = process.at(151).check(&one);
    assert_eq!(
        (silent.observed, silent.current),
        (Ready::True, Some(Ready::Unknown))
    );
    let written = silent.write.unwrap();
    let told: Vec<_> = written
        .iter()
        .map(|c| {
            (
                c.type_.as_str(),
                c.status.as_str(),
                c.reason.as_deref().unwrap(),
                c.message.as_deref().unwrap(),
            )
        })
        .collect();
    let stopped = ("NodeStatusUnknown", "Kubelet stopped posting node status.");
    let never = (
        "NodeStatusNeverUpdated",
        "Kubelet never posted node status.",
    );
    assert_eq!(
        told,
        [
            ("Ready", "Unknown", stopped.0, stopped.1),
            ("MemoryPressure", "Unknown", never.0, never.1),
            ("DiskPressure", "Unknown", stopped.0, stopped.1),
            ("PIDPressure", "Unknown", never.0, never.1),
        ]
    );
    assert_eq!(
        written[0].last_heartbeat_time,
        Some(Time(at(10))),
        "its own last word stays"
    );
    assert_eq!(written[1].last_heartbeat_time, Some(Time(at(0))));
    assert_eq!(written[0].last_transition_time, Some(Time(at(151))));

    let known = node(vec![condition("Ready", "Unknown", 10)]);
    let again = process.at(200).check(&known);
    assert_eq!(
        (again.write, again.current),
        (None, Some(Ready::Unknown)),
        "said once"
    );
}

#[test]
fn a_node_that_never_posted_has_its_startup_time() {
    let one = node(Vec::new());
    let mut process = Process::start(30);
    let first = process.check(&one);
    assert_eq!(
        (first.observed, first.current, first.write),
        (Ready::Unknown, None, None)
    );
    assert_eq!(process.expiry(&one), Some(61));
    let late = process.check(&one);
    assert_eq!(late.write.map(|c| c.len()), Some(4));
    let renewing = process.lease("n", 55).check(&one);
    assert_eq!(renewing.write, None, "its lease is a sign of life");
    let posted = node(vec![condition("Ready", "True", 62)]);
    assert_eq!(process.at(200).expiry(&posted), Some(251));
    assert_eq!(
        Process::start(7200).expiry(&one),
        Some(7221),
        "the wall clock may be ahead"
    );
}

fn counts(zones: &[(&str, usize, usize)]) -> BTreeMap<String, Count> {
    let counts = zones.iter().map(|(zone, ready, unready)| {
        (
            zone.to_string(),
            Count {
                ready: *ready,
                unready: *unready,
            },
        )
    });
    counts.collect()
}

fn all_due(zones: &mut Zones, now: Timestamp) -> Vec<String> {
    zones.due(now, |node| Some(node.to_owned()))
}

/// How many nodes of a zone are tainted in so many seconds.
fn tainted(zones: &mut Zones, from: i64, seconds: i64) -> usize {
    let mut count = 0;
    for tenth in 0..seconds * 10 {
        let now = at(from) + SignedDuration::from_millis(tenth * 100);
        for node in all_due(zones, now) {
            zones.unqueue(&node);
            count += 1;
        }
    }
    count
}

fn with_queue(zone: &str, nodes: usize, before: &[(&str, usize, usize)]) -> Zones {
    let mut zones = Zones::new(Rates::default());
    zones.update(&counts(before), at(0));
    for node in 0..nodes {
        zones.queue(zone, &format!("{zone}{node}"), at(0));
    }
    zones
}

#[test]
fn a_healthy_zone_loses_a_node_per_ten_seconds() {
    let mut zones = with_queue("a", 20, &[("a", 80, 20)]);
    assert_eq!(tainted(&mut zones, 0, 60), 6);
}

#[test]
fn an_unhealthy_small_zone_loses_none_and_a_large_one_few() {
    let mut small = with_queue("a", 20, &[("a", 10, 20)]);
    assert_eq!(tainted(&mut small, 0, 600), 0);
    let mut large = with_queue("a", 40, &[("a", 20, 40)]);
    assert_eq!(tainted(&mut large, 0, 300), 3);
    let mut two = with_queue("a", 2, &[("a", 0, 2), ("b", 9, 0)]);
    assert_eq!(
        tainted(&mut two, 0, 20),
        2,
        "a lost zone while others live is given up"
    );
    let mut few = with_queue("a", 2, &[("a", 1, 2)]);
    assert_eq!(tainted(&mut few, 0, 20), 2, "two are never much of a zone");
}

#[test]
fn when_all_is_lost_nothing_is_given_up() {
    let mut zones = with_queue("a", 3, &[("a", 3, 3), ("b", 2, 0)]);
    let lost = counts(&[("a", 0, 6), ("b", 0, 2)]);
    assert_eq!(zones.update(&lost, at(5)), Verdict::EveryoneIsLost);
    for node in 0..6 {
        zones.queue("a", &format!("a{node}"), at(5));
    }
    assert_eq!(tainted(&mut zones, 5, 600), 0);
    assert_eq!(zones.update(&lost, at(600)), Verdict::Nothing);
    let back = counts(&[("a", 1, 5), ("b", 0, 2)]);
    assert_eq!(zones.update(&back, at(601)), Verdict::SomeoneIsBack);
    assert_eq!(
        zones.update(&counts(&[("a", 6, 0), ("b", 2, 0)]), at(602)),
        Verdict::Nothing
    );
    assert!(tainted(&mut zones, 602, 20) > 0);
}

#[test]
fn a_node_waits_once_and_moves_with_its_zone() {
    let mut zones = Zones::new(Rates::default());
    zones.update(&counts(&[("a", 3, 0), ("b", 3, 0)]), at(0));
    assert!(zones.queue("a", "n", at(0)));
    assert!(!zones.queue("a", "n", at(0)));
    assert!(zones.queue("b", "n", at(0)), "it was relabelled");
    assert_eq!(all_due(&mut zones, at(0)), ["n"]);
    zones.unqueue("n");
    assert_eq!(all_due(&mut zones, at(60)), Vec::<String>::new());
    assert_eq!(zone_of(&node(Vec::new())), "");
}

#[test]
fn a_node_that_is_not_yet_seen_silent_costs_its_zone_no_time() {
    let mut zones = with_queue("a", 2, &[("a", 3, 2)]);
    assert!(zones.due(at(0), |_| None::<String>).is_empty());
    let seen = |node: &str| (node == "a1").then(|| node.to_owned());
    assert_eq!(zones.due(at(0), seen), ["a1"]);
    zones.unqueue("a1");
    assert_eq!(all_due(&mut zones, at(9)), Vec::<String>::new());
    assert_eq!(all_due(&mut zones, at(11)), ["a0"]);
}

#[test]
fn a_new_process_takes_over_a_silence_but_not_an_outage() {
    let node = node(vec![condition("Ready", "True", 0)]);
    // The second at which a leader that began at 1000 gives the node up.
    let given_up = |own: i64, others: [i64; 2]| {
        let mut process = Process::start(1000);
        process.lease("a", others[0]).lease("b", others[1]);
        process.lease("n", own).expiry(&node)
    };
    assert_eq!(given_up(992, [995, 999]), Some(1051));
    assert_eq!(given_up(965, [995, 999]), Some(1031));
    assert_eq!(given_up(100, [995, 999]), Some(1021));
    assert_eq!(given_up(100, [101, 105]), Some(1051));
    assert_eq!(given_up(100, [101, 9_000_000]), Some(1051));
}

#[test]
fn a_renewal_after_one_from_the_future_is_heard() {
    let node = node(vec![condition("Ready", "True", 0)]);
    let mut process = Process::start(0);
    process.lease("n", 9_000_000).check(&node);
    assert_eq!(process.at(10).lease("n", 10).expiry(&node), Some(61));
}

#[test]
fn time_stops_while_no_lease_can_be_written() {
    let node = node(vec![condition("Ready", "True", 0)]);
    let mut process = Process::start(0);
    process.lease("n", 0).check(&node);
    process.at(10).can_write_leases = false;
    assert_eq!(process.at(600).check(&node).write, None);
    process.can_write_leases = true;
    assert_eq!(process.expiry(&node), Some(637));
}

#[test]
fn late_renewals_of_most_nodes_extend_the_grace_period() {
    let node = node(vec![condition("Ready", "True", 0)]);
    let expiry = |intervals: [i64; 3]| {
        let mut process = Process::start(0);
        for second in 0..=900 {
            for (name, interval) in ["a", "b", "c"].into_iter().zip(intervals) {
                if second % interval == 0 {
                    process.at(second).lease(name, second);
                }
            }
        }
        process.lease("n", 900).expiry(&node)
    };
    assert_eq!(expiry([10, 10, 10]), Some(951));
    assert_eq!(expiry([10, 10, 300]), Some(951));
    assert_eq!(expiry([60, 60, 60]), Some(1031));
    assert_eq!(expiry([900, 900, 900]), Some(1251));
}
