//! The machine provider of `trireme dev`.

use crate::support::{Dev, must, port_base, refused, until};

#[test]
fn local_machines_are_created_once_resumed_powered_off_and_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let base = port_base().to_string();
    let dev = Dev::run(
        dir.path(),
        &[
            "--masters=1",
            "--hollow=1",
            "--machine-provider",
            "--port-base",
            &base,
        ],
    );
    let kubectl = dev.kubectl();
    let command = |line: &'static str| {
        let data = ["--data", dir.path().to_str().unwrap()];
        Vec::from_iter(["dev"].into_iter().chain(line.split(' ')).chain(data))
    };
    let run = |line| must(&command(line));
    for _ in 0..2 {
        run("machine create web-a --labels disk=ssd --taints db=x:NoSchedule");
    }
    kubectl.shows(
        &["nodes", "-l", "disk=ssd"],
        r#"{.items[*].spec.taints[?(@.key=="db")].value}"#,
        "x",
    );
    assert!(refused(&command("machine create web-b --labels disk")).contains("KEY=VALUE"));
    dev.stop();

    let dev = Dev::run(dir.path(), &[]);
    until("the master has called its provider", || {
        kubectl
            .must(&["get", "--raw", "/metrics"])
            .contains(r#"provider="local",operation="list",result="success""#)
    });
    assert_eq!(run("machine list"), "node-1\nweb-a\n");
    assert!(refused(&command("machine power-off web-a --epoch 1")).contains("later leader"));
    for (line, state) in [
        ("status", "on"),
        ("machine power-off web-a", "off"),
        ("start web-a", "on"),
    ] {
        run(line);
        assert_eq!(run("machine power-state web-a").trim(), state);
    }
    assert!(refused(&command("machine delete node-1")).contains("did not create"));
    for _ in 0..2 {
        run("machine delete web-a");
    }
    assert!(refused(&command("machine power-state web-a")).contains("no machine"));
    assert!(!dir.path().join("node-101").exists());

    // It takes the same unit, and needs another certificate.
    run("machine create web-c");
    until("the next node registers", || {
        kubectl.succeeds(&["get", "node", "web-c"])
    });
    dev.stop();
}
