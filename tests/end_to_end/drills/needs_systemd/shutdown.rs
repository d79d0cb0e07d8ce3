//! Graceful node shutdown with the real systemd-logind.

use serde_json::json;

use crate::drills::{Host, bed};
use crate::support::until;

const READY: &str = r#"{.status.conditions[?(@.type=="Ready")].status}"#;
const OUTCOME: &str = "{.status.phase} {.status.reason}";
/// As unattended-upgrades does.
const LOWER_THE_DELAY: &str = "mkdir -p /etc/systemd/logind.conf.d
    printf '[Login]\\nInhibitDelayMaxSec=1\\n' >/etc/systemd/logind.conf.d/unattended.conf";

#[test]
#[ignore = "a soak test"]
fn soak_pods_stop_before_the_machine_does() {
    bed(|bed| {
        let [m1, mut node] = bed.hosts(["m1", "n1"]);
        m1.sh("trireme init --address 10.0.0.1 --start");
        node.sh(LOWER_THE_DELAY);
        node.sh(&format!(
            "mkdir /srv/pods; cat >/srv/pods/a.json <<'END'\n{}\nEND",
            pod("static", "")
        ));
        let settings = [
            "shutdown-grace-period=4m",
            "shutdown-grace-period-critical-pods=2m",
            "pod-manifest-path=/srv/pods",
        ];
        let join = m1.sh("trireme token create");
        node.sh(&format!(
            "{} --start --node-set {}",
            join.trim(),
            settings.join(" --node-set ")
        ));
        let kubectl = m1.kubectl();
        kubectl.allow_privileged_pods();
        let run = |name, class| {
            kubectl.apply(&pod(name, class));
            kubectl.shows(&["pod", name], READY, "True");
        };
        let static_pod_runs = |restarts: u32| {
            let path = format!("{READY} {{.status.containerStatuses[0].restartCount}}");
            kubectl.shows(&["pod", "static-n1"], &path, &format!("True {restarts}"));
        };
        run("first", "");
        run("driver", "system-node-critical");
        node.sh("systemctl restart trireme-node; touch /srv/static");
        static_pod_runs(0);

        begin_shutdown(&node);
        kubectl.shows(&["node", "n1"], READY, "False");
        kubectl.apply(&pod("late", ""));
        kubectl.shows(&["pod", "late"], OUTCOME, "Failed NodeShutdown");
        // This cancels the shutdown.
        node.sh("systemctl restart systemd-logind");
        kubectl.shows(&["node", "n1"], READY, "True");
        node.sh("touch /srv/first");
        kubectl.shows(&["pod", "first"], OUTCOME, "Failed Terminated");
        static_pod_runs(1);

        run("second", "");
        node.sh("touch /srv/second /srv/driver");
        begin_shutdown(&node);
        kubectl.shows(&["pod", "driver"], OUTCOME, "Failed Terminated");
        until("the machine is off", || !node.succeeds("true"));
        node.power_off();
        node.power_on();
        static_pod_runs(2);
        assert_eq!(
            node.sh("grep -v static /srv/stopped"),
            "first\nsecond\ndriver\n"
        );
    });
}

fn begin_shutdown(node: &Host) {
    until("the agent holds its lock", || {
        node.succeeds("systemd-inhibit --list | grep trireme")
    });
    node.sh("systemctl poweroff");
}

/// After SIGTERM it runs until `/srv/NAME` exists, adds its name to `/srv/stopped`, and fails.
fn pod(name: &str, priority_class: &str) -> String {
    let stop =
        format!("until [ -e /srv/{name} ]; do sleep 1; done; echo {name} >>/srv/stopped; exit 1");
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": name },
        "spec": {
            "nodeName": "n1",
            "priorityClassName": priority_class,
            "terminationGracePeriodSeconds": 600,
            "volumes": [{ "name": "srv", "hostPath": { "path": "/srv" } }],
            "containers": [{
                "name": "c",
                "image": "trireme.local/bed:1",
                "command": ["sh", "-c", format!("trap '{stop}' TERM; sleep 9999 & wait")],
                "volumeMounts": [{ "name": "srv", "mountPath": "/srv" }],
            }],
        },
    });
    pod.to_string()
}
