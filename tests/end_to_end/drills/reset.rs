//! `trireme reset` on masters and nodes in each state.

use nix::sys::signal::Signal;

use super::{Host, Load, Site, drill};
use crate::support::sandbox::system;
use crate::support::until;

const FILES: &str = "find /etc/trireme /var/lib/trireme/store -type f ! -path '*/backup-secrets/*' 2>/dev/null || true";

/// A `systemctl` that knows the master's unit and records its other calls.
const SYSTEMCTL: &str = r#"
mkdir -p /run/systemd/system
cat >"$(dirname "$(command -v trireme)")/systemctl" <<'END'
#!/bin/sh
case "$*" in
show*server*) echo 'ExecStart={ argv[]=/usr/bin/trireme server --config /etc/trireme/server.yaml ; }' ;;
show*) echo ExecStart= ;;
*) echo "$*" >>~/calls ;;
esac
END
chmod +x "$(dirname "$(command -v trireme)")/systemctl"
"#;

/// Asserts that a reset fails with a message and keeps the host's keys and data.
#[track_caller]
fn assert_refused(host: &Host, flags: &str, message: &str) {
    let kept = "cat /etc/trireme/*.yaml; ls /etc/trireme; cat /var/lib/trireme/store/identity.json || true";
    let before = host.sh(kept);
    let error = host.fails(&format!("trireme reset {flags}"));
    assert!(error.contains(message), "{error}");
    assert_eq!(host.sh(kept), before);
}

#[test]
fn only_our_files_are_deleted_and_only_with_consent() {
    drill(|site: &Site| {
        let host = site.host("m1");
        assert!(host.sh("trireme reset").contains("nothing to reset"));
        host.sh("trireme init --address 10.0.0.1; echo mine >/etc/trireme/notes; mkdir photos; touch photos/a");
        assert_refused(&host, "", "--yes");
        assert_refused(
            &host,
            "--yes --force --data-dir photos",
            "not a store's own data directory",
        );
        assert!(
            host.sh("trireme reset --dry-run")
                .contains("/etc/trireme/pki")
        );
        let typed = |word| format!("echo {word} | script -qec 'trireme reset' /dev/null");
        assert!(!host.succeeds(&typed("yes")));
        host.sh("echo 'no-such-setting: 1' >>/etc/trireme/server.yaml");
        assert_refused(&host, "--yes", "no-such-setting");
        host.sh("sed -i /no-such-setting/d /etc/trireme/server.yaml");
        host.sh(SYSTEMCTL);
        assert!(
            host.sh(&typed("reset"))
                .contains("kept: /etc/trireme/notes")
        );
        assert_eq!(host.sh(FILES), "/etc/trireme/notes\n");
        let calls = "stop trireme-server.service\ndisable trireme-server.service\n";
        assert_eq!(host.sh("cat calls"), calls);
    });
}

#[test]
fn mounts_and_the_operators_files_outlast_repeated_resets() {
    drill(|site: &Site| {
        let host = site.host("m1");
        host.sh("trireme init --address 10.0.0.1; mkdir disk; touch disk/a");
        host.sh("mkdir -p /var/lib/trireme/store/wal; cd /var/lib/trireme/store; touch LOCK before-restore-test.backup");
        let points = ["/var/lib/trireme/store/wal/disk", "/etc/trireme/pki/disk"];
        for point in points {
            host.sh(&format!("mkdir {point}; mount --bind disk {point}"));
            assert_refused(&host, "--yes", &format!("unmount {point}"));
        }
        host.sh("trireme reset --yes --force; test -e disk/a");
        host.sh(&format!("umount {}; trireme reset --yes", points.join(" ")));
        assert!(host.sh("trireme reset").contains("nothing to reset"));
        assert_eq!(
            host.sh(FILES),
            "/var/lib/trireme/store/before-restore-test.backup\n"
        );

        // A node mounts a tmpfs on its run-dir, which covers what was there.
        host.sh(
            "mkdir -p /var/mine/volumes; touch /var/mine/volumes/a; mount -t tmpfs tmpfs /var/mine",
        );
        host.sh("cd /var/mine; mkdir secrets; touch dns-zone.v1.json");
        let node = "{kubeconfig: /etc/trireme/node.kubeconfig, hostname-override: n1, \
            container-runtime-endpoint: /var/absent.sock, run-dir: /var/mine}";
        host.sh(&format!("echo '{node}' >/etc/trireme/node.yaml; touch /etc/trireme/node.kubeconfig; trireme reset --yes"));
        assert_eq!(host.sh("find /var/mine -type f"), "/var/mine/volumes/a\n");
    });
}

