//! A machine with Podman's CNI file and a plugin and a runtime that break, under systemd's watchdog.

use crate::drills::bed;
use crate::support::until;

const PODMAN: &str = r#"{"cniVersion": "0.4.0", "name": "podman", "plugins": [{"type": "bridge", "bridge": "cni-podman0",
    "ipam": {"type": "host-local", "ranges": [[{"subnet": "10.88.0.0/16"}]]}}]}"#;
const CONDITIONS: [&str; 4] = [
    "get",
    "node",
    "m1",
    r#"--output=jsonpath=<{.status.conditions[?(@.status=="True")].type}>"#,
];
const READY_MESSAGE: [&str; 4] = [
    "get",
    "node",
    "m1",
    r#"--output=jsonpath={.status.conditions[?(@.type=="Ready")].message}"#,
];

#[test]
fn a_node_is_ready_only_while_pods_work_and_restarts_when_it_hangs() {
    bed(|bed| {
        let [m1] = bed.hosts(["m1"]);
        m1.sh(&format!(
            "echo '{PODMAN}' | install -D /dev/stdin /etc/cni/net.d/87-podman-bridge.conflist"
        ));
        m1.sh("trireme init --address 10.0.0.1 --node --start");
        assert_eq!(m1.sh("curl --silent http://127.0.0.1:10248/healthz"), "ok");
        let kubectl = m1.kubectl();
        m1.sh("mv /usr/lib/cni/portmap /root");
        kubectl.prints(&["get", "node", "m1"], "NotReady");
        kubectl.prints(
            &["describe", "node", "m1"],
            "\"portmap\" of the network \"trireme\" is not in /usr/lib/cni",
        );
        m1.sh("mv /root/portmap /usr/lib/cni; chmod -x /usr/sbin/runc");
        kubectl.prints(&["run", "web", "--image=trireme.local/bed:1"], "created");
        kubectl.prints(&READY_MESSAGE, "container runtime cannot start pods");
        m1.sh("chmod +x /usr/sbin/runc");
        kubectl.prints(&CONDITIONS, "<Ready>");
        kubectl.prints(&["get", "pod", "web", "--output=wide"], "10.244.0.");

        m1.sh("chmod -x /usr/lib/cni/ptp");
        for unit in ["trireme-server", "trireme-node"] {
            assert_eq!(
                m1.sh(&format!(
                    "systemctl show --value --property=WatchdogUSec {unit}"
                )),
                "1min\n"
            );
        }
        m1.sh("printf '[Service]\\nWatchdogSec=6\\n' | install -D -m 644 /dev/stdin /etc/systemd/system/trireme-node.service.d/w.conf
            systemctl daemon-reload; systemctl restart trireme-node; systemctl kill --kill-who=main --signal=STOP trireme-node");
        until("systemd has restarted the agent", || {
            m1.sh("systemctl show --value --property=NRestarts trireme-node") == "1\n"
        });
        // The running pod keeps it Ready.
        kubectl.prints(&CONDITIONS, "NetworkUnavailable");
        kubectl.prints(&CONDITIONS, "Ready");
    });
}
