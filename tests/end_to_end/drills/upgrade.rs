//! Upgrades (`docs/operate/upgrading.md`): with crashes under load from the binary in `PREVIOUS_TRIREME`, and with all
//! masters stopped from the first release. [`minor`] switches the Kubernetes minor, and needs no second binary.

mod minor;

use std::fs;
use std::path::{Path, PathBuf};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{Host, Load, drill};
use crate::support::{Kubectl, binary, old_release, until};

/// The commit of 0.1.0+20261225.
const FIRST_RELEASE: &str = "56325f7";
const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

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
#[ignore = "builds the first release"]
fn soak_needs_history_the_data_of_the_first_release_opens() {
    let old = old_release(FIRST_RELEASE);
    drill(|site| {
        let masters = site.cluster_with(Path::new(&old), 3, "");
        let m1 = &masters[0];
        kubectl(m1).feed(&["create", "--raw", DEFINITIONS, "-f", "-"], &definition());
        let load = Load::start(&Vec::from_iter(&masters));
        load.wait_for(30);
        let history = load.stop();

        masters.iter().for_each(Host::stop);
        for master in &masters {
            master.install(Path::new(binary()));
            master.start();
        }
        masters.iter().for_each(wait_healthy);
        until("it is finalized", || {
            m1.succeeds("trireme upgrade finalize")
        });
        assert_eq!(upgrade_status(m1)["formatLevel"], 6);
        for master in &masters {
            history.assert_kept(master);
            until("the stored CRD is served", || {
                kubectl(master).succeeds(&["get", "--raw", WIDGETS])
            });
        }
    });
}

#[test]
#[ignore = "twenty crashes of three masters"]
fn soak_needs_previous_release_no_write_is_lost_with_a_crash_at_each_step() {
    drill(|site| {
        let old = PathBuf::from(std::env::var_os("PREVIOUS_TRIREME").unwrap());
        let new = Path::new(binary());
        let masters = site.cluster_with(&old, 3, "");
        let [m1, m2, m3] = [&masters[0], &masters[1], &masters[2]];
        let load = Load::start(&[m1, m2, m3]);
        replace_with_crashes(m1, new, &load);
        let error = m1.fails("trireme upgrade finalize");
        assert!(error.contains("m2 runs an older release"), "{error}");
        for master in [m2, m3] {
            replace_with_crashes(master, new, &load);
        }

        // Its JSON exceeds 1 MiB, so it is stored as protobuf.
        let quotes = "\"".repeat(600_000);
        let large = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "large"}, "data": {"a": quotes}});
        let path = "/api/v1/namespaces/default/configmaps";
        kubectl(m1).feed(&["create", "--raw", path, "-f", "-"], &large.to_string());
        for binary in [old.as_path(), new] {
            for master in &masters {
                replace_with_crashes(master, binary, &load);
                assert!(kubectl(master).path(&["configmap", "large"], "{.data.a}") == quotes);
                master.sh("trireme certs renew");
            }
        }
        assert_eq!(upgrade_status(m2)["formatLevel"], 4);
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

        m3.stop();
        m3.install(&old);
        m3.start();
        assert_eq!(m3.wait_exit(), Some(3));
        let refusal = "has format 6, this program reads up to 4";
        assert!(m3.log().contains(refusal), "{}", m3.log());
        m3.install(new);
        m3.start();
        wait_healthy(m3);
        load.wait_for(10);
        let history = load.stop();
        masters
            .iter()
            .for_each(|master| history.assert_kept(master));
    });
}
