//! The switch from Kubernetes 1.36 to 1.37, and backups and migrations of both.

use std::fs;

use serde_json::Value;

use super::super::{Host, Load, Site, drill};
use super::{kubectl, upgrade_status};
use crate::support::until;

const NEW_PATHS: [&str; 2] = [
    "/apis/certificates.k8s.io/v1/clustertrustbundles",
    "/apis/storagemigration.k8s.io/v1",
];
const PIN: &str = "emulated-version";
const RESTORE: &str = "trireme backup restore --yes";

const ENCRYPTED_LEASES: &str = "
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets, leases.coordination.k8s.io]
  providers:
  - aesgcm: {keys: [{name: first, secret: MDEyMzQ1Njc4OWFiY2RlZg==}]}
";

/// It does not wait: a master must never answer for another minor than its cluster's.
#[track_caller]
fn assert_serves(master: &Host, minor: &str) {
    let kubectl = kubectl(master);
    for path in NEW_PATHS {
        let get = ["get", "--raw", path];
        match minor {
            "36" => assert!(kubectl.refused(&get).contains("NotFound"), "{path}"),
            _ => drop(kubectl.must(&get)),
        }
    }
    let version: Value = serde_json::from_str(&kubectl.must(&["get", "--raw=/version"])).unwrap();
    assert_eq!(
        [&version["minor"], &version["emulationMinor"]],
        ["37", minor]
    );
}

/// A master of a 1.36 cluster, as after an upgrade that is not finalized.
fn upgraded_master(site: &Site, flags: &str) -> Host {
    let master = site
        .cluster(1, &format!("--set {PIN}=1.36 {flags}"))
        .remove(0);
    let error = master.fails("trireme upgrade finalize");
    assert!(
        error.contains("m1 is held below Kubernetes 1.37"),
        "{error}"
    );
    master.sh(&format!("trireme config unset {PIN} --allow-downtime"));
    master.wait_ready();
    master
}

/// Creates a ConfigMap, and returns its revision once the archive has it.
fn archived_point(master: &Host, name: &str) -> String {
    until("there is a backup", || {
        master.sh("trireme backup list").contains("any point")
    });
    let create = [
        "create",
        "configmap",
        name,
        "-o=jsonpath={.metadata.resourceVersion}",
    ];
    let point = kubectl(master).must(&create);
    let get = format!("trireme backup get configmap {name} -n default --at {point}");
    until("it is archived", || master.succeeds(&get));
    point
}

#[test]
fn all_masters_switch_at_once_while_they_serve() {
    drill(|site| {
        let keys = site.dir().join("keys.yaml");
        fs::write(&keys, ENCRYPTED_LEASES).unwrap();
        let flags = format!("--set encryption-provider-config={}", keys.display());
        let m1 = &upgraded_master(site, &flags);
        let [m2, m3] = &["m2", "m3"].map(|name| site.host(name));
        for master in [m2, m3] {
            master.join_master(m1, "");
            master.start();
            master.wait_ready();
        }
        m1.wait_voters(3);
        let masters = [m3, m2, m1];
        masters
            .iter()
            .for_each(|master| assert_serves(master, "36"));
        assert!(
            m2.sh("trireme status || true")
                .contains("serves Kubernetes 1.36")
        );
        until("it can finalize", || {
            upgrade_status(m2)["canFinalize"] == true
        });

        let load = Load::start(&masters);
        load.wait_for(10);
        let printed = m1.sh("trireme upgrade finalize");
        masters
            .iter()
            .for_each(|master| assert_serves(master, "37"));
        assert!(printed.contains("now serves Kubernetes 1.37"), "{printed}");
        load.wait_for(10);
        let history = load.stop();
        assert_eq!(history.failures, [""; 0]);
        history.assert_kept(m2);

        let error = m1.fails(&format!("trireme config set {PIN}=1.36"));
        assert!(error.contains("serves Kubernetes 1.37"), "{error}");
        m3.stop();
        m3.sh(&format!("echo '{PIN}: 1.36' >> /etc/trireme/server.yaml"));
        m3.start();
        assert_eq!(m3.wait_exit(), Some(2));
        assert!(
            m3.log()
                .contains("serves Kubernetes 1.37, and emulated-version is 1.36")
        );
    });
}

