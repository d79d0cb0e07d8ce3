//! Nodes with `pod-network: none`, whose CNI plugin a DaemonSet installs after they have joined.

use crate::drills::bed;

const FLAGS: &str = "--node-set pod-network=none --start 2>&1";
const USE_INSTALL_DIR: &str =
    "sed -i s,/usr/lib/cni,/opt/cni/bin, /etc/containerd/config.toml; systemctl restart containerd";

#[test]
#[ignore = "waits for a CNI plugin that does not come: make soak"]
fn soak_a_daemon_set_installs_the_pod_network() {
    bed(|bed| {
        let [m1, n1] = bed.hosts(["m1", "n1"]);
        let printed = m1.sh(&format!("trireme init --address 10.0.0.1 --node {FLAGS}"));
        for advice in [
            r#"set bin_dir = "/opt/cni/bin""#,
            "until you install a CNI plugin",
        ] {
            assert!(printed.contains(advice), "{printed}");
        }
        m1.sh(USE_INSTALL_DIR);
        let kubectl = m1.kubectl();
        kubectl.allow_privileged_pods();
        kubectl.apply(include_str!("other_cni.yaml"));

        // This node has no plugin yet, but gets the DaemonSet's pod, so the command waits for it.
        n1.sh(USE_INSTALL_DIR);
        let printed = n1.sh(&format!("{} {FLAGS}", m1.sh("trireme token create").trim()));
        assert!(printed.contains("This machine is ready"), "{printed}");

        let fetch = "timeout 10 wget -qO- http://web.default.svc.cluster.local/hostname";
        kubectl.prints(&["exec", "client", "--", "sh", "-c", fetch], "web");
        let proxied = "/api/v1/namespaces/default/services/web/proxy/hostname";
        kubectl.prints(&["get", "--raw", proxied], "web");
        assert!(n1.sh("ip link show master cni0").contains("veth"));
        assert_eq!(n1.sh("ls /etc/cni/net.d"), "10-bridge.conflist\n");
    });
}
