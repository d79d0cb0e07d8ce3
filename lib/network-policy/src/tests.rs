//! Parsing, limits and the stream's format.

use serde_json::{Value, json};

use crate::{
    Batch, Decoder, Endpoint, IpBlock, Message, Mode, NamedPort, OVER_LIMIT, POLICIES_MAX, Peer,
    PodSet, Policy, Protocol, State, StreamError, within_limits,
};

/// Version 1. Nodes save these messages, so later releases must read them.
const STREAM: &str = r#"{"snapshot":{"mode":"enforce","confirmed":false,"empty":false}}
{"dns":["10.96.0.10"]}
{"namespace":"a"}
{"policy":{"namespace":"a","name":"p","pods":[["k","Equals",["v"]]],"ingress":null,"egress":[{"peers":[{"pods":{"id":"d5f7634d664e6baccc447a5ded859db1","namespaces":{"selected":[]},"pods":[]}},{"block":{"cidr":"fd00::/8","except":["fd00::/16"]}}],"ports":[{"range":{"protocol":"TCP","first":80,"last":90}},{"named":{"protocol":"UDP","name":"dns"}}]}]}}
{"members":{"set":"b1c84bc3042fbb02871f8492d36f8c80","add":["10.96.0.10:53","[fd01::1]:5353"],"remove":[]}}
{"mark":7}
{"remove-policy":{"namespace":"a","name":"p"}}
{"remove-set":"b1c84bc3042fbb02871f8492d36f8c80"}
{"remove-namespace":"a"}
{"mark":9}
"#;

fn doc(value: &Value) -> api::doc::Doc {
    api::codec::json::parse(value.to_string().into_bytes()).unwrap()
}

fn policy(spec: Value) -> Policy {
    Policy::from_doc(&doc(
        &json!({"metadata": {"namespace": "a", "name": "p"}, "spec": spec}),
    ))
}

#[test]
fn version_1_decodes_from_any_pieces() {
    let mut decoder = Decoder::default();
    let batches: Vec<Batch> = STREAM
        .as_bytes()
        .chunks(7)
        .flat_map(|piece| decoder.push(piece).unwrap())
        .collect();
    let mut state = State::default();
    assert!(state.apply(batches[0].clone()).unwrap().snapshot);
    let expected = policy(
        json!({"podSelector": {"matchLabels": {"k": "v"}}, "policyTypes": ["Egress"], "egress": [{
            "to": [{"namespaceSelector": {}}, {"ipBlock": {"cidr": "fd00::/8", "except": ["fd00::/16"]}}],
            "ports": [{"port": 80, "endPort": 90}, {"port": "dns", "protocol": "UDP"}],
        }]}),
    );
    assert_eq!(state.namespaces["a"]["p"], expected);
    let set = PodSet::all().port_id(&NamedPort {
        protocol: Protocol::Udp,
        name: "dns".into(),
    });
    assert_eq!(state.sets[&set].len(), 2);
    state.forget_peers();
    assert_eq!(state.sets[&set].len(), 1);

    state.apply(batches[1].clone()).unwrap();
    assert!(state.policies("a").is_none() && state.sets.is_empty());
    assert!(matches!(
        Decoder::default().push(b"{\"mark\":9}\n"),
        Err(StreamError::NoSnapshot)
    ));
}

#[test]
fn an_older_snapshot_needs_the_quorums_confirmation() {
    let mut state = State {
        revision: 9,
        ..State::default()
    };
    for (confirmed, revision) in [(false, 9), (true, 3)] {
        let messages = vec![Message::Snapshot {
            mode: Mode::Enforce,
            confirmed,
            empty: true,
        }];
        assert_eq!(
            state
                .apply(Batch {
                    messages,
                    revision: 3
                })
                .is_ok(),
            confirmed
        );
        assert_eq!((state.revision, state.empty), (revision, confirmed));
    }
}

#[test]
fn an_invalid_rule_isolates_the_namespace() {
    for rule in [
        json!({"from": [{}]}),
        json!({"from": [{"ipBlock": {"cidr": "10.0.0.0/8", "except": ["x"]}}]}),
        json!({"from": [{"podSelector": {"matchLabels": {"k": "a; accept"}}}]}),
        json!({"ports": [{"port": 65_616}]}),
        json!({"ports": [{"port": ""}]}),
        json!({"ports": [{"port": 90, "endPort": 80}]}),
        json!({"ports": [{"endPort": 80}]}),
        json!({"ports": [{"protocol": "ICMP"}]}),
    ] {
        let parsed =
            policy(json!({"podSelector": {"matchLabels": {"k": "v"}}, "ingress": [{}, rule]}));
        assert_eq!(
            parsed,
            Policy::isolating("a", "p", parsed.error.clone().unwrap_or_default()),
            "{rule}"
        );
    }
}

#[test]
fn legacy_blocks_are_normalized() {
    for cidr in ["010.0.0.0/8", "10.1.2.3/8", "::ffff:10.0.0.0/104"] {
        let parsed = policy(json!({"ingress": [{"from": [{"ipBlock": {"cidr": cidr}}]}]}));
        let block = IpBlock {
            cidr: "10.0.0.0/8".parse().unwrap(),
            except: Vec::new(),
        };
        assert_eq!(parsed.ingress.unwrap()[0].peers, [Peer::Block(block)]);
    }
}

#[test]
fn policies_beyond_a_namespaces_limits_become_one_substitute() {
    let with_values = |selector: &str, count: usize| {
        let expression = json!({"key": "k", "operator": "In", "values": vec!["v"; count]});
        policy(json!({"ingress": [{"from": [{selector: {"matchExpressions": [expression]}}]}]}))
    };
    for (policies, fitting) in [
        (vec![policy(json!({})); POLICIES_MAX + 5], POLICIES_MAX),
        (vec![with_values("podSelector", 7000); 3], 2),
        (
            [600, 600, 601]
                .map(|count| with_values("namespaceSelector", count))
                .to_vec(),
            2,
        ),
    ] {
        let (kept, substitute) = within_limits(&policies);
        assert_eq!(kept.len(), fitting);
        assert_eq!(substitute.unwrap().name, OVER_LIMIT);
        assert_eq!(within_limits(kept).1, None);
    }
}

#[test]
fn only_live_pods_of_the_pod_network_are_endpoints() {
    for pod in [
        json!({"spec": {"hostNetwork": true}}),
        json!({"status": {"phase": "Succeeded"}}),
    ] {
        assert_eq!(Endpoint::from_pod(&doc(&pod)), None);
    }
    let ports = json!([{"name": "web", "containerPort": 80}, {"containerPort": 81}]);
    let terminating = json!({
        "metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"initContainers": [{"ports": ports}, {"ports": ports, "restartPolicy": "Always"}]},
        "status": {"podIP": "10.0.0.1", "podIPs": [{"ip": "10.0.0.1"}, {"ip": "fd00::1"}]},
    });
    let endpoint = Endpoint::from_pod(&doc(&terminating)).unwrap();
    assert_eq!((endpoint.addresses.len(), endpoint.ports.len()), (2, 1));
}
