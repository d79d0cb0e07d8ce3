//! `trireme config` on running masters (`docs/operate/configuration.md`).

use super::{Host, drill};
use crate::support::{eventually, until};

/// A master's own server authenticates this static token.
fn accepts(master: &Host, token: &str) -> bool {
    master.succeeds(&format!(
        "kubectl -s https://127.0.0.1:6443 --certificate-authority /etc/trireme/pki/api-ca.crt --token {token} \
         get --raw /api"
    ))
}

fn set_token(token: &str) -> String {
    format!("echo {token},alice,1 >tokens.csv; exec trireme config set token-auth-file=tokens.csv")
}

fn wait_equal(master: &Host) {
    until("the masters are equal", || {
        master.succeeds("trireme config diff")
    });
}

fn restarts(master: &Host) -> usize {
    master.log().matches("restarting for a change").count()
}

const SETTINGS: &str = "cat /etc/trireme/server.yaml";

#[test]
fn a_single_master_rejects_bad_values_and_takes_good_ones() {
    drill(|site| {
        let m1 = &site.cluster(1, "")[0];
        // A path that the master cannot write blocks neither its starts nor the other changes below.
        m1.sh("trireme config set --force audit-log-path=/proc/log");
        m1.sh("echo '# mine' >>/etc/trireme/server.yaml; echo 'kind: Pod' >bad.yaml");
        wait_equal(m1);
        let before = m1.sh(SETTINGS);
        assert!(before.contains("network-policy: enforce"), "{before}");
        assert!(before.contains("/proc/log"), "{before}");
        for (arguments, error) in [
            ("unset event-tl", "did you mean `event-ttl`"),
            ("set event-ttl=soon", "event-ttl"),
            ("set network-policy=on", "use enforce, audit or off"),
            ("set data-dir=/srv", "belongs to one machine"),
            ("set scheduler-config=bad.yaml", "bad.yaml"),
            ("validate token-auth-file=absent", "cannot read"),
            ("set token-auth-file=", "config unset"),
            ("set cluster-cidr=10.8.0.0/16", "--force"),
            (
                "set audit-log-path=/proc/other",
                "rolled back: m1: audit-log-path: cannot write",
            ),
        ] {
            let printed = m1.fails(&format!("trireme config {arguments}"));
            assert!(printed.contains(error), "{arguments}: {printed}");
        }
        assert_eq!(m1.sh(SETTINGS), before);

        m1.sh(&set_token("first-private-token"));
        assert!(accepts(m1, "first-private-token"));
        assert!(m1.sh(SETTINGS).starts_with(&before));
        m1.sh("cmp tokens.csv $(trireme config get token-auth-file)");
        m1.fails("grep -rq -D skip first-private-token /var/lib/trireme");
        assert_eq!(
            m1.sh(&set_token("first-private-token")).trim(),
            "nothing to change"
        );

        m1.sh("trireme config unset token-auth-file");
        assert!(!accepts(m1, "first-private-token"));
        assert_eq!(m1.sh(SETTINGS), before);
        assert_eq!(
            m1.sh("ls /etc/trireme/files/settings").trim(),
            "applied.json"
        );

        m1.sh("seq -f 'token%g,alice,1' 22000 >large.csv; mkdir large; sed 's/^/#/' large.csv >large/a.yaml");
        m1.sh("echo token-auth-file: $PWD/large.csv >>/etc/trireme/server.yaml");
        let printed = m1.fails("trireme config set manifests-dir=large");
        assert!(printed.contains("a joining master receives"), "{printed}");
    });
}

#[test]
fn a_full_pod_network_gets_a_warning_and_another_range() {
    drill(|site| {
        let m1 = &site.cluster(1, "--set cluster-cidr=10.244.0.0/24")[0];
        let kubectl = "kubectl --kubeconfig /etc/trireme/admin.kubeconfig";
        let create = |name: &str| {
            let node =
                serde_json::json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}});
            m1.sh(&format!(
                "echo '{node}' | {kubectl} create --validate=false -f -"
            ));
        };
        let wait_for = |name: &str, text: &str| {
            until(text, || {
                m1.sh(&format!("{kubectl} get node {name} -o yaml"))
                    .contains(text)
            });
        };
        create("a");
        wait_for("a", "podCIDR: 10.244.0.0/24");
        create("b");
        let status = || m1.sh("trireme status 2>&1 || true");
        until("status warns", || {
            status().contains("has room for 1 nodes, and there are 2")
        });

        m1.sh("trireme config set cluster-cidr=10.244.0.0/24,10.128.0.0/16");
        wait_for("b", "podCIDR: 10.128.0.0/24");
        wait_for("a", "cluster-cidr: 10.244.0.0/24,10.128.0.0/16");
        assert!(!status().contains("has room for"));
        for (ranges, error) in [
            ("10.244.0.0/24", "the node b has the podCIDR 10.128.0.0/24"),
            ("10.244.0.0/24,10.128.0.0/16,10.128.9.0/24", "overlaps"),
        ] {
            let printed = m1.fails(&format!("trireme config set cluster-cidr={ranges}"));
            assert!(printed.contains(error), "{ranges}: {printed}");
        }
    });
}

