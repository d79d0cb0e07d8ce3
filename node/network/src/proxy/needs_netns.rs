//! The proxy's table in the kernel, without an agent: updates, comparison, and `nft`'s view of it.

use std::time::Instant;

use client::Key;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use seams::Seams;
use serde_json::{Value, json};

use crate::network::Family;
use crate::network::nft::Loaded;
use crate::network::testing::service;
use crate::proxy::layout::{MAX_SHARED_SLOTS, Ranges};
use crate::proxy::ruleset::Ruleset;
use crate::proxy::tests::{fill, set_numbered, translated};
use crate::support::{Host, endpoint};

/// A commit by another program, which makes the next check read the table.
const OTHER_COMMIT: &str = "nft 'add table ip other; delete table ip other'";

async fn load(host: &Host, ruleset: &mut Ruleset, ranges: &Ranges) -> Loaded {
    let replacement = ruleset.reload(ranges).transaction;
    let load = async { Loaded::load(&Seams::real().tasks(), replacement).await };
    host.run(load).await.unwrap()
}

async fn update(host: &Host, ruleset: &mut Ruleset, loaded: Loaded) -> std::io::Result<Loaded> {
    let changes = ruleset.diff().transaction;
    let update = async move { loaded.update(&Seams::real().tasks(), changes).await };
    host.run(update).await
}

async fn is_intact(host: &Host, mut loaded: Loaded) -> bool {
    let check = async move { loaded.is_intact(&Seams::real().tasks()).await };
    host.run(check).await.unwrap()
}

fn address(family: Family, network: u8, host: u8) -> std::net::IpAddr {
    match family {
        Family::V4 => [10, network, 0, host].into(),
        Family::V6 => [0xfd00, network.into(), 0, 0, 0, 0, 0, u16::from(host)].into(),
    }
}

/// A Service out of few enough addresses that Services conflict and share chains.
fn any_service(family: Family) -> impl Strategy<Value = Option<(Value, Vec<Value>)>> {
    let protocol = prop::sample::select(vec![("http", "TCP"), ("echo", "UDP"), ("sctp", "SCTP")]);
    let few = prop::collection::btree_set(1..6u8, 0..5);
    let many = prop::collection::btree_set(1..200u8, MAX_SHARED_SLOTS + 1);
    let endpoints = prop_oneof![3 => few, 1 => many];
    let service = (protocol, any::<[bool; 3]>(), 1..3u8, endpoints);
    prop::option::weighted(0.85, service).prop_map(move |service| {
        let ((name, protocol), [is_local, is_sticky, is_restricted], n, endpoints) = service?;
        let spec = json!({
            "type": "LoadBalancer",
            "ports": [{ "name": name, "port": 80, "protocol": protocol, "nodePort": 30000 + u16::from(n) }],
            "externalIPs": [address(family, 1, n)],
            "externalTrafficPolicy": if is_local { "Local" } else { "Cluster" },
            "sessionAffinity": if is_sticky { "ClientIP" } else { "None" },
            "loadBalancerSourceRanges": is_restricted.then(|| [ipnet::IpNet::from(address(family, 2, n)).to_string()]),
        });
        let endpoint = |n: u8| endpoint(address(family, 3, n), ["n1", "n2"][usize::from(n % 2)]);
        Some((spec, endpoints.into_iter().map(endpoint).collect()))
    })
}

/// The table's content, regardless of order.
async fn content(host: &Host) -> Vec<String> {
    let listing = host.sh("nft list ruleset").await;
    let parts = listing.split(['\n', ',', '{', '}']);
    let mut parts: Vec<_> = parts.map(|part| part.trim().to_owned()).collect();
    parts.retain(|part| !part.is_empty());
    parts.sort();
    parts
}

#[tokio::test]
async fn diffs_add_up_to_a_full_load_that_nft_can_save_and_restore() {
    for family in Family::ALL {
        compare_diffs_with_full_loads(family).await;
    }
}

