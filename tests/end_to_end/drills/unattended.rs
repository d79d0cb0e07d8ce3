//! Setting up a cluster with join secrets, and repeating the commands, as `docs/setup/unattended.md` describes it.

use std::fs;

use super::{Host, Site, drill};
use crate::support::until;

const INIT: &str = "trireme init --address 10.0.0.1 --secret-file all --node-secret-file nodes";
const FIRST: &str = "10.0.0.1";
const READY: &str = r#"{.status.conditions[?(@.type=="Ready")].status}"#;

/// Hosts that have the secrets `all`, `nodes` and `other` in their home directories.
fn hosts<const N: usize>(site: &Site, names: [&str; N]) -> [Host; N] {
    let hosts = names.map(|name| site.host(name));
    for file in ["all", "nodes", "other"] {
        let secret = hosts[0].sh("trireme token generate");
        for host in &hosts {
            fs::write(host.path(file), &secret).unwrap();
        }
    }
    hosts
}

fn join_master(via: &str, host: &Host, secret: &str) -> String {
    let address = &host.address;
    format!("trireme join https://{via}:6443 --secret-file {secret} --master --address {address}")
}

fn join_node(via: &str, secret: &str) -> String {
    format!("trireme join https://{via}:6443 --secret-file {secret} --hollow")
}

/// Differs after any write, also of equal contents.
fn files(host: &Host) -> String {
    host.sh("find /etc/trireme -type f -printf '%p %i %C@\\n' | sort")
}

#[track_caller]
fn assert_repeats(host: &Host, line: &str) {
    let before = files(host);
    let printed = host.sh(line);
    assert!(printed.contains("nothing was changed"), "{line}: {printed}");
    assert_eq!(files(host), before, "{line}");
}

#[track_caller]
fn assert_rejected(host: &Host, line: &str, message: &str) {
    let before = files(host);
    let error = host.fails(line);
    assert!(error.contains(message), "{line}: {error}");
    assert_eq!(files(host), before, "{line}");
}

fn start_first(host: &Host) {
    host.start();
    host.wait_ready();
    let seed = host.path("/etc/trireme/pki/join-secrets.json");
    until("the secrets are registered", || !seed.exists());
}

#[test]
fn machines_start_in_any_order_and_repeat_without_a_quorum() {
    drill(|site: &Site| {
        let [m1, m2, m3, n1] = hosts(site, ["m1", "m2", "m3", "n1"]);
        let by_variable =
            "TRIREME_JOIN_SECRET=$(cat nodes) trireme join https://10.0.0.1:6443 --hollow";
        let joins = [
            (&m2, join_master(FIRST, &m2, "all")),
            (&m3, join_master(FIRST, &m3, "all")),
            (&n1, by_variable.to_string()),
        ];
        let waiting = joins
            .each_ref()
            .map(|(host, line)| host.spawn(&format!("{line} 2>&1")));
        for join in &waiting {
            join.read_to("retrying for up to 30m");
        }
        m1.sh(INIT);
        start_first(&m1);
        for join in waiting {
            join.read_to("has joined");
            assert!(join.ended().success());
        }
        joins.iter().for_each(|(host, _)| host.start());
        m1.wait_voters(3);
        m3.wait_ready();
        m3.kubectl().shows(&["node", "n1"], READY, "True");
        assert!(!m1.succeeds("grep -rqFf all /etc/trireme /var/lib/trireme"));

        [&m1, &m2, &m3, &n1].into_iter().for_each(Host::kill);
        assert_repeats(&m1, INIT);
        for (host, line) in &joins {
            assert_repeats(host, line);
        }
        assert_rejected(
            &m2,
            &format!("{} --zone b", joins[0].1),
            "differs in --zone",
        );
    });
}