#[test]
fn a_master_that_cannot_start_with_a_change_rolls_back_by_itself() {
    drill(|site| {
        // The delay leaves time to damage the staged settings after their validation.
        let m1 = &site.cluster(1, "--set shutdown-delay-duration=3s")[0];
        let (before, staged) = (
            m1.sh(SETTINGS),
            "/etc/trireme/files/settings/candidate.yaml",
        );
        for (damage, error) in [
            (
                format!("echo 'scheduler-config: /absent' >>{staged}"),
                "/absent",
            ),
            (
                format!("rm {staged}; mkfifo {staged}"),
                "did not become ready within 8s",
            ),
        ] {
            let earlier = restarts(m1);
            let printed = std::thread::scope(|scope| {
                let command =
                    scope.spawn(|| m1.fails("trireme config set --ready-timeout 8s event-ttl=2h"));
                until("the master restarts", || restarts(m1) > earlier);
                m1.sh(&damage);
                command.join().unwrap()
            });
            assert!(
                printed.contains("rolled back: m1") && printed.contains(error),
                "{printed}"
            );
            m1.wait_ready();
            assert_eq!(m1.sh(SETTINGS), before);
        }
    });
}

#[test]
#[ignore = "soak: about twenty restarts"]
fn soak_three_masters_stay_equal_through_failures() {
    drill(|site| {
        let masters = site.cluster(3, "");
        let [m1, m2, m3] = &masters[..] else {
            unreachable!()
        };

        // The first command is killed, and the second waits for its change.
        let first = m1.spawn(&set_token("one"));
        until("a master restarts", || {
            masters.iter().any(|one| restarts(one) > 0)
        });
        drop(first);
        m2.sh("trireme config set event-ttl=2h");
        for master in &masters {
            assert!(accepts(master, "one"), "{}", master.name);
            assert_eq!(master.sh("trireme config get event-ttl").trim(), "2h0m0s");
        }

        // The second master to try a change is killed.
        let before = m3.sh(SETTINGS);
        std::thread::scope(|scope| {
            let command = scope.spawn(|| m1.fails(&set_token("two")));
            let trying = || masters.iter().filter(|one| restarts(one) == 3);
            let first = eventually("a master tries the change", || trying().next());
            let second = eventually("another does", || {
                trying().find(|one| one.name != first.name)
            });
            second.kill();
            second.start();
            let printed = command.join().unwrap();
            assert!(
                printed.contains(&format!("rolled back: {}: it stopped", second.name)),
                "{printed}"
            );
        });
        wait_equal(m1);
        assert!(masters.iter().all(|one| accepts(one, "one")));
        assert_eq!(m3.sh(SETTINGS), before);

        // No restart may lose the quorum.
        m3.stop();
        let printed = m1.fails("trireme config set event-ttl=3h");
        assert!(printed.contains("quorum (unavailable: m3)"), "{printed}");

        // An edit by hand stays, and is reported. Correcting it restarts only that master.
        m3.sh("sed -i 's/^event-ttl.*/event-ttl: 4h/' /etc/trireme/server.yaml");
        m3.start();
        until("status names m3", || {
            m1.sh("trireme status 2>&1 || true")
                .contains(r#"differ in event-ttl: "2h0m0s" on m1, m2; "4h0m0s" on m3"#)
        });
        let printed = m1.sh("trireme config set event-ttl=2h");
        assert_eq!(printed.matches("restarting").count(), 1, "{printed}");
        m1.sh("trireme config diff");

        // With downtime allowed, two masters take a change and the third catches up.
        m3.stop();
        m1.sh("trireme config set --allow-downtime event-ttl=3h");
        m3.start();
        wait_equal(m1);
        assert_eq!(m3.sh("trireme config get event-ttl").trim(), "3h0m0s");
    });
}

#[test]
#[ignore = "soak: four masters in turn"]
fn soak_absent_masters_catch_up_and_restored_ones_do_not() {
    drill(|site| {
        let m1 = &site.cluster(1, "")[0];
        let [off, late, copy] = ["off", "late", "copy"].map(|name| site.host(name));
        off.join_master(m1, "--set learner=true");
        late.join_master(m1, "--set learner=true");
        off.start();
        off.wait_ready();
        off.stop();
        let printed = m1.sh(&format!("{} 2>&1", set_token("one")));
        assert!(
            printed.contains("off lacks the change of token-auth-file"),
            "{printed}"
        );
        off.start();
        wait_equal(m1);
        assert!(accepts(&off, "one"));

        // Its bundle is older than the change, and than the secret.
        m1.sh("trireme backup secret --rotate");
        late.start();
        until("the late master catches up", || accepts(&late, "one"));
        wait_equal(m1);

        let shared = site.dir().display();
        m1.sh(&format!(
            "trireme backup save {shared}/backup; cp /etc/trireme/pki/backup.secret {shared}"
        ));
        for master in [&late, &off, m1] {
            master.kill();
        }
        let restore =
            format!("trireme backup restore {shared}/backup --secret-file {shared}/backup.secret");
        for (flags, is_kept) in [
            ("--trial", false),
            ("--unset token-auth-file", false),
            ("", true),
        ] {
            copy.sh(&format!("{restore} --address {} {flags}", copy.address));
            copy.start();
            copy.wait_ready();
            copy.sh("trireme config set event-ttl=2h");
            assert_eq!(accepts(&copy, "one"), is_kept, "{flags}");
            copy.wipe();
        }
    });
}