async fn compare_diffs_with_full_loads(family: Family) {
    let host = Host::new().await;
    let (mut ruleset, ranges) = (Ruleset::new(family), Ranges::default());
    let mut loaded = load(&host, &mut ruleset, &ranges).await;
    let mut runner = TestRunner::deterministic();
    for round in 0..60 {
        let batch = prop::collection::vec((1..5u8, any_service(family)), 1..3);
        for (n, change) in batch.new_tree(&mut runner).unwrap().current() {
            let frontends = change.map(|(mut spec, endpoints)| {
                spec["clusterIP"] = json!(address(family, 4, n));
                let mut service = service("web", spec);
                let ingress =
                    json!({ "loadBalancer": { "ingress": [{ "ip": address(family, 1, 9) }] } });
                service.status = client::from_value(ingress).unwrap();
                translated(&service, &endpoints).frontends
            });
            let key = Key::new("default", &format!("s{n}"));
            ruleset.set(&key, None, &frontends.unwrap_or_default());
        }
        loaded = update(&host, &mut ruleset, loaded).await.unwrap();
        if round % 10 == 9 {
            host.sh(OTHER_COMMIT).await;
            assert!(is_intact(&host, loaded).await);
            let incremental = content(&host).await;
            host.sh(r#"saved=$(nft list ruleset); echo "flush ruleset; $saved" | nft -f -"#)
                .await;
            assert_eq!(incremental, content(&host).await);
            loaded = load(&host, &mut ruleset, &ranges).await;
            assert_eq!(incremental, content(&host).await);
        }
    }
}

#[tokio::test]
async fn every_kind_of_edit_is_noticed() {
    let host = Host::new().await;
    let mut ruleset = Ruleset::new(Family::V4);
    fill(&mut ruleset, 300);
    let edits = [
        "flush ruleset",
        "flush table T",
        "add table T { flags dormant; }",
        "flush chain T postrouting",
        "add chain T output { policy drop; }",
        "add chain T extra { type filter hook input priority 0; }",
        "insert rule T services accept",
        "flush chain T output; add rule T output goto refuse",
        "flush map T services-tcp-slot-4",
        "add element T hairpins { 10.0.0.1 . 10.0.0.1 }",
        "delete element T services { 10.96.1.3 . 6 . 80 }
         add element T services { 10.96.1.3 . 6 . 80 : goto refuse }",
        "delete element T services-tcp-slot-0 { 10.96.1.3 . 80 }
         add element T services-tcp-slot-0 { 10.96.1.3 . 80 : 10.0.0.1 . 80 }",
    ];
    for edit in edits {
        let loaded = load(&host, &mut ruleset, &Ranges::default()).await;
        host.sh(OTHER_COMMIT).await;
        assert!(is_intact(&host, loaded).await, "before {edit}");
        let edit = edit.replace('T', "ip trireme-proxy");
        host.sh(&format!("nft '{edit}'")).await;
        assert!(!is_intact(&host, loaded).await, "{edit}");
    }
}

#[tokio::test]
async fn an_update_neither_hides_an_edit_nor_fails_silently() {
    let host = Host::new().await;
    let mut ruleset = Ruleset::new(Family::V4);
    let loaded = load(&host, &mut ruleset, &Ranges::default()).await;
    host.sh("nft flush chain ip trireme-proxy output").await;
    fill(&mut ruleset, 1);
    let loaded = update(&host, &mut ruleset, loaded).await.unwrap();
    assert!(!is_intact(&host, loaded).await);

    host.sh("nft flush map ip trireme-proxy services").await;
    set_numbered(&mut ruleset, 0, 2);
    let error = update(&host, &mut ruleset, loaded).await.err().unwrap();
    let expected = "ip trireme-proxy: DeleteSetElement request for services: No such file";
    assert!(error.to_string().contains(expected), "{error}");
}

#[tokio::test]
async fn ranges_keep_their_bounds() {
    let host = Host::new().await;
    let cases = [
        (Family::V4, "0.0.0.0/0", "0.0.0.0/0"),
        (Family::V4, "10.0.0.1/32", "10.0.0.1 "),
        (
            Family::V4,
            "0.0.0.0/8 208.0.0.0/4 224.0.0.0/3",
            "{ 0.0.0.0/8, 208.0.0.0-255.255.255.255 }",
        ),
        (
            Family::V4,
            "1.0.0.0/8 2.0.0.0/8 4.0.0.1/32",
            "{ 1.0.0.0-2.255.255.255, 4.0.0.1 }",
        ),
        (
            Family::V6,
            "fd00::/64 fd01::/112",
            "{ fd00::/64, fd01::/112 }",
        ),
    ];
    for (family, pods, expected) in cases {
        let pods = pods.split(' ').map(|it| it.parse().unwrap()).collect();
        let ranges = Ranges {
            pods,
            ..Ranges::default()
        };
        load(&host, &mut Ruleset::new(family), &ranges).await;
        let listing = host.sh("nft list ruleset").await;
        assert!(
            listing.contains(&format!("saddr != {expected}")),
            "{listing}"
        );
    }
}

#[tokio::test]
#[ignore = "a measurement: prints the cost of changes and checks among 10 and 10 000 Services"]
async fn measure_one_change() {
    for count in [10, 10_000] {
        let host = Host::new().await;
        let mut ruleset = Ruleset::new(Family::V4);
        fill(&mut ruleset, count);
        let mut began = Instant::now();
        let mut lap = |name: &str| {
            println!("{count} Services, {name}: {:?}", began.elapsed());
            began = Instant::now();
        };
        let mut loaded = load(&host, &mut ruleset, &Ranges::default()).await;
        lap("load");
        for (name, n, endpoints) in [("new chain", 3, 6), ("shrink", 3, 5), ("create", count, 5)] {
            set_numbered(&mut ruleset, n, endpoints);
            loaded = update(&host, &mut ruleset, loaded).await.unwrap();
            lap(name);
        }
        assert!(is_intact(&host, loaded).await);
        lap("idle check");
        host.sh(OTHER_COMMIT).await;
        lap("a commit by nft");
        assert!(is_intact(&host, loaded).await);
        lap("comparison");
    }
}
