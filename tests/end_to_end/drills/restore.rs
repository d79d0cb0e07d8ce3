//! Total loss and restore, and a master's change of address, as `docs/operate/backups.md` and `docs/setup/machines.md`
//! describe them.

use std::fs;

use super::{Host, Load, Site, drill};
use crate::support::{Kubectl, until};

/// The addresses of the Service `kubernetes`.
pub(super) fn endpoints(kubectl: &Kubectl) -> String {
    kubectl.path(
        &["endpoints", "kubernetes"],
        "{.subsets[*].addresses[*].ip}",
    )
}

pub(super) fn assert_untouched(host: &Host) {
    assert_eq!(
        host.sh("find /etc/trireme /var/lib/trireme -mindepth 1"),
        ""
    );
}

fn heartbeat(kubectl: &Kubectl, node: &str) -> Option<String> {
    let lease = ["lease", node, "-n", "kube-node-lease"];
    let exists = kubectl.succeeds(&[&["get"], &lease[..]].concat());
    exists.then(|| kubectl.path(&lease, "{.spec.renewTime}"))
}

#[test]
fn one_file_and_one_secret_restore_a_control_plane() {
    drill(|site: &Site| {
        let settings = "--set service-cluster-ip-range=10.43.0.0/16 --names api.example.test";
        let old = site.cluster(1, settings).remove(0);
        let node = site.host("n1");
        node.join_node(&old);
        node.start();
        let kubectl = old.kubectl();
        kubectl.must(&[
            "create",
            "secret",
            "generic",
            "db",
            "--from-literal=key=kept",
        ]);
        kubectl.must(&["create", "serviceaccount", "robot"]);
        let token = kubectl.must(&["create", "token", "robot"]);
        until("the node is up", || heartbeat(&kubectl, "n1").is_some());
        old.sh("trireme backup secret > backup.secret; trireme backup save monday.backup");
        let safe = site.dir().display();
        old.sh(&format!(
            "cp backup.secret monday.backup /etc/trireme/admin.kubeconfig {safe}"
        ));
        let backup = fs::read(old.path("monday.backup")).unwrap();
        assert!(!backup.windows(11).any(|text| text == b"PRIVATE KEY"));
        old.wipe();

        let new = site.host("new1");
        new.sh(&format!("cp {safe}/* ."));
        new.sh("trireme backup verify monday.backup --secret-file backup.secret");
        new.sh("printf '%064d' 7 > wrong.secret; head -c -4096 monday.backup > short.backup");
        let restore =
            |rest: &str| format!("trireme backup restore {rest} --address {}", new.address);
        for (arguments, error) in [
            ("monday.backup", "pass --secret-file"),
            (
                "monday.backup --secret-file wrong.secret",
                "wrong backup secret",
            ),
            (
                "short.backup --secret-file backup.secret",
                "does not match the hash",
            ),
            (
                "monday.backup --secret-file backup.secret --set goaway-chance=1",
                "goaway-chance",
            ),
            (
                "monday.backup --secret-file backup.secret --set audit-policy-file=wrong.secret",
                "would not start",
            ),
            (
                "monday.backup --secret-file backup.secret --api-port 2380",
                "port 2380 is also",
            ),
        ] {
            let printed = new.fails(&restore(arguments));
            assert!(printed.contains(error), "{arguments}: {printed}");
            assert_untouched(&new);
        }
        let restore = restore("monday.backup --secret-file backup.secret");
        new.sh(&restore);
        assert!(new.fails(&restore).contains("already exists"));
        new.start();
        new.wait_ready();
        let leases = new
            .kubectl()
            .must(&["get", "leases", "-n", "kube-system", "-o", "name"]);
        assert!(!leases.contains("apiserver-m1"), "{leases}");

        let kubectl = Kubectl::of(site.dir().join("admin.kubeconfig"));
        let url = format!("https://{}:6443", new.address);
        kubectl.must(&["config", "set-cluster", "trireme", "--server", &url]);
        until("pods are sent to the new master", || {
            endpoints(&kubectl) == new.address
        });
        for name in ["api.example.test", "10.43.0.1"] {
            let kubectl = kubectl.with(&["--tls-server-name", name]);
            assert_eq!(kubectl.path(&["secret", "db"], "{.data.key}"), "a2VwdA==");
        }
        assert_eq!(whoami(&new, &token), "system:serviceaccount:default:robot");

        let before = heartbeat(&kubectl, "n1");
        let refusal = node.fails(&format!("trireme reconnect https://{}:2379", new.address));
        assert!(refusal.contains("nothing was changed"), "{refusal}");
        node.sh(&format!("trireme reconnect {url}"));
        node.stop();
        node.start();
        until("the node is back", || heartbeat(&kubectl, "n1") != before);

        let second = site.host("new2");
        second.join_master(&new, "");
        second.start();
        second.wait_ready();
        new.wait_voters(2);
        assert_eq!(
            second.kubectl().path(&["secret", "db"], "{.data.key}"),
            "a2VwdA=="
        );
        assert_eq!(
            second.sh("trireme backup secret"),
            new.sh("cat backup.secret")
        );
    });
}

