//! The proxy's pure parts: endpoint selection, conflicts, diffs and stale flows.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

use client::Key;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Service;
use node_base::config::{Config, NodePortAddresses};
use node_base::ports::Protocol;
use serde_json::{Value, json};

use super::endpoints::Locality;
use super::layout::Ranges;
use super::overlap::Overlap;
use super::ruleset::Ruleset;
use super::service::{Frontend, Kind, Translation, translate};
use super::{conntrack, masters};
use crate::network::Family;
use crate::network::nft::{Object, Tuple};
use crate::network::testing::{service, slice};
use crate::support::endpoint;

/// The translation on node `n1` in zone `z1`, which does not reach 10.0.0.99.
pub(super) fn translated(service: &Service, endpoints: &[Value]) -> Translation {
    let locality = Locality {
        node: "n1",
        zone: Some("z1"),
        node_ips: &[],
        published: &[Ipv4Addr::new(192, 0, 2, 1).into()],
        serves_dns: true,
        unreachable: &BTreeSet::from([Ipv4Addr::new(10, 0, 0, 99).into()]),
    };
    let slices = [slice("web", endpoints)];
    translate(service, &slices, &BTreeSet::new(), &locality)
}

pub(super) fn set_numbered(ruleset: &mut Ruleset, n: u32, endpoints: u32) {
    let spec = json!({ "clusterIP": Ipv4Addr::from(0x0a60_0100 + n) });
    let address = |index| Ipv4Addr::from(0x0a80_0000 + n * 16 + index);
    let endpoints = Vec::from_iter((0..endpoints).map(|index| endpoint(address(index), "n2")));
    let frontends = translated(&service("web", spec), &endpoints).frontends;
    ruleset.set(&Key::new("default", &format!("s{n}")), None, &frontends);
}

/// Adds Services with five endpoints each.
pub(super) fn fill(ruleset: &mut Ruleset, count: u32) {
    (0..count).for_each(|n| set_numbered(ruleset, n, 5));
}

fn web(mut spec: Value) -> Service {
    spec["clusterIP"] = "10.96.0.80".into();
    service("web", spec)
}

/// Endpoint 10.0.0.N with one more field.
fn numbered(n: u8, node: &str, field: &str, value: Value) -> Value {
    let mut endpoint = endpoint(format!("10.0.0.{n}"), node);
    endpoint[field] = value;
    endpoint
}

/// The numbers of the endpoints behind the cluster IP.
fn selected(spec: Value, endpoints: &[Value]) -> Vec<u8> {
    let frontends = translated(&web(spec), endpoints).frontends;
    let number = |it: &SocketAddr| it.ip().to_string()["10.0.0.".len()..].parse().unwrap();
    let backend = frontends.values().next().unwrap();
    backend.endpoints.iter().map(number).collect()
}

#[test]
fn a_forwarding_service_takes_only_the_nodes_own_address() {
    let mut service = web(json!({ "type": "LoadBalancer" }));
    let ingress = json!([{ "ip": "192.0.2.1" }, { "ip": "192.0.2.2" }]);
    service.status = client::from_value(json!({ "loadBalancer": { "ingress": ingress } })).ok();
    let addresses = |service: &Service| {
        let frontends = translated(service, &[]).frontends;
        Vec::from_iter(frontends.keys().map(|one| one.address.to_string()))
    };
    assert_eq!(
        addresses(&service),
        ["10.96.0.80", "192.0.2.1", "192.0.2.2"]
    );
    let annotation = (client::announcement::FORWARDS_FOR.into(), "other".into());
    service.metadata.annotations = Some([annotation].into());
    assert_eq!(addresses(&service), ["10.96.0.80", "192.0.2.1"]);
}

#[test]
fn unreachable_endpoints_serve_only_if_no_other_can() {
    let in_zone =
        |n, node, zone| numbered(n, node, "hints", json!({ "forZones": [{ "name": zone }] }));
    let unready = |serving: bool| {
        let state = json!({ "ready": false, "serving": serving, "terminating": true });
        numbered(1, "n3", "conditions", state)
    };
    for (policy, other, expected) in [
        ("Cluster", in_zone(1, "n3", "z1"), vec![1]),
        ("Cluster", in_zone(1, "n3", "z2"), vec![1]),
        ("Cluster", unready(true), vec![1]),
        ("Cluster", unready(false), vec![99]),
        ("Local", in_zone(1, "n3", "z1"), vec![]),
        ("Local", in_zone(1, "n1", "z1"), vec![1]),
    ] {
        let spec = json!({ "internalTrafficPolicy": policy });
        assert_eq!(selected(spec, &[in_zone(99, "n2", "z1"), other]), expected);
    }
}