#[test]
fn init_checks_its_secrets_and_resumes_after_a_kill() {
    drill(|site: &Site| {
        let [m1] = hosts(site, ["m1"]);
        m1.sh("echo hunter2 >weak; echo 'cluster-name: blue' >settings.yaml");
        for (flags, message) in [
            ("--secret-file weak", "too easy to guess"),
            ("--secret-file absent", "the join secret in absent"),
            ("--secret-file /dev/zero", "one line"),
            ("--secret-file all --node-secret-file all", "another one"),
            (
                "--secret-file all --set anonymous-auth=false",
                "no machine can join",
            ),
        ] {
            assert_rejected(
                &m1,
                &format!("trireme init --address 10.0.0.1 {flags}"),
                message,
            );
        }
        // It blocks in its last step, where it reads this pipe.
        m1.sh("mkfifo kubeconfig");
        let init = format!("{INIT} --config settings.yaml --kubeconfig kubeconfig");
        let killed = m1.spawn(&format!("exec {init}"));
        until("init opens the pipe", || {
            m1.path("kubeconfig.lock").exists()
        });
        drop(killed);
        let key = m1.sh("rm kubeconfig*; cat /etc/trireme/pki/api-ca.key");
        m1.sh(&format!("{init}; grep 10.0.0.1 kubeconfig"));
        assert_eq!(m1.sh("cat /etc/trireme/pki/api-ca.key"), key);

        m1.sh("sed -i s/blue/green/ /etc/trireme/server.yaml");
        assert_repeats(&m1, &init);
        let piped = init.replace("settings.yaml", "<(cat settings.yaml)");
        assert_repeats(&m1, &piped);
        m1.sh("sed -i s/blue/red/ settings.yaml");
        assert_rejected(&m1, &init, "differs in --config");
        m1.sh(&format!(
            "trireme reset --yes; {init}; grep red /etc/trireme/server.yaml"
        ));
    });
}

#[test]
fn wrong_secrets_and_addresses_change_and_reveal_nothing() {
    drill(|site: &Site| {
        let [m1, m2] = hosts(site, ["m1", "m2"]);
        m1.sh("echo '{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}' >/etc/audit.yaml");
        m1.sh(&format!("{INIT} --set audit-policy-file=/etc/audit.yaml --set audit-log-path=/var/lib/trireme/audit.log"));
        start_first(&m1);

        // To the holder of another secret, this cluster is an impostor.
        let briefly = |line: String| format!("{line} --discovery-timeout 1s");
        assert_rejected(
            &m2,
            &briefly(join_master(FIRST, &m2, "other")),
            "does not know this join secret",
        );
        let requests = "grep -F '\"10.0.0.2\"' /var/lib/trireme/audit.log";
        until("the requests are audited", || m1.succeeds(requests));
        for event in m1.sh(requests).lines() {
            assert!(
                event.contains("system:anonymous") && event.contains("/cluster-info\""),
                "{event}"
            );
        }

        let join = join_master(FIRST, &m2, "all");
        m2.sh("echo 10.0.0.1 alias.test >>/etc/hosts");
        for (line, message) in [
            (join_master(FIRST, &m2, "nodes"), "does not admit masters"),
            (briefly(join_node("10.0.0.2", "nodes")), "check the URL"),
            (join_node("alias.test", "nodes"), "not valid for name"),
            (
                format!("{join} --pin sha256:{}", "0".repeat(64)),
                "does not match --pin",
            ),
            (
                format!("{join} --set cluster-name=red"),
                "must be equal on all masters",
            ),
            (format!("{join} --name m1"), "has a master m1"),
        ] {
            assert_rejected(&m2, &line, message);
        }
        let promotion = m1.fails("trireme token create --master --secret-file nodes");
        assert!(promotion.contains("for nodes only"), "{promotion}");
        // RBAC alone does not lead to the keys.
        m1.kubectl().must(&[
            "create",
            "clusterrolebinding",
            "all",
            "--clusterrole=cluster-admin",
            "--group=system:bootstrappers",
        ]);
        assert_rejected(
            &m2,
            &join_master(FIRST, &m2, "nodes"),
            "does not admit masters",
        );

        let witness = format!("{join} --witness");
        m2.sh(&witness);
        assert_repeats(&m2, &witness);
        let pinned = format!("{witness} --pin sha256:{}", "0".repeat(64));
        assert_rejected(&m2, &pinned, "does not match --pin");
    });
}

#[test]
fn a_secret_is_replaced_and_stays_revoked() {
    drill(|site: &Site| {
        let [m1, m2, n1] = hosts(site, ["m1", "m2", "n1"]);
        let printed = m1.sh(&format!("{INIT}; cp /etc/trireme/pki/join-secrets.json ."));
        let revoke = printed
            .split('`')
            .find(|part| part.starts_with("trireme token delete"));
        start_first(&m1);
        m2.sh(&join_master(FIRST, &m2, "all"));
        // The remains of a killed `join`.
        n1.sh("touch /etc/trireme/node.{pem,kubeconfig.lock}");
        n1.sh(&join_node(FIRST, "all"));
        let init = INIT.replace(" all ", " other ");
        assert!(m1.fails(&init).contains("without this join secret"));

        m1.sh("trireme token create --master --secret-file other");
        m1.sh(revoke.unwrap());
        assert!(m1.sh(&init).contains("nothing was changed"));
        assert_repeats(&m2, &join_master(FIRST, &m2, "other"));
        assert_repeats(&n1, &join_node(FIRST, "other"));

        m1.stop();
        m1.sh("cp join-secrets.json /etc/trireme/pki");
        start_first(&m1);
        n1.sh("trireme reset --yes");
        assert_eq!(n1.sh("ls /etc/trireme"), "node.key\n");
        assert_rejected(
            &n1,
            &format!("{} --discovery-timeout 1s", join_node(FIRST, "all")),
            "revoked",
        );
        n1.sh(&join_master(FIRST, &n1, "other"));
    });
}

