//! The compiler without a kernel: the size of changes, and the cases that fail closed.

use network_policy::{Flow, NamedPort, Protocol, State};
use serde_json::json;

use super::flows::Checker;
use super::layout::{Settings, TABLE};
use super::namespace::MAX_SETS;
use super::ruleset::{Input, Ruleset};
use super::testing::{World, admit, app, changes, ip, network};
use crate::network::nft::Transaction;

const CLIENT_0: &str = "10.245.0.0";
const SERVER_0: &str = "10.244.1.100";
const SERVER_1: &str = "10.244.1.101";

fn load(world: &World, state: &State) -> Ruleset {
    let network = network();
    let settings = Settings::new(&network, &world.local, false);
    let input = Input::new(state, &world.local, &network.nodes);
    Ruleset::load(&settings, &input, &mut Transaction::new(TABLE))
}

/// The transaction for an edit, and whether flows must be checked after it.
fn edit(mut world: World, change: fn(&mut World)) -> (Transaction<'static>, bool) {
    let before = world.state();
    let mut ruleset = load(&world, &before);
    change(&mut world);
    let (after, mut transaction) = (world.state(), Transaction::new(TABLE));
    ruleset.peers.note(&changes(&before, &after));
    let may_deny = ruleset.update(
        &Input::new(&after, &world.local, &network().nodes),
        &mut transaction,
    );
    (transaction, may_deny)
}

fn allows(ruleset: &Ruleset, source: &str, destination: &str) -> bool {
    let flow = Flow {
        source: ip(source),
        destination: ip(destination),
        protocol: Some(Protocol::Tcp),
        port: 80,
    };
    Checker::new(ruleset, [ip("10.244.1.1")].into()).allows(&flow)
}

#[test]
fn the_size_of_a_change_does_not_depend_on_the_rest() {
    let edits: [fn(&mut World); 3] = [
        |world| world.set("x", "p0", admit("server0", "client0", 81)),
        |world| world.remote[0].addresses[0] = ip("10.246.0.1"),
        |world| world.set("x", "p0", admit("server0", "client1", 80)),
    ];
    for change in edits {
        let [small, large] =
            [(10, 2), (200, 20)].map(|(n, each)| edit(World::numbered(n, each), change));
        assert!(!small.0.is_empty() && small.1);
        assert_eq!(small.0.size_bytes(), large.0.size_bytes());
    }
}

#[test]
fn a_policy_without_local_pods_is_not_loaded() {
    let (transaction, _) = edit(World::numbered(2, 2), |world| {
        world.set("x", "other", admit("client0", "server0", 80))
    });
    assert!(transaction.is_empty());
}

#[test]
fn a_new_peer_needs_no_check_of_flows() {
    let (transaction, may_deny) = edit(World::numbered(2, 2), |world| {
        world.remote[0].addresses.push(ip("10.246.0.1"))
    });
    assert!(!transaction.is_empty() && !may_deny);
}

#[test]
fn an_oversized_namespace_is_isolated_alone() {
    let mut world = World::numbered(2, 1);
    world.local[1].pod.namespace = "y".into();
    let peers = Vec::from_iter((0..=MAX_SETS / 2).map(|n| app(&n.to_string())));
    world.set(
        "y",
        "huge",
        json!({ "podSelector": {}, "ingress": [{ "from": peers }, {}] }),
    );
    let ruleset = load(&world, &world.state());
    let cause = "its policies need 4098 address sets on this node; the limit is 4096";
    assert_eq!(
        Vec::from_iter(ruleset.rejected()),
        [("y".to_owned(), cause.to_owned())]
    );
    assert!(allows(&ruleset, CLIENT_0, SERVER_0));
    assert!(!allows(&ruleset, CLIENT_0, SERVER_1) && !allows(&ruleset, SERVER_1, CLIENT_0));
}

#[test]
fn unknown_policies_and_ambiguous_addresses_fail_closed() {
    let mut world = World::numbered(2, 1);
    assert!(allows(&load(&world, &world.state()), SERVER_0, CLIENT_0));
    let uncovered = load(&world, &State::default());
    assert!(!allows(&uncovered, SERVER_0, CLIENT_0));
    assert!(
        allows(&uncovered, "10.244.1.1", SERVER_0),
        "the node's probes"
    );
    world.local[1].pod.addresses = vec![ip(SERVER_0)];
    assert!(!allows(&load(&world, &world.state()), SERVER_0, CLIENT_0));
}

#[test]
fn a_flow_to_a_named_port_stays_open() {
    let mut world = World::numbered(1, 1);
    let port = NamedPort {
        protocol: Protocol::Tcp,
        name: "web".into(),
    };
    world.remote[0].ports.push((port, 80));
    let rule = json!({ "to": [app("client0")], "ports": [{ "port": "web" }] });
    world.set("x", "p0", json!({ "podSelector": {}, "egress": [rule] }));
    let ruleset = load(&world, &world.state());
    assert!(allows(&ruleset, SERVER_0, CLIENT_0));
    assert!(!allows(&ruleset, SERVER_0, "10.245.0.1"));
}
