//! Why a node takes no pods.

use super::conditions::is_fault;
use super::facts::{Facts, items, text};
use super::report::{Finding, Report, State};

const CHECK_AGENT: &str = "Check that the machine runs and reaches the masters. On it: journalctl -u trireme-node -u kubelet (in a local cluster: trireme dev status)";

const REPAIR_NETWORK: &str = "New pods stay away until the cause is removed; running pods are not evicted. On the node: journalctl -u trireme-node (in a local cluster: DIR/node-N/log)";

pub(super) fn report(facts: &Facts) -> Report {
    let node = &facts.subject;
    let faults = node
        .conditions()
        .filter(|one| one.kind != "Ready" && is_fault(one));
    let mut findings = Vec::from_iter(faults.map(|one| {
        let finding = Finding::new(node, one.to_string());
        match one.kind {
            "NetworkUnavailable" => finding.advise(REPAIR_NETWORK),
            _ => finding,
        }
    }));
    let (state, summary) = match node.condition("Ready") {
        None => {
            findings.push(Finding::new(node, "it has no Ready condition").advise(CHECK_AGENT));
            (
                State::Unknown,
                "has never reported, so its health is unknown",
            )
        }
        Some(ready) if ready.status != "True" => {
            findings.insert(0, Finding::new(node, ready.to_string()).advise(CHECK_AGENT));
            (State::Unhealthy, "is not ready")
        }
        Some(_) if findings.is_empty() => (State::Healthy, "is ready"),
        Some(_) => (State::Unhealthy, "is ready, but reports a fault"),
    };
    if node.spec()["unschedulable"] == true {
        findings.push(
            Finding::new(node, "is cordoned")
                .advise(format!("kubectl uncordon {}", node.arguments())),
        );
    }
    let taints = items(&node.spec()["taints"]).iter();
    let taints =
        Vec::from_iter(taints.map(|one| format!("{}:{}", text(&one["key"]), text(&one["effect"]))));
    if !taints.is_empty() {
        findings.push(Finding::new(
            node,
            format!("has the taints {}", taints.join(", ")),
        ));
    }
    Report::new(node, state, summary, findings)
}
