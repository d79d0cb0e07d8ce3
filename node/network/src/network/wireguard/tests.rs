//! The choice of peers, their changes, and the saved file.

use std::collections::BTreeMap;

use client::pod_encryption::{ENDPOINT_ANNOTATION, KEY_ANNOTATION, MODE_ANNOTATION, Mode};
use node_base::config::Config;
use serde_json::{Value, json};

use super::peers::{Key, Problem};
use super::saved::Saved;
use super::state::State;
use crate::network::plan::{Plan, plan};
use crate::network::views::NodeView;

fn key(n: u8) -> String {
    format!("{n}{}=", "A".repeat(42))
}

/// Nodes with lower numbers are older.
fn node(n: u8, mode: &str, region: &str) -> Value {
    json!({
        "metadata": {
            "name": format!("n{n}"),
            "creationTimestamp": format!("2026-01-0{n}T00:00:00Z"),
            "labels": { "topology.kubernetes.io/region": region },
            "annotations": { MODE_ANNOTATION: mode, KEY_ANNOTATION: key(n) },
        },
        "spec": { "podCIDR": format!("10.244.{n}.0/24") },
        "status": { "addresses": [{ "type": "InternalIP", "address": format!("192.168.7.{n}") }] },
    })
}

fn annotated(n: u8, annotation: &str, value: &str) -> Value {
    let mut node = node(n, "all", "");
    node["metadata"]["annotations"][annotation] = value.into();
    node
}

/// The plan of the first node.
fn plan_of(nodes: &[Value]) -> Plan {
    let view = |node: &Value| {
        client::from_value::<NodeView>(node.clone())
            .unwrap()
            .network
    };
    let nodes = Vec::from_iter(nodes.iter().map(view));
    plan(
        &Config::new("own"),
        &nodes[0].addresses,
        &nodes[0],
        &nodes[1..],
    )
    .unwrap()
}

fn path_to(plan: &Plan, n: u8) -> &'static str {
    let range: ipnet::IpNet = format!("10.244.{n}.0/24").parse().unwrap();
    assert_eq!(
        plan.encryption.protected.contains(&range),
        plan.routes[&range].is_none()
    );
    match plan.routes[&range] {
        Some(_) => "plain",
        None if plan.encryption.routed().any(|it| *it == range) => "encrypted",
        None => "blocked",
    }
}

#[test]
fn traffic_is_plain_only_if_both_nodes_allow_it() {
    for (own, other, expected) in [
        (("off", "eu"), ("off", "us"), "plain"),
        (("regions", "eu"), ("regions", "eu"), "plain"),
        (("regions", "eu"), ("regions", "us"), "encrypted"),
        (("regions", "eu"), ("regions", ""), "encrypted"),
        (("regions", ""), ("regions", ""), "encrypted"),
        (("regions", "eu"), ("all", "eu"), "encrypted"),
        (("all", "eu"), ("off", "eu"), "encrypted"),
        (("zones", "eu"), ("zones", "eu"), "encrypted"),
        (("off", "eu"), ("all", "eu"), "blocked"),
    ] {
        let plan = plan_of(&[node(1, own.0, own.1), node(2, other.0, other.1)]);
        assert_eq!(path_to(&plan, 2), expected, "{own:?} to {other:?}");
    }
}

#[test]
fn a_node_with_a_bad_or_copied_key_is_blocked_and_costs_no_other() {
    let zero = format!("{}=", "A".repeat(43));
    for text in [
        String::new(),
        format!("{} remove", key(3)),
        zero,
        key(1),
        key(2),
    ] {
        let plan = plan_of(&[
            node(1, "all", ""),
            annotated(3, KEY_ANNOTATION, &text),
            node(2, "all", ""),
        ]);
        assert_eq!(
            [2, 3].map(|n| path_to(&plan, n)),
            ["encrypted", "blocked"],
            "{text}"
        );
        assert_eq!(plan.encryption.problem, None);
    }
    let copy = plan_of(&[annotated(3, KEY_ANNOTATION, &key(2)), node(2, "all", "")]);
    assert_eq!(
        copy.encryption.problem,
        Some(Problem::DuplicateKey("n2".into()))
    );
}

#[test]
fn a_range_belongs_to_one_peer() {
    let mut second = node(3, "all", "");
    second["spec"]["podCIDR"] = "10.244.2.0/24".into();
    let plan = plan_of(&[node(1, "all", ""), node(2, "all", ""), second]);
    let peers = plan.encryption.peers.values().map(|it| it.node.as_str());
    assert_eq!(Vec::from_iter(peers), ["n2"]);
}

#[test]
fn an_invalid_endpoint_is_ignored_and_reported() {
    for text in [
        "gateway:51821",
        "192.0.2.1",
        "127.0.0.1:53",
        "192.0.2.1:1 remove",
    ] {
        let other = annotated(2, ENDPOINT_ANNOTATION, text);
        let peers = plan_of(&[node(1, "all", ""), other.clone()])
            .encryption
            .peers;
        let endpoint = peers.values().next().unwrap().endpoint;
        assert_eq!(endpoint.unwrap().to_string(), "192.168.7.2:51821");
        assert_eq!(
            plan_of(&[other]).encryption.problem,
            Some(Problem::InvalidEndpoint)
        );
    }
}

#[test]
fn a_learned_endpoint_stays_while_its_session_lasts() {
    let (own, peer) = (key(1), key(2));
    let dump = format!(
        "{own}\t{own}\t51821\toff\n{peer}\t(none)\t198.51.100.1:4000\t10.244.2.0/24\t1000\t0\t0\t25\n"
    );
    let state = State::parse(&dump).unwrap();
    let peers = |other| plan_of(&[node(1, "all", ""), other]).encryption.peers;
    let (usual, none) = (peers(node(2, "all", "")), BTreeMap::new());
    let moved = peers(annotated(2, ENDPOINT_ANNOTATION, "[2001:db8::1]:7"));
    for (wanted, previous, now, expected) in [
        (&usual, &usual, 1100, String::new()),
        (&usual, &none, 1100, String::new()),
        (
            &usual,
            &usual,
            1200,
            format!("peer {peer} endpoint 192.168.7.2:51821"),
        ),
        (
            &moved,
            &usual,
            1100,
            format!("peer {peer} endpoint [2001:db8::1]:7"),
        ),
        (&none, &usual, 1100, format!("peer {peer} remove")),
    ] {
        assert_eq!(
            state.changes(wanted, previous, now).concat().join(" "),
            expected
        );
    }
}

#[test]
fn version_1_of_the_file_opens() {
    let file = r#"{"version":1,"node":"n1","privateKey":"1AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=","mode":"regions",
        "ranges":{"own":["10.244.1.0/24"],"protected":["fd44:2::/64"],"cluster":["10.244.0.0/16"],"services":["10.96.0.0/12"]}}"#;
    let dir = tempfile::tempdir().unwrap();
    let read = |text: &str, node: &str| {
        let path = dir.path().join("wireguard.json");
        std::fs::write(&path, text).unwrap();
        super::saved::read(
            &node_base::state_file::StateFile::<Saved>::new(path),
            node.into(),
        )
    };
    let saved = read(file, "n1").unwrap().unwrap();
    assert_eq!(
        (saved.mode, saved.private_key),
        (Mode::Regions, Key::parse(&key(1)))
    );
    assert_eq!(json!(saved), file.parse::<Value>().unwrap());
    assert_eq!(read(file, "clone").unwrap().unwrap().private_key, None);
    assert!(read(&file.replace(":1,", ":2,"), "n1").is_err());
}
