//! Arguments, and states that a test cluster does not reach cheaply.

use api::doc::Doc;
use network_policy::report::{DroppedFlow, NodeStatus, Report};
use network_policy::{Endpoint, Labels, Policy, Protocol};
use serde_json::{Value, json};

use super::decide::outcome;
use super::facts::{self, Destination, End, Facts, NodeState, Owner, Policies};
use super::target::Query;
use crate::enforcement::Enforcer;
use crate::explain::report::State::{self, Allowed, Denied, Partial, Unenforced, Unknown};

/// From shop/web to port 80 of shop/db, which has one policy. Each is on a node of its own name.
fn cluster(ingress: Value) -> Facts {
    let end = |name: &str, addresses: [&str; 2]| {
        let pod = Endpoint {
            namespace: "shop".into(),
            name: name.into(),
            labels: Labels::from([("app".into(), name.into())]),
            addresses: addresses.map(|one| one.parse().unwrap()).into(),
            ports: Vec::new(),
        };
        End {
            owner: Owner::Pod {
                pod,
                node: name.into(),
            },
            address: None,
        }
    };
    let db = Destination {
        end: end("db", ["10.0.0.2", "fd00::2"]),
        protocol: Protocol::Tcp,
        port: 80,
        is_masqueraded: false,
    };
    let policy =
        json!({"metadata": {"namespace": "shop", "name": "p"}, "spec": {"ingress": ingress}});
    let all = vec![Policy::from_doc(&Doc::literal(&policy.to_string()))];
    let node = |name: &str| {
        let report = Report {
            status: NodeStatus::Enforce,
            revision: 7,
            connected: true,
            ..Report::default()
        };
        (
            name.to_string(),
            NodeState {
                enforcer: Enforcer::Agent(Some(report.status)),
                report: Some(report),
            },
        )
    };
    Facts {
        routes: facts::routes(&end("web", ["10.0.0.1", "fd00::1"]), &[db]).unwrap(),
        policies: [("shop".to_string(), Policies { all, revision: 7 })].into(),
        namespaces: [("shop".to_string(), Labels::new())].into(),
        nodes: [node("web"), node("db")].into(),
        ..Facts::default()
    }
}

fn node(facts: &mut Facts) -> &mut NodeState {
    facts.nodes.get_mut("db").unwrap()
}

fn report(facts: &mut Facts) -> &mut Report {
    node(facts).report.as_mut().unwrap()
}

/// The states after a change: under a rule that allows the connection, and under one that does not.
fn states(change: impl Fn(&mut Facts)) -> [State; 2] {
    ["web", "other"].map(|app| {
        let mut facts =
            cluster(json!([{"from": [{"podSelector": {"matchLabels": {"app": app}}}]}]));
        change(&mut facts);
        outcome("a to b", &facts).report.state
    })
}

#[test]
fn missing_evidence_is_never_allowed() {
    assert_eq!(states(|_| ()), [Allowed, Denied]);
    let changes: [fn(&mut Facts); 10] = [
        |facts| facts.policies.clear(),
        |facts| facts.namespaces.clear(),
        |facts| facts.nodes.clear(),
        |facts| facts.routes.clear(),
        |facts| facts.caveats.push("a list failed".into()),
        |facts| facts.routes[0].destination.is_masqueraded = true,
        |facts| report(facts).revision = 6,
        |facts| report(facts).connected = false,
        |facts| node(facts).enforcer = Enforcer::Other,
        |facts| node(facts).enforcer = Enforcer::Agent(Some(NodeStatus::Failed)),
    ];
    for (at, change) in changes.into_iter().enumerate() {
        assert_eq!(states(change), [Unknown; 2], "change {at}");
    }
    assert_eq!(
        states(|facts| drop(facts.nodes.remove("web"))),
        [Unknown, Denied]
    );
    let isolated = [("shop".to_string(), "too large".to_string())];
    assert_eq!(
        states(|facts| report(facts).isolated_namespaces = isolated.clone().into()),
        [Unknown, Denied]
    );
}

#[test]
fn a_denial_passes_a_node_that_does_not_enforce() {
    for status in [NodeStatus::Unsupported, NodeStatus::Audit] {
        let enforcer = Enforcer::Agent(Some(status));
        assert_eq!(
            states(|facts| node(facts).enforcer = enforcer),
            [Allowed, Unenforced]
        );
    }
}

#[test]
fn each_family_gets_its_rules_and_drops() {
    let mut facts = cluster(
        json!([{"ports": [{"port": 81, "endPort": 90}]}, {"from": [{"ipBlock": {"cidr": "10.0.0.0/8"}}]}]),
    );
    report(&mut facts)
        .drops
        .extend(["fd00::1", "fd00::9"].map(|source| DroppedFlow {
            source: source.parse().unwrap(),
            destination: "fd00::2".parse().unwrap(),
            protocol: "TCP".into(),
            port: 80,
            packets: 3,
            open: 0,
        }));
    let outcome = outcome("a to b", &facts);
    assert_eq!((outcome.verdict, outcome.report.state), (Partial, Partial));
    let text = outcome.text();
    for part in [
        "(10.0.0.1 -> 10.0.0.2:80/TCP): ingress is allowed by shop/p ingress[1]",
        "(fd00::1 -> [fd00::2]:80/TCP): ingress is denied by shop/p\n  shop/p ingress[0] allows only port 81-90/TCP\n",
        "shop/p ingress[1] allows only traffic from 10.0.0.0/8",
        "revision 7; db recently dropped:\n  fd00::1 -> [fd00::2]:80/TCP, packets: 3\n\n",
    ] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn arguments_name_pods_services_nodes_and_addresses() {
    for (from, to, expected) in [
        ("web", "x/db:http", "shop/web to x/db port http"),
        (
            "pod/dns",
            "dns",
            "shop/dns to kube-system/service/kube-dns port 53/UDP",
        ),
        (
            "node/pod/a",
            "x/svc/db:9/sctp",
            "node/a to x/service/db port 9/SCTP",
        ),
        (
            "::ffff:10.0.0.1",
            "[fd00::1]:80",
            "10.0.0.1 to fd00::1 port 80",
        ),
        ("web", "db", "has no port"),
        ("web", "fd00::1", "has no port"),
        ("web", "db:0", "invalid port"),
        ("web", "db:65536", "invalid port"),
        ("web", "db:1/icmp", "unknown protocol"),
        ("../web", "db:1", "invalid name"),
        ("x/job/web", "db:1", "is not [NAMESPACE/]POD"),
    ] {
        let text = Query::parse(from, to, "shop")
            .map_or_else(|error| error.to_string(), |query| query.to_string());
        assert!(text.contains(expected), "{text}");
    }
}
