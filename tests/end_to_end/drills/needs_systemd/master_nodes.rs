//! Masters that run pods (`--node`), and `--start`.

use serde_json::json;

use crate::drills::{Host, bed};
use crate::support::hogs::Hogs;
use crate::support::{Kubectl, until};

const IMAGE: &str = "trireme.local/bed:1";
const PROCESSES: &str = "systemctl show --property=MainPID,NRestarts trireme-server trireme-node";
const MASTERS: [&str; 2] = ["nodes", "--selector=node-role.kubernetes.io/control-plane"];

#[test]
fn a_master_is_protected_from_its_pods() {
    bed(|bed| {
        let [m1] = bed.hosts(["m1"]);
        let init = "trireme init --address 10.0.0.1 --node --start";
        m1.sh(init);
        let (kubectl, sh) = (&m1.kubectl(), &|line: &str| m1.sh(line));
        let hogs = Hogs {
            kubectl,
            sh,
            image: IMAGE,
        };
        let total_kib = m1.sh("awk '/MemTotal/ { print $2 }' /proc/meminfo");
        let total_kib: u64 = total_kib.trim().parse().unwrap();
        assert!(hogs.memory_limit() <= total_kib * 1024 - (1 << 30));

        // Hosts share the test machine's memory, so pods get little of it. Ordinary eviction is off.
        let reserved_kib = total_kib - (256 << 10);
        let init = format!(
            "{init} --node-set system-reserved=memory={reserved_kib}Ki --node-set 'eviction-hard=pid.available<1'"
        );
        assert!(m1.sh(&init).contains("is ready"));
        assert_eq!(hogs.memory_limit(), 256 << 20);
        let processes = m1.sh(PROCESSES);
        hogs.cpu_is_shared();
        hogs.memory_is_limited();
        hogs.a_burst_is_noticed(1 << 30);
        hogs.disk_keeps_free(1 << 30);
        kubectl.must(&["create", "configmap", "afterwards"]);
        assert!(m1.sh(&init).contains("nothing was changed"));
        assert_eq!(m1.sh(PROCESSES), processes);
    });
}

#[test]
fn a_failed_start_says_why_and_can_be_repeated() {
    bed(|bed| {
        let [m1, witness] = bed.hosts(["m1", "w1"]);
        let fails = |line: &str, reasons: &[&str]| {
            let error = m1.fails(line);
            assert!(reasons.iter().all(|one| error.contains(one)), "{error}");
        };
        m1.sh("trireme init --address 10.0.0.1 --node
            systemd-run --unit=rival --service-type=forking busybox httpd -p 2380");
        let start = "trireme init --address 10.0.0.1 --node --start";
        fails(start, &["trireme-server.service keeps exiting", "2380"]);
        m1.sh(
            "systemctl stop rival trireme-node; echo TRIREME_MAX_PODS=many >/etc/trireme/node.env",
        );
        fails(
            start,
            &["trireme-node.service exited with code 2", "max-pods"],
        );
        m1.sh("rm /etc/trireme/node.env; systemctl stop containerd");
        fails(&format!("{start} --start-timeout 3s"), &["runtime"]);
        m1.kubectl().shows(
            &MASTERS,
            "{.items[*].status.conditions[-1].reason}",
            "KubeletNotReady",
        );
        fails(
            &format!("{start} --start-timeout 1s"),
            &["NotReady: container runtime is down", "containerd.sock"],
        );
        m1.sh(&format!("systemctl start containerd; {start}"));
        assert_eq!(
            m1.kubectl().path(&MASTERS, "{.items[*].metadata.name}"),
            "m1"
        );
        m1.kubectl().must(&["delete", "node", "m1", "--wait=false"]);
        m1.kubectl()
            .shows(&MASTERS, "{.items[*].metadata.name}", "m1");

        witness.join_master(&m1, "--witness --start --peer-port 2390");
        witness.sh("systemctl is-active trireme-store; systemctl is-enabled trireme-store");
        m1.wait_voters(2);
        assert_peer_is_protected(&m1, &witness, 2390);
    });
}

/// Neither a Service nor a Node's pod range comes between a master that runs pods and its peer.
fn assert_peer_is_protected(master: &Host, peer: &Host, port: u16) {
    let kubectl = master.kubectl();
    let address = &peer.address;
    let service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": { "name": "greedy" },
        "spec": { "externalIPs": [address], "ports": [{ "port": port }] },
    });
    kubectl.apply(&service.to_string());
    // A running agent would read the member record only within a minute.
    master.sh("systemctl restart trireme-node");
    let warning = format!("Not proxying {address}:{port}");
    kubectl.prints(&["describe", "service", "greedy"], &warning);
    // Only new connections would be captured.
    master.sh("systemctl restart trireme-server");
    kubectl.prints(&["create", "configmap", "with-quorum"], "created");

    let node = json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": { "name": "greedy" },
        "spec": { "podCIDR": format!("{address}/32") },
    });
    let as_node = kubectl.with(&["--as=system:node:greedy", "--as-group=system:nodes"]);
    let error = as_node.feed_refused(&["create", "-f", "-"], &node.to_string());
    assert!(error.contains("not allowed to set its podCIDRs"), "{error}");
}

