//! Node-pressure eviction on a joined node with a small disk: the culprit goes, what it took returns, and a quiet pod stays.

use std::time::Duration;

use serde_json::json;

use crate::drills::{Host, bed};
use crate::support::{Kubectl, until};

const TIMEOUT: Duration = Duration::from_secs(180);
const QUIET_STATE: &str = "{.status.phase} {.status.containerStatuses[0].restartCount} {.status.containerStatuses[0].ready}";
const DISK_IS_FULL: &str = "[ $(stat -f -c %a /var/lib) -lt 256 ]";

struct Node {
    host: Host,
    kubectl: Kubectl,
    /// Before any pod ran. It depends on the size of the installed binary.
    initial_free_blocks: u64,
}

fn free_blocks(host: &Host) -> u64 {
    host.sh("stat -f -c %a /var/lib").trim().parse().unwrap()
}

/// `settings` are words for the node's shell.
fn with_node(settings: &[&str], run: impl FnOnce(&Node)) {
    bed(|hosts| {
        let [m1] = hosts.hosts(["m1"]);
        let host = hosts.host_with_disk("n1", "512M");
        m1.sh("trireme init --address 10.0.0.1 --start");
        let join = m1.sh("trireme token create");
        let flags = [&["eviction-pressure-transition-period=0s"], settings].concat();
        host.sh(&format!(
            "{} --start --node-set {}",
            join.trim(),
            flags.join(" --node-set ")
        ));
        let node = Node {
            initial_free_blocks: free_blocks(&host),
            host,
            kubectl: m1.kubectl(),
        };
        node.kubectl.prints(&["get", "serviceaccounts"], "default");
        node.kubectl.allow_privileged_pods();
        node.start("quiet", "Always", "seq 5000 | tee /file /disk/file");
        node.trigger("quiet");
        node.kubectl.prints(&["logs", "quiet"], "5000");
        run(&node);
    });
}

impl Node {
    /// Runs a pod that waits for its trigger.
    fn start(&self, name: &str, restart_policy: &str, script: &str) {
        let script =
            format!("until [ -e /triggers/{name} ]; do usleep 200000; done; {script}; sleep 3600");
        let mounts = ["triggers", "disk", "memory"]
            .map(|name| json!({"name": name, "mountPath": format!("/{name}")}));
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
            "spec": {
                "restartPolicy": restart_policy,
                "volumes": [
                    {"name": "triggers", "hostPath": {"path": "/run/triggers", "type": "DirectoryOrCreate"}},
                    {"name": "disk", "emptyDir": {}},
                    {"name": "memory", "emptyDir": {"medium": "Memory"}},
                ],
                "containers": [{
                    "name": "main", "image": "trireme.local/bed:1", "command": ["sh", "-c", script], "volumeMounts": mounts,
                }],
            },
        });
        self.kubectl.apply(&pod.to_string());
        self.shows(name, "{.status.phase}", "Running");
    }

    fn trigger(&self, name: &str) {
        self.host.sh(&format!("touch /run/triggers/{name}"));
    }

    #[track_caller]
    fn shows(&self, pod: &str, path: &str, expected: &str) {
        self.kubectl
            .shows_within(TIMEOUT, &["pod", pod], path, expected);
    }

    #[track_caller]
    fn assert_evicts(&self, name: &str, resource: &str, script: &str) {
        self.start(name, "Always", script);
        self.trigger(name);
        self.assert_evicted(name, resource);
        self.assert_recovers();
    }

    #[track_caller]
    fn assert_evicted(&self, name: &str, resource: &str) {
        self.shows(name, "{.status.phase} {.status.reason}", "Failed Evicted");
        let message = self.kubectl.path(&["pod", name], "{.status.message}");
        assert!(
            message.contains(&format!("resource: {resource}.")),
            "{message}"
        );
        let has_remains = format!(
            r#"ls -d /var/log/pods/default_{name}_* ||
            ctr -n k8s.io containers list -q 'labels."io.kubernetes.pod.name"=={name}' | grep ."#
        );
        until("its logs and containers are removed", || {
            !self.host.succeeds(&has_remains)
        });
    }

    #[track_caller]
    fn assert_recovers(&self) {
        until("the space returns", || {
            free_blocks(&self.host) > self.initial_free_blocks * 9 / 10
        });
        let conditions = r#"{.status.conditions[?(@.status=="True")].type}"#;
        self.kubectl
            .shows_within(TIMEOUT, &["node", "n1"], conditions, "Ready");
        assert_eq!(
            self.kubectl.path(&["pod", "quiet"], QUIET_STATE),
            "Running 0 true"
        );
        self.kubectl.prints(&["logs", "quiet"], "5000");
    }
}

