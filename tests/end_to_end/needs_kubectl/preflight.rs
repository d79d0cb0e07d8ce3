//! `init` and `join` reject a master that would not run, and leave nothing behind.

use std::fs;

use serde_json::json;

use crate::support::machine::Machine;
use crate::support::sandbox::{sandboxed, system};
use crate::support::{refused, text, trireme};

#[track_caller]
fn assert_rejected(machine: &Machine, command: &str, reason: &str) {
    let words = Vec::from_iter(
        command
            .split(' ')
            .map(String::from)
            .chain(machine.flags.clone()),
    );
    let output = trireme(&words).output().unwrap();
    let error = text(&output.stderr);
    assert!(
        output.status.code() == Some(2) && error.contains(reason),
        "{command}: {}: {error}",
        output.status
    );
    assert_eq!(
        fs::read_dir(&machine.dir).into_iter().flatten().count(),
        0,
        "{command}"
    );
}

#[test]
fn needs_netns_init_parses_all_files() {
    sandboxed(
        "needs_kubectl::preflight::needs_netns_init_parses_all_files",
        || {
            let dir = tempfile::tempdir().unwrap();
            let machine = Machine::new(dir.path(), "a", "192.0.2.1");
            let file = dir.path().join("bad-file").display().to_string();
            fs::write(&file, "kind: Other\n").unwrap();
            for key in [
                "admission-control-config-file",
                "api-client-ca-file",
                "audit-policy-file",
                "authentication-config",
                "authentication-token-webhook-config-file",
                "authorization-config",
                "cluster-signing-key-file",
                "encryption-provider-config",
                "key-file",
                "peer-trusted-ca-file",
                "scheduler-config",
                "service-account-key-file",
                "tls-private-key-file",
                "token-auth-file",
            ] {
                assert_rejected(&machine, &format!("init --set={key}={file}"), "bad-file");
            }

            let inline = json!({
                "apiVersion": "pod-security.admission.config.k8s.io/v1", "kind": "PodSecurityConfiguration",
                "defaults": {"enforce": "strict", "audit-version": "1.30"},
                "exemptions": {"namespaces": ["a", "a"], "usernames": [""]},
            });
            let admission = json!({
                "apiVersion": "apiserver.k8s.io/v1alpha1", "kind": "AdmissionConfiguration",
                "plugins": [{"name": "PodSecurity", "configuration": inline}],
            });
            fs::write(&file, admission.to_string()).unwrap();
            let errors = [
                r#"defaults.enforce: Invalid value: "strict": must be one of privileged, baseline, restricted"#,
                r#"defaults.audit-version: Invalid value: "1.30": must be "latest" or "v1.x""#,
                r#"exemptions.namespaces[1]: Duplicate value: "a""#,
                r#"exemptions.usernames[0]: Invalid value: "": username must not be empty"#,
            ];
            let init = format!("init --set=admission-control-config-file={file}");
            assert_rejected(&machine, &init, &errors.join(", "));
        },
    );
}

#[test]
fn needs_netns_cluster_addresses_ranges_and_ports_are_checked() {
    sandboxed(
        "needs_kubectl::preflight::needs_netns_cluster_addresses_ranges_and_ports_are_checked",
        || {
            let dir = tempfile::tempdir().unwrap();
            let machine = |name, address| Machine::new(dir.path(), name, address);
            let first = machine("a", "192.0.2.1");
            for command in ["link add eth0 up type veth peer eth1", "link set eth1 up"] {
                system("ip", &Vec::from_iter(command.split(' ')));
            }
            let overlap = "--set=cluster-cidr=10.100.0.0/16";
            for (flags, reason) in [
                (
                    overlap,
                    "10.100.0.0/16 overlaps service-cluster-ip-range 10.96.0.0/12",
                ),
                ("--set=cluster-cidr=10.0.0.0/8", "10.0.0.0/8 overlaps"),
                (
                    "--set=service-cluster-ip-range=10.96.0.0/32",
                    "fewer than 8 addresses",
                ),
                (
                    "--set=service-cluster-ip-range=fd00:10:244::/112",
                    "overlaps",
                ),
                (
                    "--set=service-cluster-ip-range=192.0.2.0/24",
                    "contains this master's address 192.0.2.1",
                ),
                ("--set=cluster-cidr=10.8.0.0/25", "cluster-cidr"),
                (
                    "--api-port=2380",
                    "port 2380 is also that of listen-peer-urls",
                ),
                (
                    "--set=listen-api-url=https://192.0.2.9:6443",
                    "cannot listen on 192.0.2.9:6443",
                ),
                ("--set=controllers=deploymnet", "there is no deploymnet"),
                ("--set=log-level=a=b", "log-level"),
                (
                    "--vip=10.96.0.9 --set=vip-interface=eth0",
                    "contains the virtual IP 10.96.0.9",
                ),
            ] {
                assert_rejected(&first, &format!("init {flags}"), reason);
            }

            let behind_nat = machine("nat", "192.0.2.7");
            system("ip", &["address", "delete", "192.0.2.7/32", "dev", "lo"]);
            let error = refused(&[vec!["init".to_string()], behind_nat.flags.clone()].concat());
            assert!(
                error.contains("192.0.2.7 is not an address of this machine"),
                "{error}"
            );
            behind_nat.must(&["init", "--skip-network-checks"].map(String::from));

            // A cluster whose ranges overlap starts, and takes more masters.
            let _server = first.start_master(
                &first.must(&["init", overlap, "--skip-network-checks"].map(String::from)),
            );
            first.is_served();
            let invitation = first.invite_master();
            assert_rejected(
                &machine("b", "10.97.0.1"),
                &invitation.join(" "),
                "contains this master's address",
            );
            machine("c", "192.0.2.3").must(&invitation);
        },
    );
}