#[test]
fn terminating_endpoints_serve_only_if_none_is_ready() {
    let with = |n, node, [ready, serving, terminating]: [bool; 3]| {
        let state = json!({ "ready": ready, "serving": serving, "terminating": terminating });
        numbered(n, node, "conditions", state)
    };
    let endpoints = [
        with(1, "n2", [true, true, false]),
        with(2, "n1", [false, true, true]),
        with(3, "n2", [false, true, true]),
        with(4, "n1", [false, false, true]),
        with(5, "n1", [false, false, false]),
    ];
    assert_eq!(selected(json!({}), &endpoints), [1]);
    assert_eq!(selected(json!({}), &endpoints[1..]), [2, 3]);
    assert_eq!(selected(json!({}), &endpoints[3..]), [0; 0]);
    let local = json!({ "internalTrafficPolicy": "Local" });
    assert_eq!(selected(local, &endpoints), [2]);
    let checked = web(json!({ "healthCheckNodePort": 30081 }));
    let check = translated(&checked, &endpoints).health_check;
    assert_eq!(check, Some((30081, 0)));
}

#[test]
fn hints_count_if_all_have_them_and_one_matches() {
    let hinted = |n, zone: &str, node: Option<&str>| {
        let nodes = node.map(|name| [json!({ "name": name })]);
        let hints = json!({ "forZones": [{ "name": zone }], "forNodes": nodes });
        numbered(n, "n2", "hints", hints)
    };
    let select = |endpoints: &[Value]| selected(json!({}), endpoints);
    let (here, near) = (hinted(1, "z1", Some("n1")), hinted(2, "z1", Some("n2")));
    let far = hinted(3, "z2", Some("n3"));
    assert_eq!(select(&[here.clone(), near.clone(), far.clone()]), [1]);
    assert_eq!(select(&[near.clone(), far.clone()]), [2]);
    let zone_only = hinted(4, "z2", None);
    assert_eq!(select(&[here.clone(), near, zone_only.clone()]), [1, 2]);
    assert_eq!(select(&[far, zone_only]), [3, 4]);
    assert_eq!(select(&[here, endpoint("10.0.0.5", "n2")]), [1, 5]);
}

#[test]
fn some_services_are_left_to_others() {
    for label in ["service-proxy-name", "headless"] {
        let mut service = web(json!({}));
        let label = format!("service.kubernetes.io/{label}");
        service.metadata.labels = Some([(label, "x".into())].into());
        assert_eq!(translated(&service, &[]), Translation::default());
    }
    let headless = service("web", json!({ "clusterIP": "None" }));
    assert_eq!(translated(&headless, &[]), Translation::default());
}

#[test]
fn only_well_formed_virtual_ips_become_frontends() {
    let mut service = web(json!({
        "type": "LoadBalancer",
        "ports": [{ "port": 80 }, { "port": 70000 }, { "port": 81, "protocol": "tcp }" }],
        "externalIPs": ["198.51.100.1; flush ruleset", "0.0.0.0", "2001:db8::1"],
        "loadBalancerSourceRanges": ["everyone"],
    }));
    let ingress = json!([{ "ip": "198.51.100.2" }, { "ip": "198.51.100.3", "ipMode": "Proxy" }]);
    let status = json!({ "loadBalancer": { "ingress": ingress } });
    service.status = client::from_value(status).unwrap();
    let frontends = translated(&service, &[]).frontends;
    let summary = frontends.iter().map(|(frontend, backend)| {
        let ranges = backend.source_ranges.as_ref().map(|ranges| ranges.len());
        format!("{}:{} {ranges:?}", frontend.address, frontend.port)
    });
    let expected = ["10.96.0.80:80 None", "198.51.100.2:80 Some(0)"];
    assert_eq!(Vec::from_iter(summary), expected);
}

