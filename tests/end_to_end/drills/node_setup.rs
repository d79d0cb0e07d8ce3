//! The node flags of `init` and `join`, and the masters' LoadBalancer pools, with hollow nodes and without systemd.

use super::{Site, drill};

/// Shows any file that was rewritten, even with the same contents.
const FILES: &str = "stat --format '%n %i %y' /etc/trireme/{node.yaml,node.pem,*.service}";

#[test]
fn invalid_node_flags_and_pools_change_nothing() {
    drill(|site: &Site| {
        let host = site.host("m1");
        let fails = |line: String, message: &str| {
            let error = host.fails(&line);
            assert!(error.contains(message), "{line}: {error}");
            assert_eq!(host.sh("ls -A /etc/trireme"), "", "{line}");
        };
        let init = "trireme init --address 10.0.0.1";
        let join =
            "trireme join https://10.0.0.1:6443 --token abcdef.0123456789abcdef --without-pin";
        for (flags, message) in [
            ("--node-labels disk", "is not KEY=VALUE"),
            ("--node-labels 'a=b c'", "invalid node label"),
            (
                "--node-labels node-role.kubernetes.io/worker=",
                "may not give itself",
            ),
            ("--node-taints a=b", "is not KEY=VALUE:EFFECT"),
            ("--node-taints :NoSchedule", "invalid taint spec"),
            (
                "--node-taints a=1:NoExecute,a=2:NoExecute",
                "duplicated taints",
            ),
            ("--node-set max-pod=3", "did you mean `max-pods`"),
            ("--node-set hostname-override=x", "use --name"),
            ("--node-set pod-manifest-path=pods", "absolute path"),
            ("--node-set client-ca-file=/absent", "/absent"),
            ("--node-config absent.yaml", "absent.yaml"),
            ("--name Upper", "not a valid node name"),
        ] {
            fails(format!("{init} --node --hollow {flags}"), message);
            fails(format!("{join} --hollow {flags}"), message);
        }
        for (setting, message) in [
            (
                "node-ip=10.0.0.9",
                "node-ip 10.0.0.9 is not an address of this machine",
            ),
            ("system-reserved=memory=1Pi", "memory=1Pi exceeds"),
            ("system-reserved=cpu=9999", "cpu=9999 exceeds"),
            ("system-reserved=pid=99999999", "pid=99999999 exceeds"),
            ("reserved-cpus=9999", "online CPUs"),
            (
                "cpu-manager-policy=static --node-set system-reserved=cpu=0",
                "needs reserved CPUs",
            ),
            (
                "image-credential-provider-config=/absent",
                "set it together",
            ),
            // These pass, and reach the check of the runtime.
            ("node-ip=10.0.0.9 --skip-network-checks", "cannot run pods"),
            ("system-reserved=cpu=500m,pid=100", "cannot run pods"),
        ] {
            let flags = format!("--container-runtime-endpoint /absent --node-set {setting}");
            fails(format!("{init} --node {flags}"), message);
            fails(format!("{join} {flags}"), message);
        }
        fails(format!("{join} --node"), "it is for masters");
        for (flags, message) in [
            ("--node-labels a=b", "only with --node"),
            (
                "--node --container-runtime-endpoint /absent",
                "cannot run pods",
            ),
            (
                "--set load-balancer-pools=10.0.1",
                "neither a CIDR nor a range",
            ),
            (
                "--set load-balancer-pools=10.0.0.0/28",
                "overlaps this master's address",
            ),
            (
                "--set load-balancer-pools=10.244.3.1-10.244.3.9",
                "overlaps cluster-cidr",
            ),
        ] {
            fails(format!("{init} {flags}"), message);
        }
    });
}

#[test]
fn a_node_needs_iptables_but_not_nft() {
    drill(|site: &Site| {
        let host = site.host("m1");
        host.sh("rm -f /usr/{bin,sbin}/{nft,iptables}");
        let error = host
            .fails("trireme init --address 10.0.0.1 --node --container-runtime-endpoint /absent");
        assert!(error.contains("iptables is missing"), "{error}");
        assert!(!error.contains("nft is missing"), "{error}");
    });
}

