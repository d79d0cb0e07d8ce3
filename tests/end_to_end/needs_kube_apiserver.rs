//! Upstream's own API server, unmodified, on a store of three members. `KUBE_APISERVER` names its binary;
//! where it names none, these tests are counted as skipped (`deploy/skips.sh`).

mod apply;
mod parsing;
mod servers;
mod writes;

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use rcgen::KeyPair;

use crate::support::{Dev, Kubectl, Talk, eventually, must, until};

#[test]
fn nothing_is_lost_when_the_stores_leader_dies() {
    let dir = tempfile::tempdir().unwrap();
    let (store, port) = Dev::of_three(&dir.path().join("store"));
    let home = dir.path().join("server");
    let (server, kubectl) = set_up(&home, port, &store);

    let watch = Talk::start(kubectl.command(&["get", "configmaps", "--watch", "-o", "name"]));
    let mut written = Vec::new();
    for round in 1..=3 {
        let leader = leader(&store);
        for at in 0..6 {
            if at == 2 {
                store.kill(leader);
            }
            written.push(write(&kubectl, &format!("c-{round}-{at}")));
        }
        let name = format!("master-{leader}");
        must(&["dev", "start", &name, "--data", store.data()]);
    }
    let is_in = |names: &[String]| {
        for name in &written {
            assert!(names.contains(name), "{name} is missing: {names:#?}");
        }
    };
    // Who watched was told of everything, through every change of leader.
    is_in(&watch.read_to(written.last().unwrap()));

    // Another process has only what the store holds.
    drop(server);
    let _server = start(&home, port, &store);
    let list = ["get", "configmaps", "-o", "name"];
    until("the server serves again", || kubectl.succeeds(&list));
    let names = kubectl.must(&list);
    is_in(&names.lines().map(str::to_owned).collect::<Vec<_>>());
    store.stop();
}

/// Creates the files of a new server in `home`, starts it, and waits until it serves.
fn set_up(home: &Path, port: u16, store: &Dev) -> (Talk, Kubectl) {
    fs::create_dir(home).unwrap();
    let key = KeyPair::generate().unwrap();
    fs::write(home.join("tokens.key"), key.serialize_pem()).unwrap();
    fs::write(home.join("tokens.pub"), key.public_key_pem()).unwrap();
    let kubectl = administrator(home, port);
    let server = start(home, port, store);
    until("the server serves", || {
        kubectl.succeeds(&["get", "namespace", "default"])
    });
    (server, kubectl)
}

/// Starts the server on a port of loopback, with all of its files in `home`.
fn start(home: &Path, port: u16, store: &Dev) -> Talk {
    let program = std::env::var_os("KUBE_APISERVER");
    let program = program.expect("KUBE_APISERVER names upstream's API server");
    let mut log = File::options();
    let log = log.create(true).append(true).open(home.join("log"));
    let pki = store.dir.join("pki");
    let mut command = Command::new(program);
    for (flag, file) in [
        ("--cert-dir", &home.join("generated")),
        ("--token-auth-file", &home.join("tokens.csv")),
        ("--service-account-key-file", &home.join("tokens.pub")),
        (
            "--service-account-signing-key-file",
            &home.join("tokens.key"),
        ),
        ("--etcd-cafile", &pki.join("ca.crt")),
        ("--etcd-certfile", &pki.join("admin.crt")),
        ("--etcd-keyfile", &pki.join("admin.key")),
    ] {
        command.arg(flag).arg(file);
    }
    command
        .args(["--etcd-servers", &store.etcdctl().endpoints().join(",")])
        .args(["--bind-address", "127.0.0.1"])
        .args(["--secure-port", &port.to_string()])
        // Loopback is refused here, and nobody goes there.
        .args(["--advertise-address", "192.0.2.1"])
        .args(["--authorization-mode", "RBAC"])
        .args(["--service-cluster-ip-range", "10.96.0.0/16"])
        .args(["--service-account-issuer", "https://kubernetes.default.svc"])
        .stdin(Stdio::null())
        .stderr(log.unwrap());
    Talk::start(command)
}

/// kubectl for somebody who may do everything, and whom the server knows by a token.
fn administrator(home: &Path, port: u16) -> Kubectl {
    fs::write(home.join("tokens.csv"), "secret,admin,1,system:masters\n").unwrap();
    let kubeconfig = home.join("kubeconfig");
    fs::write(&kubeconfig, "").unwrap();
    let server = format!("--server=https://127.0.0.1:{port}");
    // The server made its own certificate.
    Kubectl::of(kubeconfig).with(&[&server, "--token=secret", "--insecure-skip-tls-verify"])
}

/// Which master leads, once all are up.
fn leader(store: &Dev) -> u16 {
    let etcdctl = store.etcdctl();
    until("all members serve", || {
        etcdctl.succeeds(&["endpoint", "health"])
    });
    let at = eventually("somebody leads", || {
        let status = etcdctl.json(&["endpoint", "status"]);
        let leads = |one: &serde_json::Value| {
            one["Status"]["header"]["member_id"] == one["Status"]["leader"]
        };
        status.as_array().unwrap().iter().position(leads)
    });
    u16::try_from(at).unwrap() + 1
}

/// Writes until the server says that it did; yields what that is called. An attempt whose answer was lost may
/// have written too, so each writes something else.
fn write(kubectl: &Kubectl, name: &str) -> String {
    let mut attempts = 0..;
    eventually("a write is acknowledged", || {
        let name = format!("{name}-{}", attempts.next()?);
        let done = kubectl.succeeds(&["create", "configmap", &name]);
        done.then(|| format!("configmap/{name}"))
    })
}
