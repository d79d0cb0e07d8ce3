//! The table without traffic: restoration, rejection by the kernel, and `nft`'s view of it.

use std::time::Duration;

use network_policy::Member;
use tokio::time::timeout;

use super::Enforcer;
use crate::policy::kernel::testing::{World, admit, ip};
use crate::support::Host;

const LIST: &str = "nft --stateless list table inet trireme-policy";

/// An administrator's saved ruleset must load at boot, when the pods' links do not exist.
pub(super) async fn assert_restorable(host: &Host) {
    host.sh(&format!(
        r#"saved=$({LIST}); echo "$saved" | unshare --net nft -f -"#
    ))
    .await;
}

/// Regardless of order.
async fn content(host: &Host) -> Vec<String> {
    let listing = host.sh(LIST).await;
    let mut parts = Vec::from_iter(
        listing
            .split(['\n', ',', '{', '}'])
            .map(|it| it.trim().to_owned()),
    );
    parts.retain(|part| !part.is_empty());
    parts.sort();
    parts
}

#[tokio::test]
async fn changes_by_other_programs_are_undone() {
    let (host, world) = (Host::new().await, World::numbered(3, 2));
    let mut enforcer = Enforcer::new(&host).await;
    // The table is the result of an update, which must equal a full load.
    enforcer.apply(&host, &World::numbered(5, 1)).await;
    enforcer.apply(&host, &world).await;
    println!("{}", host.sh(LIST).await);
    let expected = content(&host).await;
    for edit in [
        "flush ruleset",
        "insert rule inet trireme-policy forward accept",
        "delete element inet trireme-policy ingress-ip { 10.244.1.100 }",
        "add chain inet trireme-policy input { policy drop; }",
        "add table inet trireme-policy { flags dormant; }",
    ] {
        host.sh(&format!("nft '{edit}'")).await;
        let mut kernel = enforcer.kernel.clone().lock_owned().await;
        let noticed = async move { timeout(Duration::from_secs(60), kernel.damaged()).await };
        host.run(noticed).await.expect(edit);
        enforcer.apply(&host, &world).await;
        assert_eq!(content(&host).await, expected, "{edit}");
    }
}

#[tokio::test]
async fn a_restart_keeps_the_base_chains_attached() {
    let (host, world) = (Host::new().await, World::numbered(3, 2));
    let mut handles = Vec::new();
    for _ in 0..2 {
        Enforcer::new(&host).await.apply(&host, &world).await;
        handles.push(
            host.sh("nft --handle list ruleset | grep -E '^table|chain forward'")
                .await,
        );
    }
    assert_eq!(handles[0], handles[1]);
}

#[tokio::test]
async fn a_namespace_that_the_kernel_rejects_is_isolated_alone() {
    let (host, mut world) = (Host::new().await, World::numbered(2, 1));
    let mut enforcer = Enforcer::new(&host).await;
    world.local[1].pod.namespace = "y".into();
    enforcer.apply(&host, &world).await;
    world.set("x", "p0", admit("server0", "client0", 81));
    world.set("y", "p1", admit("server1", "client1", 82));
    let mut state = world.state();
    // A member with a port does not fit a set of addresses.
    let (id, _) = world.policies["p1"].sets().pop_first().unwrap();
    state.sets.insert(
        id,
        [Member {
            address: ip("10.1.1.1"),
            port: Some(1),
        }]
        .into(),
    );
    enforcer.apply_state(&host, &world, state).await;
    let rejected = enforcer.kernel.lock().await.rejected();
    assert!(
        rejected.len() == 1 && rejected["y"].contains("the kernel rejects"),
        "{rejected:?}"
    );
    let listing = host.sh(LIST).await;
    assert!(
        listing.contains("dport 81") && !listing.contains("dport 82"),
        "{listing}"
    );
    assert!(listing.contains(r#""veth1" : goto pods-"#), "{listing}");

    world.set("y", "p1", admit("server1", "client1", 83));
    enforcer.apply(&host, &world).await;
    assert!(enforcer.kernel.lock().await.rejected().is_empty());
    assert!(host.sh(LIST).await.contains("dport 83"));
}

#[tokio::test]
#[ignore = "a measurement: prints the cost of a change among 10 and among 200 policies"]
async fn measure_one_change() {
    for (policies, addresses_each) in [(10, 1), (200, 250)] {
        let (host, mut world) = (Host::new().await, World::numbered(policies, addresses_each));
        let mut enforcer = Enforcer::new(&host).await;
        let load = enforcer.apply(&host, &world).await;
        let (mut edits, mut moves) = (Vec::new(), Vec::new());
        for n in 1..=15 {
            world.set("x", "p0", admit("server0", "client0", u16::from(n)));
            edits.push(enforcer.apply(&host, &world).await);
            world.remote[0].addresses[0] = [10_u8, 246, 0, n].into();
            moves.push(enforcer.apply(&host, &world).await);
        }
        edits.sort();
        moves.sort();
        println!(
            "{policies} policies: load {load:?}, policy {:?}, address {:?}",
            edits[7], moves[7]
        );
    }
}
