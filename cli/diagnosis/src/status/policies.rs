//! NetworkPolicy: the mode, the nodes that do not apply it, and in `audit` the traffic that would be dropped.
//! None of it changes the exit code.

mod audit;

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use client::dynamic::text;
use client::errors::chain;
use controllers::node::Node;
use network_policy::Mode;
use network_policy::report::NodeStatus;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use terminal::counted;

use crate::enforcement::{self, Enforcer, UnusablePolicy};
use crate::explain::abridged;
use audit::Audit;

const ANY_POLICY: &str = "/apis/networking.k8s.io/v1/networkpolicies?limit=1";
/// A Node takes about 10 kB.
const NODES_MAX: usize = 1000;
const ENFORCE_LOCALLY: &str = "trireme dev --set network-policy=enforce";

/// The state of NetworkPolicy in a cluster.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    mode: Option<Mode>,
    has_policies: bool,
    enforce_command: Option<&'static str>,
    /// The nodes with the built-in pod network. Nodes are read only if there are policies.
    nodes: usize,
    /// Whether there are more than [`NODES_MAX`] nodes.
    truncated: bool,
    /// The nodes that are not known to apply the mode, by cause.
    not_enforcing: BTreeMap<&'static str, Vec<String>>,
    unusable_policies: Vec<UnusablePolicy>,
    audit: Option<Audit>,
    /// The request that failed; the other fields are then incomplete.
    error: Option<String>,
}

#[derive(Deserialize)]
struct List<T> {
    metadata: Value,
    items: Vec<T>,
}

/// `None` if the masters have no such setting. `is_local` means a cluster of `trireme dev`.
pub async fn ask(client: Result<kube::Client>, is_local: bool) -> Option<Report> {
    let mut report = Report::default();
    let result = async { report.read(client?).await }.await;
    report.error = result.err().map(|error| chain(&*error));
    if matches!(report.mode, Some(Mode::Audit | Mode::Off)) {
        report.enforce_command = Some(if is_local {
            ENFORCE_LOCALLY
        } else {
            enforcement::ENFORCE
        });
    }
    (report.mode.is_some() || report.error.is_some()).then_some(report)
}

impl Report {
    async fn read(&mut self, client: kube::Client) -> Result<()> {
        let Some(setting) = enforcement::setting(&client).await? else {
            return Ok(());
        };
        (self.mode, self.unusable_policies) = (Some(setting.mode), setting.errors);
        if setting.mode == Mode::Off {
            return Ok(());
        }
        let policies: List<IgnoredAny> = enforcement::get(&client, ANY_POLICY)
            .await
            .context("cannot list policies")?;
        self.has_policies = !policies.items.is_empty();
        if !self.has_policies {
            return Ok(());
        }
        let path = format!("/api/v1/nodes?limit={NODES_MAX}");
        let nodes: List<Node> = enforcement::get(&client, &path)
            .await
            .context("cannot list nodes")?;
        self.truncated = !text(&nodes.metadata["continue"]).is_empty();
        self.count(&nodes.items);
        if setting.mode == Mode::Audit && self.nodes > 0 {
            self.audit = Some(audit::ask(&client, &nodes.items).await);
        }
        Ok(())
    }

    fn count(&mut self, nodes: &[Node]) {
        let wanted = if self.mode == Some(Mode::Audit) {
            NodeStatus::Audit
        } else {
            NodeStatus::Enforce
        };
        for node in nodes {
            let is_silent = node
                .condition("Ready")
                .is_none_or(|ready| ready.status == "Unknown");
            let enforcer = match Enforcer::of(node) {
                // The annotation outlives the agent.
                Enforcer::Agent(_) if is_silent => Enforcer::Agent(None),
                other => other,
            };
            self.nodes += usize::from(enforcer != Enforcer::Other);
            if ![Enforcer::Other, Enforcer::Agent(Some(wanted))].contains(&enforcer) {
                self.not_enforcing
                    .entry(enforcer.describe())
                    .or_default()
                    .push(node.name().into());
            }
        }
    }

    /// `None` for an enforcing cluster without policies.
    pub fn table(&self) -> Option<String> {
        let mode = self.mode?;
        let failing: usize = self.not_enforcing.values().map(Vec::len).sum();
        let applied = format!(
            "applied on {} of {} nodes",
            self.nodes - failing,
            self.nodes
        );
        let state = match mode {
            Mode::Off => "policies are ignored".into(),
            _ if self.error.is_some() => "its effect is unknown".into(),
            Mode::Enforce if !self.has_policies => return None,
            _ if !self.has_policies => {
                "there are no policies, and new ones would not be enforced".into()
            }
            _ if self.nodes == 0 => "no node runs the built-in pod network".into(),
            Mode::Audit => format!("denied traffic is recorded and passes; {applied}"),
            Mode::Enforce => applied,
        };
        let mut lines = vec![format!("NETWORK POLICY\n{mode}: {state}")];
        lines.extend(
            self.truncated
                .then(|| format!("Only the first {NODES_MAX} nodes were checked.")),
        );
        lines.extend(
            self.enforce_command
                .map(|command| format!("To enforce policies: {command}")),
        );
        lines.extend(self.audit.as_ref().map(|audit| audit.text(self.nodes)));
        Some(lines.join("\n"))
    }

    /// A line for each reason why policies may not apply.
    pub fn warnings(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(
            self.error
                .iter()
                .map(|error| format!("the state of NetworkPolicies is unknown: {error}")),
        );
        let command = self.enforce_command.filter(|_| self.nodes > 0);
        lines.extend(command.map(|command| {
            format!("NetworkPolicies are only audited; to enforce them: {command}")
        }));
        lines.extend(self.not_enforcing.iter().map(|(cause, names)| {
            format!(
                "nodes do not confirm the setting network-policy ({}): {cause}",
                counted(names)
            )
        }));
        lines.extend(self.unusable_policies.first().map(|first| {
            let (UnusablePolicy { namespace, name, error }, count) = (first, self.unusable_policies.len());
            abridged(&format!("NetworkPolicy {namespace}/{name} is unusable (1 of {count}) and denies traffic in its namespace: {error}"))
        }));
        lines
    }
}

#[cfg(test)]
mod tests {
    use network_policy::report::ANNOTATION;
    use serde_json::json;

    use super::*;

    #[test]
    fn nodes_that_cannot_enforce_are_named() {
        let nodes = [
            ("a", "vxlan", "enforce", "True"),
            ("b", "vxlan", "failed", "True"),
            ("c", "direct", "", "True"),
            ("d", "", "", "True"),
            ("e", "vxlan", "enforce", "Unknown"),
        ];
        let nodes = nodes.map(|(name, network, status, ready)| {
            let annotations =
                BTreeMap::from([(enforcement::POD_NETWORK, network), (ANNOTATION, status)]);
            let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
            serde_json::from_value::<Node>(
                json!({"metadata": {"name": name, "annotations": annotations}, "status": status}),
            )
            .unwrap()
        });
        let mut report = Report {
            mode: Some(Mode::Enforce),
            has_policies: true,
            ..Report::default()
        };
        report.count(&nodes);
        assert_eq!(
            report.table().unwrap(),
            "NETWORK POLICY\nenforce: applied on 1 of 4 nodes"
        );
        assert_eq!(
            report.warnings(),
            [
                "nodes do not confirm the setting network-policy (1: b): the agent cannot load the rules",
                "nodes do not confirm the setting network-policy (2: c, e): the agent's state is unknown",
            ]
        );
    }
}