#[test]
fn an_agent_that_starts_on_a_full_disk_evicts_only_the_writer() {
    with_node(&[], |node| {
        node.start(
            "hog",
            "Always",
            "while :; do cat /dev/zero >>/fill; usleep 50000; done 2>/dev/null",
        );
        node.host.sh("systemctl stop trireme-node");
        node.trigger("hog");
        until("the disk is full", || node.host.succeeds(DISK_IS_FULL));
        node.host.sh("systemctl start trireme-node");
        node.assert_evicted("hog", "ephemeral-storage");
        node.assert_recovers();
    });
}

#[test]
#[ignore = "an eviction for each way to fill a disk: make soak"]
fn soak_the_space_returns_wherever_a_pod_took_it() {
    with_node(&[], |node| {
        for (name, script) in [
            ("volume", "cat /dev/zero >/disk/fill"),
            ("log", "head -c 500000000 /dev/zero"),
            ("message", "cat /dev/zero >/dev/termination-log"),
        ] {
            node.assert_evicts(name, "ephemeral-storage", script);
        }
        node.assert_evicts(
            "inodes",
            "inodes",
            "mkdir /many; cd /many; seq 40000 | xargs touch 2>/dev/null",
        );
    });
}

#[test]
#[ignore = "waits for the runtime's retries: make soak"]
fn soak_a_writer_that_exits_on_a_full_disk_ends_and_frees_it() {
    with_node(&[], |node| {
        for (name, script) in [
            (
                "layer",
                "cat /dev/zero >/fill; cat /dev/zero >/rest; exit 1",
            ),
            ("log", "head -c 500000000 /dev/zero; exit 1"),
        ] {
            node.start(name, "Never", script);
            node.trigger(name);
            node.shows(name, "{.status.phase}", "Failed");
            node.assert_recovers();
        }
    });
}

#[test]
#[ignore = "waits for grace periods: make soak"]
fn soak_memory_pids_and_a_soft_threshold_each_evict_their_culprit() {
    // Hosts share the machine's memory and tasks, so the thresholds follow from what is free.
    let settings = [
        "system-reserved=memory=$(awk '/MemTotal/ { print $2 - 1048576 }' /proc/meminfo)Ki",
        r#""eviction-hard=memory.available<400Mi,pid.available<$((
            $(sort -n /proc/sys/kernel/{pid_max,threads-max} | sed -n 1p) - $(awk -F '[ /]' '{ print $5 }' /proc/loadavg) - 1000))""#,
        "'eviction-soft=nodefs.available<50%'",
        "eviction-soft-grace-period=nodefs.available=5s",
        "eviction-max-pod-grace-period=60",
    ];
    with_node(&settings, |node| {
        node.assert_evicts(
            "memory",
            "memory",
            "dd if=/dev/zero of=/memory/fill bs=1M count=400; dd if=/dev/zero bs=250M | sleep 3600",
        );
        node.assert_evicts("pids", "pids", "for i in $(seq 2000); do sleep 3600 & done");
        let slow_exit = "trap 'sleep 8; exit 7' TERM; dd if=/dev/zero of=/fill bs=1M count=260; sleep 3600 & wait";
        node.assert_evicts("soft", "ephemeral-storage", slow_exit);
        node.shows(
            "soft",
            "{.status.containerStatuses[0].state.terminated.exitCode}",
            "7",
        );
    });
}

#[test]
#[ignore = "waits for the runtime's retries: make soak"]
fn soak_a_dead_container_is_unready_while_the_disk_stays_full() {
    with_node(&["'eviction-hard=pid.available<1'"], |node| {
        node.start("job", "Never", "exit 0");
        node.host.sh("systemctl stop trireme-node
            systemd-run --unit=filler sh -c 'while :; do cat /dev/zero >>/var/lib/fill; echo >/var/lib/fill$(date +%N); sleep 0.1; done 2>/dev/null'");
        until("the disk is full", || {
            node.host.succeeds("[ $(stat -f -c %a /var/lib) = 0 ]")
        });
        node.host.sh("systemctl start trireme-node");
        until("the agent watches both containers", || {
            node.host.succeeds("[ $(ls -l /proc/$(systemctl show -P MainPID trireme-node)/fd | grep -c pidfd) -ge 2 ]")
        });
        node.trigger("job");
        node.shows("job", "{.status.containerStatuses[0].ready}", "false");
        // The runtime may manage to record the exit all the same.
        let has_ended =
            |row: &str| row.contains("ContainerStatusUnknown") || row.contains("Completed");
        node.kubectl.prints_within(
            TIMEOUT,
            &["get", "pod", "job"],
            has_ended,
            "an ended container",
        );
        node.host.sh("systemctl stop filler; rm /var/lib/fill*");
        node.shows("job", "{.status.phase}", "Succeeded");
        node.assert_recovers();
    });
}
