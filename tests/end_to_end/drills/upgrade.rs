//! Rolling upgrades and rollbacks under load (`docs/operate/upgrading.md`), between this build and the binary in
//! `OLD_TRIREME`. [`minor`] switches the Kubernetes minor, and needs no second binary.

mod minor;

use std::fs;
use std::path::{Path, PathBuf};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{Host, Load, drill};
use crate::support::{Kubectl, binary, until};

const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

fn old() -> PathBuf {
    std::env::var_os("OLD_TRIREME").unwrap().into()
}

/// kubectl for this master's own API server.
fn kubectl(master: &Host) -> Kubectl {
    let server = format!("--server=https://{}:6443", master.address);
    master.kubectl().with(&[&server])
}

fn definition() -> String {
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let version = json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}});
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced", "versions": [version],
            "names": {"plural": "widgets", "kind": "Widget"},
        },
    });
    definition.to_string()
}

fn upgrade_status(master: &Host) -> Value {
    serde_json::from_str(&master.sh("trireme upgrade status -o json")).unwrap()
}

/// The check between two steps.
fn wait_healthy(master: &Host) {
    master.wait_ready();
    until("the cluster is healthy", || {
        master.succeeds("trireme status")
    });
}

fn replace(master: &Host, binary: &Path, load: &Load) {
    master.install(binary);
    master.restart();
    wait_healthy(master);
    load.wait_for(10);
}

/// Kills the master while it drains, and again as soon as the other binary has opened its data.
fn replace_with_crashes(master: &Host, binary: &Path, load: &Load) {
    let count = |text: &str| master.log().matches(text).count();
    let (stops, starts) = (count("stopping"), count("bound="));
    master.install(binary);
    master.signal(Signal::SIGTERM);
    until("it drains", || count("stopping") > stops);
    master.kill();
    master.start();
    until("it starts", || count("bound=") > starts);
    master.kill();
    load.wait_for(5);
    master.start();
    wait_healthy(master);
}

#[test]
#[ignore = "nine restarts of three masters"]
fn soak_needs_old_release_no_request_fails_in_an_upgrade_and_a_rollback() {
    drill(|site| {
        let (old, new) = (old(), Path::new(binary()));
        let masters = site.cluster_with(&old, 3, "");
        let [m1, m2, m3] = [&masters[0], &masters[1], &masters[2]];
        let create = |master: &Host, path: &str, object: &str| {
            kubectl(master).feed(&["create", "--raw", path, "-f", "-"], object)
        };
        // The old release stores CRDs, but does not serve their resources.
        let is_served = |master: &Host| kubectl(master).succeeds(&["get", "--raw", WIDGETS]);
        create(m1, DEFINITIONS, &definition());
        assert!(!is_served(m1));
        let load = Load::start(&[m1, m2, m3]);

        replace(m1, new, &load);
        let status = upgrade_status(m1);
        let members = status["members"].as_array().unwrap().iter();
        let levels: Vec<&Value> = members.map(|member| &member["formatLevel"]).collect();
        assert_eq!(levels, [6, 1, 1]);
        let error = m1.fails("trireme upgrade finalize");
        assert!(error.contains("m2 runs an older release"), "{error}");
        assert_eq!(
            m1.sh("trireme status")
                .matches("older (not reported)")
                .count(),
            2
        );
        replace(m2, new, &load);
        replace(m3, new, &load);
        until("all masters have announced the new minor", || {
            upgrade_status(m3)["canFinalize"] == true
        });

        // Its JSON exceeds 1 MiB, so it is stored as protobuf.
        let quotes = "\"".repeat(600_000);
        let large = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "large"}, "data": {"a": quotes}});
        create(
            m1,
            "/api/v1/namespaces/default/configmaps",
            &large.to_string(),
        );
        until("widgets are served", || is_served(m1));
        let widget =
            r#"{"apiVersion":"example.com/v1","kind":"Widget","metadata":{"name":"kept"}}"#;
        create(m1, WIDGETS, widget);

        for master in [m3, m2, m1] {
            replace(master, &old, &load);
            assert!(kubectl(master).path(&["configmap", "large"], "{.data.a}") == quotes);
            master.sh("trireme certs renew");
        }
        for master in [m1, m2, m3] {
            replace(master, new, &load);
            until("widgets are served again", || is_served(master));
            kubectl(master).must(&["get", "--raw", &format!("{WIDGETS}/kept")]);
        }
        assert_eq!(upgrade_status(m2)["formatLevel"], 1);
        m2.sh("trireme upgrade finalize");
        assert_eq!(upgrade_status(m2)["formatLevel"], 6);

        m3.stop();
        m3.install(&old);
        m3.start();
        assert_eq!(m3.wait_exit(), Some(3));
        assert!(
            m3.log()
                .contains("has format 6, this program reads up to 1")
        );
        m3.install(new);
        m3.start();
        wait_healthy(m3);

        let history = load.stop();
        assert_eq!(history.failures, [""; 0]);
        masters
            .iter()
            .for_each(|master| history.assert_kept(master));
    });
}

#[test]
#[ignore = "twenty crashes of three masters"]
fn soak_needs_old_release_no_write_is_lost_with_a_crash_at_each_step() {
    drill(|site| {
        let (old, new) = (old(), Path::new(binary()));
        let masters = site.cluster_with(&old, 3, "");
        let [m1, m2, m3] = [&masters[0], &masters[1], &masters[2]];
        let load = Load::start(&[m1, m2, m3]);
        for binary in [new, &old, new] {
            for master in &masters {
                replace_with_crashes(master, binary, &load);
            }
        }
        m3.kill();
        until("the others have a quorum", || {
            m1.succeeds("trireme upgrade status")
        });
        let error = m1.fails("trireme upgrade finalize");
        assert!(error.contains("m3 is unreachable"), "{error}");
        m3.start();
        wait_healthy(m3);

        let finalize = m1.spawn("exec trireme upgrade finalize");
        until("the level is raised", || {
            upgrade_status(m2)["formatLevel"] == 6
        });
        drop(finalize);
        masters.iter().for_each(Host::kill);
        masters.iter().for_each(Host::start);
        masters.iter().for_each(wait_healthy);
        m1.sh("trireme upgrade finalize");
        for master in &masters {
            let identity = fs::read(master.path("/var/lib/trireme/store/identity.json"));
            let identity: Value = serde_json::from_slice(&identity.unwrap()).unwrap();
            assert_eq!(identity["format"], 6);
        }
        load.wait_for(10);
        let history = load.stop();
        masters
            .iter()
            .for_each(|master| history.assert_kept(master));
    });
}