#[test]
fn machines_do_not_follow_a_reinstalled_first_master() {
    drill(|site: &Site| {
        let [m1, m2, w1, n1] = hosts(site, ["m1", "m2", "w1", "n1"]);
        let join = join_node(FIRST, "nodes");
        m1.sh(INIT);
        start_first(&m1);
        n1.sh(&join);
        n1.sh("rm /etc/trireme/node.pem");
        assert!(n1.sh(&join).contains("has joined"));
        let by_token = m1.sh("trireme token create --master");
        let members = [
            (&m2, by_token.replace("ADDRESS", &m2.address)),
            (&w1, join_master(FIRST, &w1, "all") + " --witness"),
        ];
        for (host, line) in &members {
            host.sh(line);
        }

        m1.kill();
        m1.sh("find /etc/trireme /var/lib/trireme -mindepth 1 -delete");
        m1.sh(INIT);
        start_first(&m1);
        for (host, line) in &members {
            assert_rejected(host, line, "not the cluster that this machine joined");
        }
        assert_rejected(&n1, &join, "not the cluster that this node joined");
        n1.sh("trireme reset --yes");
        assert!(n1.sh(&join).contains("has joined"));
    });
}

#[test]
fn a_removed_master_does_not_count_as_set_up() {
    drill(|site: &Site| {
        let [m1, m2] = hosts(site, ["m1", "m2"]);
        // The cluster keeps its quorum without a read replica.
        let join = join_master(FIRST, &m2, "all").replace("--master", "--read-replica");
        m1.sh(INIT);
        start_first(&m1);
        m2.sh(&join);
        m2.start();
        m2.wait_ready();
        until("it is listed", || {
            m1.succeeds("trireme member list | grep m2")
        });
        m2.kill();
        assert_repeats(&m2, &join);
        m1.sh("trireme member remove m2");
        until("the cluster responds in time", || !m2.succeeds(&join));

        m2.start();
        assert_eq!(m2.wait_exit(), Some(4));
        m1.kill();
        assert_rejected(&m2, &join, "was removed from its cluster");
    });
}

#[test]
#[ignore = "a soak test: a restore and a rotation take a minute"]
fn soak_machines_join_after_a_restore_and_a_rotation() {
    drill(|site: &Site| {
        let [old, new, m2, n1, n2] = hosts(site, ["old", "new", "m2", "n1", "n2"]);
        let (dir, via) = (site.dir().display(), &new.address);
        let printed = old.sh(INIT);
        let pin = printed
            .split_whitespace()
            .find(|word| word.starts_with("sha256:"));
        start_first(&old);
        old.sh(&format!(
            "cd {dir}; trireme backup save all.backup; trireme backup secret >saved"
        ));
        old.wipe();
        new.sh(&format!(
            "cd {dir}; trireme backup restore all.backup --secret-file saved --address {via}"
        ));
        start_first(&new);
        let (node, master) = (join_node(via, "nodes"), join_master(via, &m2, "all"));
        n1.sh(&node);

        new.sh("trireme certs rotate");
        n2.sh(&format!("{node} --pin {}", pin.unwrap()));
        m2.sh(&master);
        m2.start();
        m2.wait_ready();
        new.wait_voters(2);
        assert_repeats(&n1, &node);

        let printed = new.sh("trireme certs retire --force");
        assert!(
            printed.contains("join secrets that will be revoked"),
            "{printed}"
        );
        assert_rejected(&n2, &join_master(via, &n2, "all"), "revoked");
        m2.sh("trireme token create --secret-file nodes; trireme token create --master --secret-file all");
        // The node has missed the rotation.
        assert!(n1.sh(&node).contains("has joined"));
        n1.start();
        new.kubectl().shows(&["node", "n1"], READY, "True");
        assert!(m2.sh(&master).contains("nothing was changed"));
        n2.sh(&format!(
            "trireme reset --yes; {}",
            join_master(&m2.address, &n2, "all")
        ));
        n2.start();
        n2.wait_ready();
    });
}
