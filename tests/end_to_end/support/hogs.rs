//! Pods that take all the CPU, memory and disk space that they can get from a node that protects a master.

use std::time::Duration;

use serde_json::json;

use super::Kubectl;

const MIB: u64 = 1 << 20;
/// Enough for an emulated machine.
const TIMEOUT: Duration = Duration::from_secs(180);
const SPIN: &str = "taskset 1 sh -c 'while :; do :; done'";

/// The only node of a cluster, under systemd.
pub(crate) struct Hogs<'a> {
    pub(crate) kubectl: &'a Kubectl,
    /// Runs a script on the node's machine.
    pub(crate) sh: &'a dyn Fn(&str) -> String,
    /// An image with busybox.
    pub(crate) image: &'a str,
}

impl Hogs<'_> {
    /// The memory limit of all pods together, on cgroup v1 or v2.
    pub(crate) fn memory_limit(&self) -> u64 {
        self.number("cd /sys/fs/cgroup; cat kubepods*/memory.max 2>/dev/null || cat memory/kubepods*/memory.limit_in_bytes")
    }

    /// On one CPU, a system service gets about as much time as four busy processes of a pod, or more.
    pub(crate) fn cpu_is_shared(&self) {
        self.run(
            "cpu",
            &format!("for i in 1 2 3 4; do {SPIN} in-pod & done; wait"),
        );
        self.shows("cpu", "{.status.phase}", "Running");
        let percent = self.number(&format!(
            r#"systemd-run --quiet --unit=rival --property=CPUWeight=1000 --service-type=exec {SPIN} in-service
            ticks() {{ for pid in $(pgrep -f " $1$"); do cat /proc/$pid/stat; done | awk '{{ n += $14 + $15 }} END {{ print n + 0 }}'; }}
            for _ in 1 2 3 4; do
                pod=$(ticks in-pod); service=$(ticks in-service)
                for _ in $(seq 120); do [ $(($(ticks in-pod) - pod)) -lt 100 ] || break; sleep 1; done
                percent=$((($(ticks in-service) - service) * 100 / ($(ticks in-pod) - pod)))
                [ $percent -lt 50 ] || break
            done
            echo $percent
            systemctl stop rival"#
        ));
        eprintln!("a service gets {percent} % of the pods' CPU time");
        // Other services use part of the weight, most of all just after their start. One process among five would get 25.
        assert!(percent >= 50);
        self.kubectl.must(&["delete", "pod", "cpu"]);
    }

    /// A pod without a limit cannot take the reserved memory.
    pub(crate) fn memory_is_limited(&self) {
        let mebibytes = self.memory_limit() / MIB + 64;
        self.run(
            "memory",
            &format!("exec dd if=/dev/zero of=/dev/null count=1 bs={mebibytes}M"),
        );
        let state = "{.status.containerStatuses[0].state.terminated.exitCode}";
        self.shows("memory", state, "137");
    }

    /// A pod that writes to a volume is stopped near the floor, and a modest writer keeps running.
    pub(crate) fn disk_keeps_free(&self, floor: u64) {
        self.run("modest", "while :; do date >>/volume/dates; sleep 1; done");
        self.shows("modest", "{.status.phase}", "Running");
        self.fill_to(floor);
        // Paced, so that the space that is left does not depend on the speed of the disk.
        self.run("disk", "while dd if=/dev/zero bs=1M count=8 >>/volume/zeros; do usleep 200000; done; sleep 3600");
        self.shows("disk", "{.status.reason}", "Evicted");
        let message = self.kubectl.path(&["pod", "disk"], "{.status.message}");
        assert!(message.contains("the data of a master"), "{message}");
        eprintln!(
            "{} MiB are left of a floor of {}",
            self.free() / MIB,
            floor / MIB
        );
        assert!(self.free() > floor / 4);
        self.shows("modest", "{.status.phase}", "Running");
    }

    /// A pod that crosses the floor and stops writing between two checks of the agent is evicted too.
    pub(crate) fn a_burst_is_noticed(&self, floor: u64) {
        let write = "dd if=/dev/zero of=zeros bs=1M count=128";
        self.run(
            "burst",
            &format!(
                "cd /volume; until [ -e go ]; do sleep 1; done; {write}; touch done; sleep 3600"
            ),
        );
        self.shows("burst", "{.status.phase}", "Running");
        (self.sh)("systemctl kill --signal=STOP trireme-node");
        self.fill_to(floor);
        (self.sh)(
            "cd /var/lib/trireme-volumes; touch go
            timeout 180 sh -c 'until [ -e done ]; do sleep 0.1; done'
            systemctl kill --signal=CONT trireme-node",
        );
        self.shows("burst", "{.status.reason}", "Evicted");
        (self.sh)("cd /var/lib/trireme-volumes; rm filler zeros; sync -f .");
    }

    /// Leaves a little more than `floor` free.
    fn fill_to(&self, floor: u64) {
        let filler = self.free() - floor - 32 * MIB;
        (self.sh)(&format!(
            "fallocate --length {filler} /var/lib/trireme-volumes/filler"
        ));
    }

    fn free(&self) -> u64 {
        self.number("df --block-size=1 --output=avail /var/lib/trireme-volumes | tail -n 1")
    }

    fn run(&self, name: &str, script: &str) {
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
            "spec": {
                "restartPolicy": "Never",
                "terminationGracePeriodSeconds": 1,
                "volumes": [{"name": "v", "hostPath": {"path": "/var/lib/trireme-volumes", "type": "DirectoryOrCreate"}}],
                "containers": [{
                    "name": "main", "image": self.image, "command": ["sh", "-c", script],
                    "resources": {"requests": {"cpu": "100m"}},
                    "volumeMounts": [{"name": "v", "mountPath": "/volume"}],
                }],
            },
        });
        self.kubectl.prints(&["get", "serviceaccounts"], "default");
        self.kubectl.allow_privileged_pods();
        self.kubectl.apply(&pod.to_string());
    }

    #[track_caller]
    fn shows(&self, pod: &str, path: &str, expected: &str) {
        self.kubectl
            .shows_within(TIMEOUT, &["pod", pod], path, expected);
    }

    fn number(&self, script: &str) -> u64 {
        let output = (self.sh)(script);
        output.trim().parse().expect(&output)
    }
}
