//! One installed cluster through a webhook, power cuts and a rotation.

use std::fs;

use super::webhook;
use crate::drills::{Host, bed};
use crate::support::{Kubectl, eventually, until};

const VIP: &str = "10.0.0.100";

#[test]
fn a_webhook_behind_nat_works_through_power_cuts_and_a_rotation() {
    bed(|bed| {
        let [mut masters @ .., mut node] = bed.hosts(["m1", "m2", "m3", "n1:nat"]);
        install(&masters, &node);
        webhook::install(&masters[0], &node);
        assert_all_reach(&masters, &node);
        assert_no_direct_path(&masters[0], &node);
        lose_the_holder(&mut masters, &node);
        rotate(&masters, &node);
        reboot(&masters[0], &mut node);
        assert_all_reach(&masters, &node);
        until("the cluster is healthy", || {
            masters[0].succeeds("trireme status")
        });
    });
}

/// Two masters are outside the pod network, and the third is also a node.
fn install([m1, m2, m3]: &[Host; 3], node: &Host) {
    m1.sh(&format!(
        "trireme init --address {} --vip {VIP} --start",
        m1.address
    ));
    m2.join_master(m1, "--start");
    m3.join_master(m1, "--node --start");
    node.sh(&format!("{} --start", m1.sh("trireme token create").trim()));
    m1.wait_voters(3);
    let ready = r#"{.items[*].status.conditions[?(@.type=="Ready")].status}"#;
    assert_eq!(
        m1.kubectl().path(&["nodes", "m3", "n1"], ready),
        "True True"
    );
}

/// kubectl with a master's credentials, for the API server at an address.
fn kubectl_at(master: &Host, address: &str) -> Kubectl {
    let server = format!("--server=https://{address}:6443");
    master.kubectl().with(&[&server, "--request-timeout=10s"])
}

fn assert_all_reach(masters: &[Host], node: &Host) {
    for master in masters {
        webhook::assert_reached(&kubectl_at(master, &master.address), node);
    }
}

fn assert_no_direct_path(master: &Host, node: &Host) {
    let pod = master.kubectl().path(&["pod", "hook"], "{.status.podIP}");
    for (address, port) in [(&pod, 8443), (&node.address, 10250)] {
        let connect = format!("timeout 2 bash -c ': </dev/tcp/{address}/{port}'");
        until("the node itself connects", || node.succeeds(&connect));
        master.fails(&connect);
    }
}

fn lose_the_holder(masters: &mut [Host; 3], node: &Host) {
    let holds = |master: &Host| master.sh("ip address").contains(VIP);
    let holder = eventually("a master holds the virtual IP", || {
        masters.iter().position(holds)
    });
    masters[holder].power_off();
    let kubectl = kubectl_at(&masters[(holder + 1) % 3], VIP);
    webhook::assert_reached(&kubectl, node);
    kubectl.must(&["create", "secret", "generic", "meanwhile"]);

    let former = &mut masters[holder];
    former.power_on();
    let kubectl = kubectl_at(former, &former.address);
    kubectl.shows(
        &["secret", "meanwhile"],
        "{.metadata.labels.seen-on}",
        &node.name,
    );
    webhook::assert_reached(&kubectl, node);
}

fn rotate(masters: &[Host; 3], node: &Host) {
    let ca = || fs::read_to_string(masters[1].path("/etc/trireme/pki/api-ca.crt")).unwrap();
    let (m1, previous) = (&masters[0], ca());
    m1.sh("trireme certs rotate");
    // It refuses until the nodes have followed, which takes up to a minute.
    m1.sh("timeout 180 sh -c 'until trireme certs retire; do sleep 2; done'");
    assert!(!ca().contains(previous.trim()));
    assert_all_reach(masters, node);
    assert_restarts(m1, "0");
}

fn reboot(master: &Host, node: &mut Host) {
    let boot_id = "cat /proc/sys/kernel/random/boot_id";
    let before = node.sh(boot_id);
    node.power_off();
    node.power_on();
    let after = node.sh(boot_id);
    assert_ne!(before, after);
    master.kubectl().shows(
        &["node", &node.name],
        "{.status.nodeInfo.bootID}",
        after.trim(),
    );
    assert_restarts(master, "1");
}

#[track_caller]
fn assert_restarts(master: &Host, count: &str) {
    let restarts = "{.status.containerStatuses[0].restartCount}";
    master.kubectl().shows(&["pod", "hook"], restarts, count);
}