#[test]
fn joining_again_adds_to_the_operators_settings() {
    drill(|site: &Site| {
        let (m1, n1) = (&site.cluster(1, "")[0], site.host("n1"));
        let new_join = || format!("{} --hollow", m1.sh("trireme token create").trim());
        n1.sh(&format!(
            "echo 'node-capacity: [pods=7]' >more.yaml
            {} --name db --node-labels disk=hdd,rack=1 --node-taints dedicated=db:NoSchedule --node-config more.yaml
            printf '# mine\\nzone: z1\\n' >>/etc/trireme/node.yaml",
            new_join()
        ));
        let again = format!("{} --node-labels disk=ssd --set max-pods=7", new_join());
        n1.sh(&again);
        let settings = n1.sh("cat /etc/trireme/node.yaml");
        assert!(
            settings.contains("# mine\nzone: z1\nmax-pods"),
            "{settings}"
        );
        n1.start();
        let fields = "{.metadata.labels.disk} {.metadata.labels.rack} {.spec.taints[*].key} {.status.capacity.pods}";
        m1.kubectl()
            .shows(&["node", "db"], fields, "ssd 1 dedicated 7");

        let files = n1.sh(FILES);
        assert!(n1.sh(&again).contains("nothing was changed"));
        assert_eq!(n1.sh(FILES), files);
        n1.sh("echo '[' >>/etc/trireme/node.yaml");
        let files = n1.sh(FILES);
        assert!(n1.fails(&again).contains("node.yaml"));
        assert_eq!(n1.sh(FILES), files);
    });
}

#[test]
fn a_masters_node_loses_the_role_label_by_a_removal_but_not_by_a_restore() {
    drill(|site: &Site| {
        let flags = "--node --hollow";
        let (hosts, m3) = (site.cluster(2, flags), site.host("m3"));
        let m1 = &hosts[0];
        m3.join_master(m1, flags);
        m3.start();
        m1.wait_voters(3);
        let _nodes =
            [m1, &m3].map(|host| host.spawn("exec trireme node --config /etc/trireme/node.yaml"));
        let kubectl = m1.kubectl();
        let role = "node-role.kubernetes.io/control-plane";
        kubectl.apply(&format!(
            "apiVersion: v1\nkind: Node\nmetadata: {{name: other, labels: {{{role}: ''}}}}"
        ));
        let masters = ["nodes", &format!("--selector={role}")];
        kubectl.shows(&masters, "{.items[*].metadata.name}", "m1 m3 other");

        m1.sh("trireme backup save before; trireme backup restore --in-place --yes before");
        m1.wait_voters(3);
        for host in hosts.iter().chain([&m3]) {
            host.wait_ready();
            assert!(!host.log().contains("removed the role label"));
        }

        m1.sh("trireme backup confirm --yes --forget-missing");
        m1.sh("trireme member remove m3");
        kubectl.shows(&masters, "{.items[*].metadata.name}", "m1 other");
    });
}

#[test]
fn a_master_labels_its_node_and_serves_load_balancers() {
    drill(|site: &Site| {
        let flags = "--node --hollow --set load-balancer-pools=10.0.0.200-10.0.0.209";
        let m1 = &site.cluster(1, flags)[0];
        let _node = m1.spawn("exec trireme node --config /etc/trireme/node.yaml");
        let kubectl = m1.kubectl();
        kubectl.prints(&["get", "node", "m1"], "control-plane");
        kubectl.must(&[
            "label",
            "node",
            "m1",
            "node-role.kubernetes.io/control-plane-",
        ]);
        kubectl.prints(&["get", "node", "m1"], "control-plane");

        kubectl.must(&["create", "service", "loadbalancer", "web", "--tcp=80"]);
        let address = r"{.status.loadBalancer.ingress[0].ip} {.metadata.annotations.lb\.trireme\.io/announced-by}";
        kubectl.shows(&["service", "web"], address, "10.0.0.200 m1");

        let files = m1.sh(FILES);
        let repeated = m1.sh(&format!("trireme init --address 10.0.0.1 {flags}"));
        assert!(repeated.contains("nothing was changed"), "{repeated}");
        assert_eq!(m1.sh(FILES), files);
    });
}
