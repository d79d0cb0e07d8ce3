//! The format level of a store: finalizing it, and clients that try to change it.

use std::fs;

use serde_json::Value;

use crate::support::{Dev, must, refused, until};

#[test]
fn finalizing_needs_every_member_and_is_final() {
    let dir = tempfile::tempdir().unwrap();
    let (dev, _) = Dev::of_three(dir.path());
    let json = |command: &[&str]| -> Value {
        let output = must(&[command, &["-o", "json", "--data", dev.data()]].concat());
        serde_json::from_str(&output).unwrap()
    };
    let format = |master: u16| {
        let file = dir
            .path()
            .join(format!("master-{master}/data/identity.json"));
        serde_json::from_slice::<Value>(&fs::read(file).unwrap()).unwrap()["format"].clone()
    };
    let status = json(&["status"]);
    let version = must(&["--version"]);
    for member in status["members"].as_array().unwrap() {
        let release = member["release"].as_str().unwrap();
        assert_eq!(version.trim(), format!("trireme {release}"));
    }
    assert_eq!(status["upgrade"]["formatLevel"], 6);

    let finalize = ["upgrade", "finalize", "--data", dev.data()];
    must(&["dev", "stop", "master-3", "--data", dev.data()]);
    // Its directory becomes that of an earlier release.
    let path = dir.path().join("master-3/data/identity.json");
    let identity = fs::read_to_string(&path).unwrap();
    fs::write(path, identity.replace("\"format\": 6", "\"format\": 1")).unwrap();
    let error = refused(&finalize);
    assert!(error.contains("master-3 is unreachable"), "{error}");
    assert_eq!(json(&["upgrade", "status"])["formatLevel"], 3);
    assert_eq!([1, 2, 3].map(format), [6, 6, 1]);

    must(&["dev", "start", "master-3", "--data", dev.data()]);
    until("all members respond", || {
        json(&["upgrade", "status"])["canFinalize"] == true
    });
    must(&finalize);
    assert_eq!([1, 2, 3].map(format), [6, 6, 6]);
    must(&finalize);

    let etcdctl = dev.etcdctl();
    etcdctl.refused(&["put", "/trireme/format-level", "5"]);
    etcdctl.must(&["del", "", "--prefix"]);
    let level = etcdctl.must(&["get", "/trireme/format-level", "--print-value-only"]);
    assert_eq!(level.trim(), "6");
    assert_eq!([1, 2, 3].map(format), [6, 6, 6]);
}
