//! Machines come together by `init`, `token create` and `join`: three masters and a node, each of which has a
//! directory and an address of its own and is told nothing but what the commands print.

use std::fs;

use nix::sys::signal::Signal;

use crate::support::machine::Machine;
use crate::support::sandbox::sandboxed;
use crate::support::{refused, text, trireme, until};

const ENCRYPTION: &str = "
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers:
  - aescbc: {keys: [{name: first, secret: MDEyMzQ1Njc4OWFiY2RlZg==}]}
";

/// The masters that a cluster names, or a node knows.
fn names_all(text: &str, masters: &[&Machine]) -> bool {
    masters.iter().all(|master| text.contains(master.address))
}

#[test]
fn needs_netns_machines_become_a_cluster() {
    let test = "needs_kubectl::joining::needs_netns_machines_become_a_cluster";
    sandboxed(test, machines_become_a_cluster);
}

fn machines_become_a_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let machine = |name, address| Machine::new(dir.path(), name, address);
    let [a, b, c] = [
        machine("a", "192.0.2.1"),
        machine("b", "192.0.2.2"),
        machine("c", "192.0.2.3"),
    ];
    let n = machine("n", "192.0.2.4");

    let told = a.must(&["init".to_string()]);
    // By a flag, so that only the running server knows of it.
    let encryption = a.file("keys.yaml");
    fs::write(&encryption, ENCRYPTION).unwrap();
    let flags = format!("--encryption-provider-config {encryption} --config");
    let first = a.start_master(&told.replace("--config", &flags));
    let kubectl = a.is_served();
    kubectl.must(&["create", "secret", "generic", "early"]);
    let again = refused(&[&["init".into(), "--zone=b".to_string()][..], &a.flags].concat());
    assert!(again.contains("already exists"), "{again}");

    let join = |machine: &Machine, all: &[&Machine]| {
        let process = machine.start_master(&machine.must(&a.invite_master()));
        machine.is_served().must(&["get", "secret", "early"]);
        until("the cluster names the new master", || {
            let addresses = "{.subsets[*].addresses[*].ip}";
            names_all(&kubectl.path(&["endpoints", "kubernetes"], addresses), all)
        });
        process
    };
    let second = join(&b, &[&a, &b]);
    let invitation = [a.invite(&[]), vec!["--hollow".into()]].concat();
    let mut stranger = invitation.clone();
    let pin = stranger.iter_mut().find(|word| word.starts_with("sha256:"));
    *pin.unwrap() = format!("sha256:{}", "0".repeat(64));
    let why = refused(&[&stranger[..], &n.flags].concat());
    assert!(why.contains("pin"), "{why}");
    let told = n.must(&invitation);
    let known = || fs::read_to_string(n.dir.join("node.kubeconfig")).unwrap();
    assert!(names_all(&known(), &[&a, &b]), "{}", known());
    let certificate = || fs::read(n.dir.join("node.pem")).unwrap();
    let shown = certificate();
    let node = n.start(&told);
    let is_ready = r#"{.status.conditions[?(@.type=="Ready")].status}"#;
    until("the node is ready", || {
        kubectl.succeeds(&["get", "node", n.name])
            && kubectl.path(&["node", n.name], is_ready) == "True"
    });
    until("it renews its certificate", || certificate() != shown);
    assert!(n.dir.join("node.pem.previous").exists());
    assert!(n.must(&invitation).contains("nothing was changed"));
    let twin = ["--name=n".into(), format!("--dir={}", n.file("twin"))];
    let twin = refused(&[&invitation[..], &twin].concat());
    assert!(twin.contains("kubectl delete node n"), "{twin}");

    // It learns of a master that came after it.
    let third = join(&c, &[&a, &b, &c]);
    drop(node);
    let node = n.start(&told);
    let lease = ["lease", n.name, "--namespace=kube-node-lease"];
    until("the node knows all masters, and has a lease", || {
        names_all(&known(), &[&a, &b, &c]) && kubectl.succeeds(&[&["get"], &lease[..]].concat())
    });

    let kubeconfig = c.file("admin.kubeconfig");
    until("all is well, and so is the store", || {
        let output = trireme(&["status", "--kubeconfig", &kubeconfig]).output();
        let output = output.unwrap();
        output.status.success() && text(&output.stdout).contains("follower")
    });

    // Each has a vote, and each serves the node: the first one is not needed any more.
    drop(first);
    let kubectl = c.kubectl();
    until("others write without the first one", || {
        kubectl.succeeds(&["create", "configmap", "later"])
    });
    b.kubectl().must(&["get", "configmap", "later"]);
    let renewed = || kubectl.path(&lease, "{.spec.renewTime}");
    let last = renewed();
    until("the node renews its lease", || renewed() != last);
    assert_eq!(kubectl.path(&["node", n.name], is_ready), "True");
    drop(node);
    for master in [second, third] {
        assert!(master.end(Signal::SIGTERM).success(), "a graceful stop");
    }
}
