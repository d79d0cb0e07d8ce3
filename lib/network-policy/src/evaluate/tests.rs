//! Upstream's semantics. Every case runs against pod objects and against a node's address sets.

use api::doc::Doc;
use serde_json::{Value, json};

use super::*;
use crate::{Batch, Message};

/// Namespace, name and the number of the port `http`. The Nth has the addresses 10.0.0.N and fd00::N.
const PODS: [(&str, &str, u16); 4] = [
    ("x", "a", 80),
    ("x", "b", 81),
    ("y", "a", 80),
    ("y", "b", 81),
];
const EVERYONE: &str = "x/b y/a y/b kube-system/kube-dns outside";

fn pods() -> Vec<Endpoint> {
    let pods = PODS.iter().zip(1..).map(|((namespace, name, port), n)| {
        let pod = json!({
            "metadata": {"namespace": namespace, "name": name, "labels": {"pod": name}},
            "spec": {"containers": [{"ports": [{"name": "http", "containerPort": port}]}]},
            "status": {"podIPs": [{"ip": format!("10.0.0.{n}")}, {"ip": format!("fd00::{n}")}]},
        });
        Endpoint::from_pod(&Doc::literal(&pod.to_string())).unwrap()
    });
    pods.chain([Endpoint::dns(addresses(["10.96.0.10", "fd96::a"]))])
        .collect()
}

fn addresses(both: [&str; 2]) -> Vec<IpAddr> {
    both.map(|address| address.parse().unwrap()).into()
}

fn policy(namespace: &str, spec: Value) -> Policy {
    let object = json!({"metadata": {"namespace": namespace, "name": "p"}, "spec": spec});
    Policy::from_doc(&Doc::literal(&object.to_string()))
}

fn address_sets(policies: &[Policy], objects: Pods<'_>) -> State {
    let messages = policies.iter().flat_map(Policy::sets).map(|(set, spec)| {
        let selected = objects
            .pods
            .iter()
            .filter(|pod| spec.pods.matches(pod, &objects.namespaces[&pod.namespace]));
        let add = selected.flat_map(|pod| spec.members(pod)).collect();
        Message::Members {
            set,
            add,
            remove: Vec::new(),
        }
    });
    let mut state = State::default();
    state
        .apply(Batch {
            messages: messages.collect(),
            revision: 1,
        })
        .unwrap();
    state
}

/// The peers of x/a whose flows to a port, such as `80/TCP`, are allowed: over IPv4, and over IPv6.
fn allowed(policies: &[Policy], direction: Direction, port: &str) -> [String; 2] {
    let pods = pods();
    let labels = |pod: &Endpoint| Labels::from([("ns".to_string(), pod.namespace.clone())]);
    let namespaces = pods
        .iter()
        .map(|pod| (pod.namespace.clone(), labels(pod)))
        .collect();
    let objects = Pods {
        pods: &pods,
        namespaces: &namespaces,
    };
    let sets = address_sets(policies, objects);
    let mut others = Vec::from_iter(pods[1..].iter().map(|pod| {
        (
            format!("{}/{}", pod.namespace, pod.name),
            pod.addresses.clone(),
        )
    }));
    others.push(("outside".into(), addresses(["192.0.2.1", "2001:db8::1"])));
    let (port, protocol) = port.split_once('/').unwrap();
    [0_usize, 1].map(|family| {
        let allowed = others.iter().filter(|(_, addresses)| {
            let (source, destination) = match direction {
                Direction::Ingress => (addresses[family], pods[0].addresses[family]),
                Direction::Egress => (pods[0].addresses[family], addresses[family]),
            };
            let flow = Flow {
                source,
                destination,
                protocol: Protocol::parse(protocol),
                port: port.parse().unwrap(),
            };
            let verdict = evaluate(policies, direction, &pods[0], &flow, &objects);
            assert_eq!(
                verdict,
                evaluate(policies, direction, &pods[0], &flow, &sets)
            );
            assert_eq!(
                verdict.is_allowed(),
                allows(policies, direction, &pods[0], &flow, &sets)
            );
            verdict.is_allowed()
        });
        Vec::from_iter(allowed.map(|(name, _)| name.as_str())).join(" ")
    })
}

/// A policy with the same rule in both directions.
fn symmetric(peers: &Value, ports: &Value) -> Policy {
    policy(
        "x",
        json!({"ingress": [{"from": peers, "ports": ports}], "egress": [{"to": peers, "ports": ports}]}),
    )
}

#[track_caller]
fn check(policies: &[Policy], port: &str, ingress: &str, egress: &str) {
    assert_eq!(
        allowed(policies, Direction::Ingress, port),
        [ingress; 2],
        "ingress to {port}: {policies:?}"
    );
    assert_eq!(
        allowed(policies, Direction::Egress, port),
        [egress; 2],
        "egress to {port}: {policies:?}"
    );
}

