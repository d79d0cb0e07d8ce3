//! Turns the findings of the agent's duties into the condition `AgentDegraded`.

use std::time::Duration;

use client::node::AGENT_DEGRADED;
use k8s_openapi::api::core::v1::Node;
use node_base::context::Context;
use seams::{Duty, Evidence, Finding, Weight};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::node_objects::Condition;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Every agent watches every Node, so the message must stay small.
const NAMED_MAX: usize = 3;
pub(super) const DUTY: Duty = Duty::new("node-findings", "report the agent's findings");

/// Publishes the message of the condition, which is empty without a finding. `lease` is the evidence of the renewals.
pub(super) async fn run(ctx: Context, lease: Evidence, message: watch::Sender<String>) {
    let (mut reported, mut quiet_until) = (Vec::new(), Instant::now());
    loop {
        sleep(ctx.seams.clock.until_tick(POLL_INTERVAL)).await;
        // An outage of the masters fails duties on all nodes. Their writes would only slow the recovery.
        if lease.is_failing() {
            quiet_until = Instant::now() + ctx.config.lease_duration * 2;
        }
        if Instant::now() < quiet_until {
            continue;
        }
        let mut findings = ctx.tasks.duties().findings();
        findings.retain(|one| one.weight > Weight::Note && !ctx.network_health.covers(&one.code));
        // The text of an error may change at each attempt, and that is worth no write.
        let codes = Vec::from_iter(findings.iter().map(|one| one.code.clone()));
        if codes != reported {
            let texts = Vec::from_iter(findings.iter().take(NAMED_MAX).map(Finding::text));
            message.send_replace(texts.join(". "));
            reported = codes;
        }
    }
}

/// A node that has never had a finding has the conditions of a stock one.
pub(super) fn wanted_condition<'a>(message: &'a str, node: &Node) -> Option<Condition<'a>> {
    let status = node.status.iter();
    let mut current = status.flat_map(|status| status.conditions.iter().flatten());
    let (status, reason) = if !message.is_empty() {
        ("True", "DutyFailing")
    } else if current.any(|one| one.type_ == AGENT_DEGRADED) {
        ("False", "DutiesMet")
    } else {
        return None;
    };
    Some(Condition {
        kind: AGENT_DEGRADED,
        status,
        reason,
        message,
    })
}