/// Runs a new pod on a machine, and a command in it.
#[track_caller]
pub(super) fn assert_runs_pod(kubectl: &Kubectl, host: &Host, name: &str) {
    let placement = format!(r#"--overrides={{"spec": {{"nodeName": "{}"}}}}"#, host.name);
    let run = [
        "run",
        name,
        "--image",
        IMAGE,
        &placement,
        "--command",
        "sleep",
        "3600",
    ];
    kubectl.prints(&run, "created");
    kubectl.prints(&["exec", name, "--", "hostname"], name);
}

#[test]
#[ignore = "a rotation and reboots of three machines: make soak"]
fn soak_the_three_machines_of_the_readme() {
    bed(|bed| {
        let [mut m1, m2, mut m3] = bed.hosts(["m1", "m2", "m3"]);
        m1.sh("trireme token generate >/run/trireme-bed/shared/join.secret");
        let flags = "--secret-file /run/trireme-bed/shared/join.secret --node --start --address";
        // Traefik's image cannot be pulled here, which must disturb nothing else.
        let init = format!("trireme init --ingress {flags} 10.0.0.1");
        m1.sh(&init);
        for host in [&m2, &m3] {
            host.sh(&format!(
                "trireme join https://10.0.0.1:6443 {flags} {}",
                host.address
            ));
        }
        let kubectl = m2.kubectl();
        assert_eq!(
            kubectl.path(&MASTERS, "{.items[*].metadata.name}"),
            "m1 m2 m3"
        );

        // The first node needs its own master neither now nor after a reboot.
        m1.sh("systemctl disable --now trireme-server");
        assert_runs_pod(&kubectl, &m1, "without-master");
        m1.power_off();
        m1.power_on();
        assert_runs_pod(&kubectl, &m1, "rebooted");
        m1.sh(&init);

        // A node that misses a whole rotation gets new credentials from its master.
        m3.sh("systemctl stop trireme-node");
        m2.sh("trireme certs rotate; trireme certs retire --force");
        m3.power_off();
        m3.power_on();
        assert_runs_pod(&kubectl, &m3, "missed-rotation");
        assert_runs_pod(&kubectl, &m1, "rotated");

        m3.sh("trireme reset --yes");
        m2.wait_voters(2);
        assert_eq!(m3.sh("ls /etc/trireme"), "backup-secrets\nnode.key\n");
        m3.fails("systemctl is-enabled trireme-server trireme-node");
        until("no process is left", || {
            !m3.succeeds("pgrep -x 'trireme|sleep'")
        });
    });
}