#[test]
fn a_policy_isolates_only_its_pods_in_its_directions() {
    check(&[], "80/TCP", EVERYONE, EVERYONE);
    for (namespace, spec, ingress, egress) in [
        ("x", json!({}), "", EVERYONE),
        ("y", json!({}), EVERYONE, EVERYONE),
        (
            "x",
            json!({"podSelector": {"matchLabels": {"pod": "b"}}}),
            EVERYONE,
            EVERYONE,
        ),
        ("x", json!({"policyTypes": ["Egress"]}), EVERYONE, ""),
        (
            "x",
            json!({"policyTypes": ["Ingress", "Egress"], "ingress": [{}]}),
            EVERYONE,
            "",
        ),
        (
            "x",
            json!({"policyTypes": ["Ingress"], "egress": [{"ports": [{"port": 1}]}]}),
            "",
            EVERYONE,
        ),
        ("x", json!({"egress": [{"ports": [{"port": 1}]}]}), "", ""),
        (
            "x",
            json!({"ingress": [{"from": [{"ipBlock": {"cidr": "invalid"}}]}, {}]}),
            "",
            "",
        ),
    ] {
        check(&[policy(namespace, spec)], "80/TCP", ingress, egress);
    }
}

#[test]
fn selectors_of_one_peer_intersect_and_peers_add_up() {
    let (b, y) = (
        json!({"matchLabels": {"pod": "b"}}),
        json!({"matchLabels": {"ns": "y"}}),
    );
    let not_b = json!({"matchExpressions": [{"key": "pod", "operator": "NotIn", "values": ["b"]}]});
    for (peers, expected) in [
        (json!([]), EVERYONE),
        (json!([{"podSelector": {}}]), "x/b"),
        (
            json!([{"namespaceSelector": {}}]),
            "x/b y/a y/b kube-system/kube-dns",
        ),
        (json!([{"namespaceSelector": y, "podSelector": b}]), "y/b"),
        (
            json!([{"namespaceSelector": y}, {"podSelector": b}]),
            "x/b y/a y/b",
        ),
        (
            json!([{"namespaceSelector": {}, "podSelector": not_b}]),
            "y/a kube-system/kube-dns",
        ),
    ] {
        check(
            &[symmetric(&peers, &json!([]))],
            "80/TCP",
            expected,
            expected,
        );
    }
}

#[test]
fn blocks_match_one_family_and_exceptions_only_narrow_their_block() {
    let most = json!({"ipBlock": {"cidr": "10.0.0.0/24", "except": ["10.0.0.2/31"]}});
    for (peers, expected) in [
        (json!([{"ipBlock": {"cidr": "0.0.0.0/0"}}]), [EVERYONE, ""]),
        (
            json!([{"ipBlock": {"cidr": "::/0", "except": ["fd00::/8"]}}]),
            ["", "outside"],
        ),
        (json!([most]), ["y/b", ""]),
        (
            json!([most, {"ipBlock": {"cidr": "10.0.0.3/32"}}]),
            ["y/a y/b", ""],
        ),
    ] {
        for direction in [Direction::Ingress, Direction::Egress] {
            assert_eq!(
                allowed(&[symmetric(&peers, &json!([]))], direction, "80/TCP"),
                expected,
                "{peers}"
            );
        }
    }
}

#[test]
fn ports_match_by_protocol_and_range() {
    for (ports, open, closed) in [
        (json!([]), "80/TCP 1/SCTP 0/ICMP", ""),
        (
            json!([{"port": 80}]),
            "80/TCP",
            "81/TCP 80/UDP 80/SCTP 80/ICMP",
        ),
        (
            json!([{"protocol": "UDP"}]),
            "1/UDP 65535/UDP",
            "1/TCP 0/ICMP",
        ),
        (
            json!([{"protocol": "SCTP", "port": 80, "endPort": 90}]),
            "80/SCTP 90/SCTP",
            "79/SCTP 91/SCTP 80/TCP",
        ),
    ] {
        for (probes, expected) in [(open, EVERYONE), (closed, "")] {
            for port in probes.split_whitespace() {
                check(&[symmetric(&json!([]), &ports)], port, expected, expected);
            }
        }
    }
}

#[test]
fn named_ports_resolve_on_the_destination() {
    let blocks =
        json!([{"ipBlock": {"cidr": "10.0.0.4/32"}}, {"ipBlock": {"cidr": "fd00::4/128"}}]);
    for (peers, port, ingress, egress) in [
        (json!([]), "80/TCP", EVERYONE, "y/a"),
        (json!([]), "81/TCP", "", "x/b y/b"),
        (json!([]), "80/UDP", "", ""),
        (json!([{"podSelector": {}}]), "81/TCP", "", "x/b"),
        (blocks, "81/TCP", "", "y/b"),
    ] {
        check(
            &[symmetric(&peers, &json!([{"port": "http"}]))],
            port,
            ingress,
            egress,
        );
    }
    let dns =
        json!([{"namespaceSelector": {}, "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}}]);
    check(
        &[symmetric(
            &dns,
            &json!([{"port": "dns", "protocol": "UDP"}]),
        )],
        "53/UDP",
        "",
        "kube-system/kube-dns",
    );
}

#[test]
fn policies_add_up_without_mixing_their_peers_and_ports() {
    let policies = [
        policy("x", json!({"policyTypes": ["Ingress", "Egress"]})),
        symmetric(&json!([{"podSelector": {}}]), &json!([{"port": 80}])),
        symmetric(
            &json!([{"namespaceSelector": {"matchLabels": {"ns": "y"}}}]),
            &json!([{"port": 81}]),
        ),
    ];
    check(&policies, "80/TCP", "x/b", "x/b");
    check(&policies, "81/TCP", "y/a y/b", "y/a y/b");
}