/// The user that the API server on a host takes a token for.
pub(super) fn whoami(host: &Host, token: &str) -> String {
    let server = format!("--server=https://{}:6443", host.address);
    let options = [
        &server,
        "--insecure-skip-tls-verify",
        "--token",
        token.trim(),
    ];
    let kubectl = Kubectl::of(host.path("no.kubeconfig")).with(&options);
    kubectl.must(&[
        "auth",
        "whoami",
        "-o",
        "jsonpath={.status.userInfo.username}",
    ])
}

#[test]
fn a_backup_without_keys_restores_with_a_copy_of_pki() {
    drill(|site: &Site| {
        let old = site.cluster(1, "").remove(0);
        let kubectl = old.kubectl();
        kubectl.must(&[
            "create",
            "secret",
            "generic",
            "db",
            "--from-literal=key=kept",
        ]);
        let new = site.host("new");
        let safe = site.dir().display();
        old.sh(&format!("cp -a /etc/trireme {safe}/old"));
        new.sh(&format!(
            "cp -a {safe}/old .; trireme backup save monday.backup --endpoints https://{}:2379 \
             --cacert old/pki/ca.crt --cert old/pki/admin.crt --key old/pki/admin.key",
            old.address
        ));
        old.wipe();

        let restore = format!(
            "trireme backup restore monday.backup --address {}",
            new.address
        );
        assert!(new.fails(&restore).contains("pass --authorities"));
        assert_untouched(&new);
        // A master starts with these, although `init` rejects them.
        let odd = "--set load-balancer-pools=10.0.0.0/28 --set audit-log-path=/proc/log";
        let printed = new.sh(&format!("{restore} --authorities old/pki {odd} 2>&1"));
        for warning in ["overlaps this master's address", "warning: audit-log-path"] {
            assert!(printed.contains(warning), "{printed}");
        }
        new.start();
        new.wait_ready();
        let server = format!("--server=https://{}:6443", new.address);
        let kubectl = Kubectl::of(new.path("old/admin.kubeconfig")).with(&[&server]);
        assert_eq!(kubectl.path(&["secret", "db"], "{.data.key}"), "a2VwdA==");
        let policy = new.sh("trireme config get network-policy");
        assert_eq!(policy.trim(), "enforce");
        let error = kubectl.refused(&["run", "p", "--image=i", "--privileged", "--dry-run=server"]);
        assert!(error.contains("violates PodSecurity"), "{error}");
    });
}

#[test]
fn masters_change_their_addresses_one_by_one() {
    drill(|site: &Site| {
        let mut masters = site.cluster(3, "");
        let addresses = ["10.0.0.11", "10.0.0.12", "10.0.0.13"];
        let all = [&["10.0.0.1", "10.0.0.2", "10.0.0.3"], &addresses[..]].concat();
        let load = Load::start_at(&masters[0], &all);
        for (master, address) in masters.iter_mut().zip(addresses) {
            let set = format!("trireme set-address {address}");
            assert!(master.fails(&set).contains("stop it first"));
            // Killed as the leader, it cannot know its successor.
            let lead = format!("trireme member move-leader {}", master.name);
            until("it leads", || master.succeeds(&lead));
            master.kill();
            load.wait_for(3);
            master.set_address(address);
            master.sh(&set);
            master.start();
            master.wait_ready();
            let peer = format!("https://{address}:2380");
            until("its peer URL is new", || {
                master.sh("trireme member list").contains(&peer)
            });
        }
        load.stop().assert_kept(&masters[0]);
        let kubectl = masters[0].kubectl();
        until("pods are sent to the new addresses", || {
            endpoints(&kubectl) == addresses.join(" ")
        });
        until("the cluster is healthy", || {
            masters[2].succeeds("trireme status")
        });
    });
}

#[test]
fn certificates_follow_the_settings() {
    drill(|site: &Site| {
        let mut master = site.cluster(1, "").remove(0);
        let file = |master: &Host| {
            master.sh("cd /etc/trireme; md5sum admin.kubeconfig pki/{peer,store}.crt")
        };
        let before = file(&master);
        assert!(master.sh("trireme certs renew").contains("no certificate"));
        master.sh("trireme certs renew --force");
        assert!(file(&master).lines().all(|line| !before.contains(line)));

        master.sh(
            "echo 'tls-san: [api.example.test]' >> /etc/trireme/server.yaml; trireme certs renew",
        );
        let named = master
            .kubectl()
            .with(&["--tls-server-name=api.example.test"]);
        until("the new name is served", || {
            named.succeeds(&["get", "--raw", "/readyz"])
        });

        master.stop();
        master.set_address("10.0.0.9");
        master.sh("sed -i 's/10.0.0.1:/10.0.0.9:/' /etc/trireme/server.yaml");
        master.start();
        master.wait_ready();
        until("its peer URL is new", || {
            master
                .sh("trireme member list")
                .contains("https://10.0.0.9:2380")
        });
        master.kubectl().must(&["get", "namespaces"]);
    });
}
