//! A master with the operator's programs as its machine provider (`docs/setup/machine-providers.md`).

use nix::sys::signal::Signal;

use super::drill;
use crate::support::until;

/// `list` runs a script that the test replaces.
fn write_config(timeout: &str) -> String {
    format!(
        "echo \"{{apiVersion: trireme.io/v1, kind: MachineProviderConfiguration, name: rack, timeout: {timeout}, \
         exec: {{env: {{DIR: $PWD}}, list: [/bin/sh, $PWD/list.sh], \
         powerOff: [/bin/false], powerState: [/bin/echo, asleep]}}}}\" >provider.yaml"
    )
}

/// A child of the program holds a lock for as long as it lives.
const HANG: &str = "flock $DIR/lock sleep 900 & wait";
const NODE: &str = r#"{"apiVersion":"v1","kind":"Node","metadata":{"name":"n2"}}"#;

#[test]
fn a_broken_provider_is_named_and_its_programs_end_without_the_master() {
    drill(|site| {
        let m1 = &site.cluster(1, "")[0];
        let set = "trireme config set machine-provider-config=provider.yaml fencing=true";
        let list_with =
            |script: &str| m1.sh(&format!("echo '{script}' >next.sh; mv next.sh list.sh"));
        let is_hanging = || !m1.succeeds("flock -n lock true");
        m1.sh(&write_config("0s"));
        assert!(m1.fails(set).contains("timeout: must be between"));
        m1.sh(&write_config("2s"));
        m1.sh("touch list.sh; chmod 666 list.sh");
        assert!(m1.fails(set).contains("list.sh has mode 666"));
        m1.sh("chmod 644 list.sh");
        m1.sh(set);
        m1.sh("chmod 666 list.sh");
        until("status reports the script", || {
            m1.sh("trireme status 2>&1 || true")
                .contains("list.sh has mode 666")
        });
        m1.sh(&format!("echo '{NODE}' | kubectl --kubeconfig /etc/trireme/admin.kubeconfig create --raw /api/v1/nodes -f -"));
        for (script, warning) in [
            (
                "echo no route to the rack >&2; exit 1",
                Some("rack: list: /bin/sh failed (exit status: 1): no route to the rack"),
            ),
            ("true", Some("rack: lists no machines")),
            ("echo n2", Some("rack: powerState n2: unexpected response")),
            ("echo n1", None),
            (HANG, Some("rack: list: no response within 2s")),
        ] {
            list_with(script);
            until(script, || {
                let status = m1.sh("trireme status -o json || true");
                match warning {
                    Some(warning) => status.contains(warning),
                    None => {
                        status.contains(r#""findings""#)
                            && !status.contains(r#""code":"machine-provider""#)
                    }
                }
            });
        }
        let metrics = m1.kubectl().must(&["get", "--raw", "/metrics"]);
        assert!(metrics.contains(r#"trireme_machine_provider_healthy{provider="rack"} 0"#));

        until("the program hangs", is_hanging);
        m1.signal(Signal::SIGSTOP);
        until("the deadline ends the program of a frozen master", || {
            !is_hanging()
        });
        m1.signal(Signal::SIGCONT);

        m1.sh(&write_config("1h"));
        m1.sh(set);
        until("the program hangs again", is_hanging);
        m1.kill();
        until("the program of a killed master ends", || !is_hanging());
    });
}

#[test]
fn a_region_is_tainted_only_once_its_machines_are_off() {
    drill(|site| {
        let m1 = &site.cluster(1, "")[0];
        let lease =
            r#"{"apiVersion":"coordination.k8s.io/v1","kind":"Lease","metadata":{"name":"n2"}}"#;
        let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
        let kubectl = "kubectl --kubeconfig /etc/trireme/admin.kubeconfig";
        for (object, path) in [(NODE, "/api/v1/nodes"), (lease, leases)] {
            m1.sh(&format!(
                "echo '{object}' | {kubectl} create --raw {path} -f -"
            ));
        }
        m1.sh(&format!(
            "{kubectl} label node n2 topology.kubernetes.io/region=a"
        ));
        let fence = "trireme region fence a --power-off";
        assert!(m1.fails(fence).contains("fencing=true"));

        m1.sh("echo on >power; echo \"{apiVersion: trireme.io/v1, kind: MachineProviderConfiguration, \
               exec: {powerOff: [/bin/touch, $PWD/called], powerState: [/bin/cat, $PWD/power]}}\" >provider.yaml");
        m1.sh("trireme config set machine-provider-config=provider.yaml fencing=true");
        let record = format!(
            "{kubectl} get --raw /api/v1/namespaces/kube-system/configmaps/trireme-fencing"
        );
        let is_tainted = || {
            m1.sh(&format!("{kubectl} get --raw /api/v1/nodes/n2"))
                .contains("out-of-service")
        };
        until("fencing is on", || m1.succeeds(&record));
        let _waiting = m1.spawn(fence);
        until("the provider is called", || m1.succeeds("test -e called"));
        m1.sh(&format!(
            "{kubectl} create clusterrole nodes --verb=list,patch --resource=nodes
             {kubectl} create clusterrolebinding nodes --clusterrole=nodes --user=ops
             trireme kubeconfig --user ops --output ops.yaml"
        ));
        let as_ops = "trireme region unfence a --kubeconfig ops.yaml 2>&1";
        until("the role is in effect", || m1.succeeds(as_ops));
        let output = m1.sh(as_ops);
        assert!(output.contains("power off stay open"), "{output}");
        assert!(m1.sh(&record).contains("n2"));

        let output = m1.sh("trireme region unfence a 2>&1");
        assert!(!output.contains("warning"), "{output}");
        assert!(!m1.sh(&record).contains("n2") && !is_tainted());

        m1.sh("echo off >power");
        assert!(m1.sh(fence).contains("n2 is off"));
        assert!(
            m1.sh("trireme region unfence a")
                .contains("keep their taint")
        );
        assert!(is_tainted());
    });
}