#[test]
#[ignore = "long"]
fn soak_a_cluster_is_taken_apart_and_set_up_again() {
    drill(|site: &Site| {
        let masters = site.cluster(3, "");
        let [m1, m2, m3] = &masters[..] else {
            panic!("three masters")
        };
        let load = Load::start(&[m2, m1]);

        // A token from another master changes cluster-info, which the earlier token has signed.
        let node = site.host("n1");
        let early = m1.sh("trireme token create");
        m2.sh("trireme token create");
        node.sh(&format!("{} --hollow", early.trim()));
        node.start();
        until("the node registers", || {
            m2.kubectl().succeeds(&["get", "node", "n1"])
        });
        assert_refused(&node, "--yes", "still running");
        node.stop();
        assert!(
            node.sh("trireme reset --yes")
                .contains("kubectl delete node n1")
        );
        assert_eq!(node.sh(FILES), "/etc/trireme/node.key\n");
        m2.kubectl().must(&["delete", "node", "n1"]);
        node.join_node(m3);

        m3.cut_off();
        assert_refused(m3, "--yes", "--force");
        m3.reconnect();
        m3.restart();

        // The running leader leaves, and joins again under its name.
        m2.sh("trireme member move-leader m1 || trireme member list | grep 'm1 *leader'");
        m1.sh("trireme reset --yes");
        assert_eq!(m1.wait_exit(), Some(4), "{}", m1.log());
        assert_eq!(m1.sh(FILES), "");
        m2.wait_voters(2);
        load.wait_for(5);
        m1.join_master(m2, "");
        m1.start();
        m1.wait_ready();
        m2.wait_voters(3);

        // A dead master leaves through the others; one that reaches nobody needs --force.
        m3.kill();
        m3.sh("trireme reset --yes");
        m2.wait_voters(2);
        load.wait_for(5);
        load.stop().assert_kept(m1);
        m1.kill();
        m1.cut_off();
        assert_refused(m1, "--yes", "--force");
        m1.reconnect();
        m1.start();
        m1.wait_ready();
        m1.sh("trireme reset --yes");

        assert!(m2.sh("trireme reset --dry-run").contains("only master"));
        assert_refused(m2, "--yes", "still running");
        m2.stop();
        m2.sh("trireme reset --yes && trireme init --address 10.0.0.2");
        m2.start();
        m2.wait_ready();
        assert!(Load::stored(m2).is_empty());

        m3.join_master(m2, "");
        m3.start();
        m2.wait_voters(2);
        m2.wipe();
        m3.kill();
        m3.sh("trireme reset --yes --force");
        assert_eq!(m3.sh(FILES), "");
    });
}

#[test]
fn a_leaving_master_waits_for_a_stalled_one() {
    drill(|site: &Site| {
        let masters = site.cluster(3, "");
        masters[2].signal(Signal::SIGSTOP);
        let reset = masters[1].spawn("trireme reset --yes 2>&1");
        reset.read_to("retrying");
        masters[2].signal(Signal::SIGCONT);
        reset.read_to("This machine is reset");
        masters[0].wait_voters(2);
    });
}

/// Gives `copy` the settings, keys and data of a stopped master.
fn clone_master(original: &Host, copy: &Host) {
    for dir in ["/etc/trireme", "/var/lib/trireme"] {
        copy.sh(&format!("mkdir -p {dir}"));
        let (from, to) = (original.path(dir).join("."), copy.path(dir));
        system("cp", &["-a", from.to_str().unwrap(), to.to_str().unwrap()]);
    }
}

#[test]
fn a_reset_of_a_copy_leaves_the_master_in_its_cluster() {
    drill(|site: &Site| {
        let masters = site.cluster(3, "");
        let (former, moved, clone) = (&masters[2], site.host("moved"), site.host("clone"));
        let assert_stays = |copy: &Host| {
            let said = copy.sh("trireme reset --yes");
            assert!(said.contains("only a copy"), "{said}");
            assert_eq!(copy.sh(FILES), "");
            let members = masters[0].sh("trireme member list");
            let peer = format!("https://{}:2380", moved.address);
            assert!(members.contains(&peer), "{members}");
        };
        former.stop();
        clone_master(former, &moved);
        moved.sh(&format!("trireme set-address {}", moved.address));
        moved.start();
        moved.wait_ready();
        until("its peer URL is new", || {
            let peer = format!("https://{}:2380", moved.address);
            masters[0].sh("trireme member list").contains(&peer)
        });

        // Only its address tells that a stopped master has moved.
        moved.stop();
        clone_master(&moved, &clone);
        assert_stays(former);

        // A clone has the address of its original, which responds to its peers, though not to the clone.
        moved.start();
        moved.wait_ready();
        clone.start();
        until("the clone runs", || {
            clone.log().contains("opened the data directory")
        });
        assert_refused(&clone, "--yes", "may be a clone");
        clone.kill();
        moved.sh(&format!(
            "nft 'table ip cut {{ chain in {{ type filter hook input priority -10; ip saddr {} drop; }}; }}'",
            clone.address
        ));
        assert_stays(&clone);

        moved.stop();
        moved.sh("trireme reset --yes");
        masters[0].wait_voters(2);
    });
}
