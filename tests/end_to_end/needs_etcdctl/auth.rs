//! Users and roles through etcdctl: passwords, certificates, recovery, and snapshots to and from etcd.

use std::fs;

use deploy::pki::{Authority, Pair, Request};

use super::backups::{bring_up, etcd};
use crate::support::{Dev, Etcdctl, must, port_base, succeeded, trireme, until};

const APP: &str = "--user=app:app-secret";
const ROOT: &str = "--user=root:root-secret";
/// On a busy machine, a password hash can take longer than etcdctl waits by default.
const TIMEOUT: &str = "30s";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn enable(etcdctl: &Etcdctl) {
    for line in [
        "user add root:root-secret",
        "user add app:app-secret",
        "user add robot --no-password",
        "role add app",
        "role grant-permission app readwrite /app/ --prefix",
        "user grant-role app app",
        "user grant-role robot app",
        "auth enable",
    ] {
        etcdctl.must(&words(line));
    }
}

#[track_caller]
fn assert_fails(etcdctl: &Etcdctl, arguments: &[&str], expected: &str) {
    let error = etcdctl.refused(arguments);
    assert!(error.contains(expected), "{arguments:?}: {error}");
}

/// `etcdctl` has no credentials of its own.
fn assert_enforced(etcdctl: &Etcdctl) {
    until("a write by app", || {
        etcdctl.succeeds(&[APP, "put", "/app/k", "v"])
    });
    assert_fails(etcdctl, &[APP, "get", "/other"], "permission denied");
    assert_fails(etcdctl, &["get", "/app/k"], "user name is empty");
    assert_fails(
        etcdctl,
        &["--user=app:wrong", "get", "/app/k"],
        "invalid user ID or password",
    );
    assert_eq!(etcdctl.must(&[ROOT, "user", "list"]), "app\nrobot\nroot\n");
}

#[test]
fn passwords_and_certificates_identify_users_and_the_administrator_keeps_access() {
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start(
        dir.path(),
        &["--masters", "1", "--port-base", &port_base().to_string()],
    );
    let admin = dev.etcdctl().with_timeout(TIMEOUT);
    let uncertified = admin.with_certificate(None);
    let impatient = uncertified.with_timeout("500ms");
    admin.must(&[APP, "put", "/app/k", "the password is ignored"]);
    impatient.refused(&[APP, "get", "/app/k"]);
    enable(&admin);
    assert_enforced(&uncertified);

    let pki = dir.path().join("pki");
    let authority = Authority::open(Pair::at(&pki, "ca")).unwrap();
    let [robot, stranger] = ["robot", "admin"].map(|name| {
        let pair = authority.ensure(&pki.join("users"), name, &Request::client(name, "apps"));
        admin.with_certificate(Some(&pair.unwrap()))
    });
    assert_eq!(robot.get("/app/k"), "v");
    assert_fails(&robot, &["get", "/other"], "permission denied");
    assert_fails(&stranger, &["get", "/app/k"], "permission denied");
    assert_fails(&admin, &[APP, "get", "/other"], "permission denied");

    must(&["upgrade", "status", "--data", dev.data()]);
    admin.with_input(
        &["user", "passwd", "root", "--interactive=false"],
        "new-secret\n",
    );
    let watch = uncertified.start(&[APP, "watch", "/app/k", "--rev=1"]);
    watch.read_to("v");
    uncertified.must(&["--user=root:new-secret", "auth", "disable"]);
    assert!(!watch.ended().success());
    impatient.refused(&[APP, "get", "/app/k"]);
    assert_eq!(stranger.get("/app/k"), "v");

    dev.stop();
    let log = fs::read_to_string(dir.path().join("master-1/log")).unwrap();
    assert!(log.contains("enabled authentication"), "{log}");
    assert!(!log.contains("-secret") && !log.contains("$2a$"), "{log}");
}

#[test]
fn needs_etcd_server_users_and_roles_move_from_etcd_and_back() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let [from, to, back] = ["from", "to", "back"].map(|name| path(name).display().to_string());
    let (process, etcdctl) = etcd(&path("etcd"), port_base());
    let etcdctl = etcdctl.with_timeout(TIMEOUT);
    enable(&etcdctl);
    etcdctl.must(&[ROOT, "snapshot", "save", &from]);
    drop(process);

    let (members, ours) = bring_up("import", &path("from"), &path("ours"), port_base(), 1);
    let ours = ours.with_timeout(TIMEOUT);
    assert_enforced(&ours);
    // etcd must also accept a hash that was made here.
    ours.with_input(
        &[ROOT, "user", "passwd", "app", "--interactive=false"],
        "app-secret\n",
    );
    let url = format!("http://{}", ours.endpoints()[0]);
    let mut save = trireme(&["backup", "save", &to, "--endpoints", &url]);
    succeeded(
        "backup save",
        &save
            .env("ETCDCTL_USER", "root:root-secret")
            .output()
            .unwrap(),
    );
    drop(members);

    let port = port_base();
    let peer = format!("http://127.0.0.1:{}", port + 1);
    let flags = format!("--initial-cluster default={peer} --initial-advertise-peer-urls {peer}");
    ours.must(
        &[
            vec!["snapshot", "restore", &to, "--data-dir", &back],
            words(&flags),
        ]
        .concat(),
    );
    let (_process, etcdctl) = etcd(&path("back"), port);
    assert_enforced(&etcdctl.with_timeout(TIMEOUT));
}
