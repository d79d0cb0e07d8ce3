//! A joined node with `seccomp-default` and `pod-max-pids`, and what it reports of commands that hold secrets.

use serde_json::{Value, json};

use crate::drills::bed;
use crate::support::Kubectl;

const SECRET: &str = "hunter2";

fn start(kubectl: &Kubectl, name: &str, mut container: Value) {
    container["name"] = "main".into();
    container["image"] = "trireme.local/bed:1".into();
    container["env"] = json!([
        {"name": "LITERAL", "value": SECRET},
        {"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "keys", "key": name, "optional": true}}},
    ]);
    let spec = json!({"containers": [container], "restartPolicy": "Never"});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    kubectl.apply(&pod.to_string());
}

#[test]
fn pods_are_confined_and_their_errors_quote_no_values() {
    bed(|bed| {
        let [m1, n1] = bed.hosts(["m1", "n1"]);
        m1.sh("trireme init --address 10.0.0.1 --start");
        let join = m1.sh("trireme token create");
        n1.sh(&format!(
            "{} --start --node-set seccomp-default=true --node-set pod-max-pids=20",
            join.trim()
        ));
        let kubectl = m1.kubectl();
        kubectl.prints(&["get", "serviceaccounts"], "default");
        let values = json!({"program": SECRET, "nul": format!("{SECRET}\0")});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "keys"}, "stringData": values});
        kubectl.apply(&secret.to_string());

        let forks = "grep Seccomp: /proc/1/status; for i in $(seq 20); do sleep 3600 & done";
        start(&kubectl, "forks", json!({"command": ["sh", "-c", forks]}));
        start(&kubectl, "program", json!({"command": ["/login $(KEY)"]}));
        start(&kubectl, "nul", json!({"command": ["true"]}));
        let probed = |command| json!({"command": ["sleep", "3600"], "readinessProbe": {"exec": {"command": command}}});
        start(
            &kubectl,
            "slow",
            probed(json!(["sh", "-c", "exec sleep 9 # $(LITERAL)"])),
        );
        start(&kubectl, "absent", probed(json!(["/check $(LITERAL)"])));

        kubectl.prints(&["logs", "forks"], "Seccomp:\t2");
        kubectl.prints(&["logs", "forks"], "can't fork");
        let events = ["get", "events"];
        for message in [
            "timed out",
            "/check ",
            "/login ",
            "invalid environment variable",
        ] {
            kubectl.prints(&events, message);
        }
        for pod in ["program", "nul"] {
            kubectl.prints(&["get", "pod", pod], "StartError");
        }
        let statuses = ["get", "pods", "--output=jsonpath={.items[*].status}"];
        for text in [
            kubectl.must(&events),
            kubectl.must(&statuses),
            n1.sh("journalctl --unit trireme-node"),
        ] {
            assert!(!text.contains(SECRET), "{text}");
        }
    });
}