#[test]
fn the_dns_address_is_not_translated() {
    let ports = json!([{ "port": 53 }, { "name": "metrics", "port": 9153 }]);
    let mut dns = web(json!({ "ports": ports }));
    dns.metadata.namespace = Some("kube-system".into());
    dns.metadata.name = Some("kube-dns".into());
    let frontends = translated(&dns, &[]).frontends;
    let kinds = Vec::from_iter(frontends.values().map(|backend| backend.kind));
    assert_eq!(kinds, [Kind::ClusterDns, Kind::ClusterIp]);
}

#[test]
fn a_huge_service_is_cut_but_keeps_its_cluster_ip() {
    let addresses = |base: u32, count| (0..count).map(move |n| Ipv4Addr::from(base + n));
    let external = Vec::from_iter(addresses(0xc612_0000, 30_000));
    let endpoints = Vec::from_iter(addresses(0x0a80_0000, 1000).map(|it| endpoint(it, "n2")));
    let translation = translated(&web(json!({ "externalIPs": external })), &endpoints);
    let backends = || translation.frontends.values();
    assert!(translation.is_truncated);
    assert!(backends().map(|it| it.endpoints.len()).sum::<usize>() <= 100_000);
    assert!(backends().any(|it| it.kind == Kind::ClusterIp && !it.endpoints.is_empty()));
}

#[test]
fn the_older_service_holds_a_contested_address_until_it_is_deleted() {
    let mut ruleset = Ruleset::new(Family::V4);
    let mut claim = |n: u8, second, external: &str| {
        let spec = json!({ "clusterIP": format!("10.96.0.{n}"), "externalIPs": [external] });
        let endpoints = [endpoint(format!("10.0.0.{n}"), "n2")];
        let frontends = translated(&service("web", spec), &endpoints).frontends;
        let created = Timestamp::from_second(second).ok();
        ruleset.set(&Key::new("default", &format!("s{n}")), created, &frontends)
    };
    assert_eq!(claim(1, 20, "198.51.100.1"), None);
    assert_eq!(
        claim(2, 10, "198.51.100.1"),
        Some(Key::new("default", "s1"))
    );
    claim(3, 0, "10.96.0.1");
    let added = ruleset.take_changes().added;
    assert!(added.contains(&slot(0, "198.51.100.1", "10.0.0.2")));
    assert!(added.contains(&slot(0, "10.96.0.1", "10.0.0.1")));
    assert!(!added.contains(&slot(0, "198.51.100.1", "10.0.0.1")));

    ruleset.set(&Key::new("default", "s2"), None, &BTreeMap::new());
    assert_eq!(
        ruleset.take_changes().added,
        [slot(0, "198.51.100.1", "10.0.0.1")]
    );
}

/// The element that leads from port 80 of `frontend` to `endpoint`.
fn slot(n: u8, frontend: &str, endpoint: &str) -> Object {
    let key = Tuple::default().address(frontend.parse().unwrap()).port(80);
    let endpoint = SocketAddr::new(endpoint.parse().unwrap(), 8080);
    Object::element(
        &format!("services-tcp-slot-{n}"),
        key,
        Some(endpoint.into()),
    )
}

#[test]
fn a_diff_does_not_depend_on_the_other_services() {
    let changes = [10, 2000].map(|count| {
        let mut ruleset = Ruleset::new(Family::V4);
        fill(&mut ruleset, count);
        ruleset.reload(&Ranges::default());
        [5, 6, 5].map(|endpoints| {
            set_numbered(&mut ruleset, 3, endpoints);
            ruleset.take_changes()
        })
    });
    assert_eq!(changes[0], changes[1]);
    let [unchanged, grown, shrunk] = &changes[0];
    assert!(unchanged.added.is_empty() && unchanged.removed.is_empty());
    assert!(grown.added.contains(&slot(5, "10.96.1.3", "10.128.0.53")));
    assert!(!grown.added.contains(&slot(4, "10.96.1.3", "10.128.0.52")));
    assert_eq!(shrunk.removed, grown.added);
}

