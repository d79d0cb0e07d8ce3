//! `trireme status` from a healthy cluster to one without any master.

use std::fs;

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::support::{Dev, eventually, must, signal, text, trireme};

/// Waits for a verdict, checks its exit code, and returns the output.
#[track_caller]
fn opens_with(cluster: &[&str], verdict: &str, code: i32) -> String {
    let output = eventually(verdict, || {
        let output = trireme(&["status"]).args(cluster).output().unwrap();
        text(&output.stdout).starts_with(verdict).then_some(output)
    });
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    text(&output.stdout)
}

#[test]
fn the_verdict_follows_a_cluster_through_an_outage() {
    let (dir, laptop) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let dev = Dev::with_nodes(dir.path(), 1);
    let cluster = ["--data", dev.data()];
    let healthy = opens_with(&cluster, "Healthy: the store has a quorum (3 of 3", 0);
    assert!(healthy.contains("1 of 1 nodes are ready"), "{healthy}");
    assert_eq!(healthy.matches("\nmember https://").count(), 3, "{healthy}");

    let conditions =
        ["NetworkUnavailable", "Ready"].map(|it| json!({ "type": it, "status": "True" }));
    let cut = json!({
        "apiVersion": "v1", "kind": "Node", "metadata": { "name": "cut" },
        "status": { "conditions": conditions },
    });
    dev.kubectl().apply(&cut.to_string());
    let warning = opens_with(
        &cluster,
        "Warning: 2 of 2 nodes are ready, but the network",
        0,
    );
    assert!(warning.contains("trireme explain node cut"), "{warning}");
    dev.kubectl().must(&["delete", "node", "cut"]);

    let conditions = ["DiskPressure", "Ready"].map(|it| json!({ "type": it, "status": "True" }));
    let full = json!({
        "apiVersion": "v1", "kind": "Node", "metadata": { "name": "full" },
        "status": { "conditions": conditions },
    });
    dev.kubectl().apply(&full.to_string());
    let strict = [&cluster[..], &["--strict"]].concat();
    let warning = opens_with(&strict, "Warning: the store has a quorum", 1);
    assert!(warning.contains("DiskPressure (1: full)"), "{warning}");
    dev.kubectl().must(&["delete", "node", "full"]);

    dev.kubectl()
        .apply("apiVersion: v1\nkind: Node\nmetadata: {name: silent}");
    opens_with(&cluster, "Warning: 1 of 2 nodes are ready", 0);
    let output = trireme(&["status", "-o", "json"]).args(cluster).output();
    let document: Value = serde_json::from_slice(&output.unwrap().stdout).unwrap();
    assert_eq!(document["nodes"]["notReady"], json!(["silent"]));
    assert_eq!(document["quorum"]["voters"], 3);
    let log = fs::read_to_string(dir.path().join("master-1/log")).unwrap();
    assert!(!log.contains("handshake"), "{log}");

    // A frozen master is as silent as one behind a partition.
    for master in [1, 2] {
        signal(dev.pid(master).unwrap(), Signal::SIGSTOP);
    }
    let cut = opens_with(&cluster, "Unavailable: no quorum is reachable", 1);
    assert!(cut.contains("on master-1 or master-2"), "{cut}");
    dev.kill(1);
    dev.kill(2);
    let lost = opens_with(
        &cluster,
        "Unavailable: the store has lost its quorum (1 of 3 voters up, 2 needed)\n  Not running: master-1, master-2.",
        1,
    );
    for part in ["trireme dev start", "trireme recover", "NODES (LAST KNOWN)"] {
        assert!(lost.contains(part), "{lost}");
    }
    let copy = laptop.path().join("kubeconfig");
    fs::copy(dir.path().join("kubeconfig"), &copy).unwrap();
    let api = ["--kubeconfig", copy.to_str().unwrap()];
    opens_with(
        &api,
        "Unavailable: no API server that responds reaches a quorum",
        1,
    );

    must(&["dev", "start", "master-1", "--data", dev.data()]);
    opens_with(&cluster, "Degraded: the store has a quorum (2 of 3", 1);
    dev.kill(1);
    dev.kill(3);
    opens_with(&cluster, "Unknown: ", 1);
}