#[test]
fn a_token_from_before_the_switch_adds_no_dead_voter() {
    drill(|site| {
        let m1 = &site.cluster(1, &format!("--set {PIN}=1.36")).remove(0);
        let join = m1.sh("trireme token create --master");
        m1.sh(&format!("trireme config unset {PIN} --allow-downtime"));
        m1.wait_ready();
        until("it is finalized", || {
            m1.succeeds("trireme upgrade finalize")
        });

        let m2 = &site.host("m2");
        m2.sh(&join.trim().replace("ADDRESS", &m2.address));
        m2.start();
        assert_eq!(m2.wait_exit(), Some(2));
        assert!(m2.log().contains("was not added"), "{}", m2.log());
        assert!(!m1.sh("trireme member list").contains(&m2.address));

        m2.sh(&format!("sed -i /^{PIN}/d /etc/trireme/server.yaml"));
        m2.start();
        m2.wait_ready();
        m1.wait_voters(2);
    });
}

#[test]
fn backups_come_back_at_their_minor() {
    drill(|site| {
        let dir = site.dir().display();
        let master = &upgraded_master(site, "");
        let before = archived_point(master, "before");
        master.sh(&format!(
            "trireme backup save {dir}/36; trireme upgrade finalize"
        ));
        let after = archived_point(master, "after");
        master.sh(&format!(
            "trireme backup save {dir}/37; trireme backup secret > {dir}/secret"
        ));

        master.sh(&format!("{RESTORE} --in-place --at {before}"));
        master.wait_ready();
        assert_serves(master, "36");
        let namespace = format!("{RESTORE} {dir}/37 --namespace default");
        let error = master.fails(&namespace);
        assert!(error.contains("the cluster serves 1.36"), "{error}");
        kubectl(master).refused(&["get", "configmap", "after"]);

        let printed = master.sh(&format!("{RESTORE} --in-place --at {after}"));
        assert!(printed.contains("finalizes the upgrade"), "{printed}");
        master.wait_ready();
        assert_serves(master, "37");
        master.sh(&namespace);

        for minor in ["36", "37"] {
            master.wipe();
            master.sh(&format!(
                "trireme backup restore {dir}/{minor} --secret-file {dir}/secret --address {}",
                master.address
            ));
            master.start();
            master.wait_ready();
            assert_serves(master, minor);
        }
    });
}

/// An export with kubeadm's ConfigMap stands in for a kubeadm cluster.
#[test]
fn a_migration_keeps_the_minor_and_refuses_a_newer_one() {
    drill(|site| {
        let dir = site.dir().display();
        let master = &site.cluster(1, &format!("--set {PIN}=1.36"))[0];
        let system = kubectl(master).with(&["--namespace=kube-system"]);
        for minor in ["36", "37", "38"] {
            let data =
                format!("--from-literal=ClusterConfiguration=kubernetesVersion: v1.{minor}.1");
            system.must(&["create", "configmap", "kubeadm-config", &data]);
            master.sh(&format!("trireme migrate to-kubeadm {dir}/{minor}"));
            system.must(&["delete", "configmap", "kubeadm-config"]);
        }
        let migrate = |minor: &str| {
            master.wipe();
            format!(
                "trireme migrate from-kubeadm {dir}/{minor}/etcd.snapshot --kubernetes-dir {dir}/{minor} --address {} \
                 --set encryption-provider-config={dir}/{minor}/pki/encryption.yaml",
                master.address
            )
        };
        assert!(master.fails(&migrate("38")).contains("newer than the 1.37"));
        let error = master.fails(&format!("{} --set {PIN}=1.36", migrate("37")));
        assert!(error.contains("emulated-version is 1.36"), "{error}");
        assert!(!master.path("/var/lib/trireme/store").exists());
        for minor in ["36", "37"] {
            master.sh(&migrate(minor));
            master.start();
            master.wait_ready();
            assert_serves(master, minor);
            let exported = master.sh("trireme migrate to-kubeadm back; cat back/kubeadm.yaml");
            assert!(exported.contains(&format!("v1.{minor}.0")), "{exported}");
        }
    });
}