#[test]
fn subnets_and_node_addresses_overlap_a_service_range() {
    let range = "10.96.0.0/12".parse().unwrap();
    let overlaps = |assigned: &str| {
        let node_ips = [[10, 100, 0, 9].into()];
        Overlap::new(&[assigned.parse().unwrap()], &node_ips, &[range]).affects(&range)
    };
    assert!(
        ["10.100.0.2/24", "10.0.0.2/8", "10.100.0.9/32"]
            .into_iter()
            .all(overlaps)
    );
    assert!(
        !["10.90.0.2/24", "10.96.0.80/32", "fd00::1/8"]
            .into_iter()
            .any(overlaps)
    );
}

#[test]
fn only_flows_to_endpoints_that_do_not_serve_are_stale() {
    let address = |text: &str| text.parse::<SocketAddr>().unwrap();
    let serving = ["10.96.0.80:80", "0.0.0.0:30080"].map(|text| {
        let frontend = Frontend {
            address: address(text).ip(),
            protocol: Protocol::Udp,
            port: address(text).port(),
        };
        (frontend, [address("10.0.0.1:8080")].into())
    });
    let (serving, node) = (serving.into(), [[192, 168, 7, 1].into()].into());
    let is_stale = |to, from| conntrack::is_stale(&serving, &node, address(to), address(from));
    assert!(!is_stale("10.96.0.80:80", "10.0.0.1:8080"));
    assert!(is_stale("10.96.0.80:80", "10.0.0.1:9090"));
    assert!(is_stale("10.96.0.80:80", "10.96.0.80:80"));
    assert!(!is_stale("10.96.0.81:80", "10.0.0.2:8080"));
    assert!(is_stale("192.168.7.1:30080", "10.0.0.2:8080"));
    assert!(!is_stale("192.168.7.2:30080", "192.168.7.2:30080"));
}

#[test]
fn the_last_masters_are_never_excluded() {
    let set = |hosts: &[u8]| -> BTreeSet<SocketAddr> {
        hosts
            .iter()
            .map(|n| ([10, 0, 0, *n], 6443).into())
            .collect()
    };
    let all = set(&[1, 2, 3]);
    assert_eq!(masters::excluded(&all, &set(&[1, 3, 9])), set(&[1, 3]));
    assert_eq!(masters::excluded(&all, &all), set(&[]));
}

#[test]
fn the_conntrack_table_follows_the_cpus_within_its_bounds() {
    let mut settings = Config::new("n").conntrack;
    let sizes = [1, 8, 64].map(|cores| conntrack::table_size(&settings, cores));
    assert_eq!(sizes, [131_072, 262_144, 1_048_576]);
    settings.min = 4_000_000;
    assert_eq!(conntrack::table_size(&settings, 64), 4_000_000);
    settings.max_per_core = 0;
    assert_eq!(conntrack::table_size(&settings, 64), 0);
}

#[test]
fn node_port_ranges_restrict_only_their_family() {
    let addresses = NodePortAddresses::Within(vec!["192.0.2.7/24".parse().unwrap()]);
    let served = ["192.0.2.1", "198.51.100.1", "fd00::1"]
        .map(|ip| super::node_ports::is_served(&addresses, ip.parse().unwrap(), &[]));
    assert_eq!(served, [true, false, true]);
}

#[test]
fn only_lasting_silence_beside_a_live_master_ends_connections() {
    use masters::Outcome::{Accepted, Failed, Silent};
    let first = SocketAddr::from(([10, 0, 0, 1], 6443));
    let second = SocketAddr::from(([10, 0, 0, 2], 6443));
    let mut silent = masters::SilentProbes::default();
    let steps = [
        (9, Failed, Accepted, vec![]),
        (9, Silent, Silent, vec![]),
        (3, Silent, Accepted, vec![]),
        (1, Accepted, Accepted, vec![]),
        (3, Silent, Accepted, vec![]),
        (1, Silent, Accepted, vec![first]),
        (9, Silent, Accepted, vec![]),
    ];
    for (step, (rounds, of_first, of_second, lost)) in steps.into_iter().enumerate() {
        for _ in 0..rounds {
            let round = [(first, of_first), (second, of_second)];
            assert_eq!(silent.record(&round), lost, "step {step}");
        }
    }
}
