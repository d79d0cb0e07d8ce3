//! The node's enforcement on the kubelet API: a JSON report, and gauges.

use std::io;
use std::time::Duration;

use network_policy::report::{DroppedFlow, NodeStatus, Report};
use node_base::ports::Protocol;
use seams::metrics::{labels, write_value, write_values};
use tokio::time::timeout;

use super::Policies;
use super::kernel::{self, Denial, OpenFlows};

/// Below the deadline of `trireme status`, which then still gets the recorded denials.
const OPEN_FLOWS_TIMEOUT: Duration = Duration::from_secs(3);

impl Policies {
    /// `None` if the pod network is switched off.
    pub async fn report(&self) -> io::Result<Option<Report>> {
        if !self.is_active() {
            return Ok(None);
        }
        let applied = self.applied.borrow().clone();
        let denials = match kernel::denials(&self.ctx.tasks).await {
            Err(_) if applied.kernel_error.is_some() => Vec::new(),
            result => result?,
        };
        let open = timeout(OPEN_FLOWS_TIMEOUT, self.denied_open_flows()).await;
        let open = open.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let audit_error = open
            .as_ref()
            .err()
            .map(|error| format!("cannot check open connections: {error}"));
        Ok(Some(Report {
            status: applied.status().unwrap_or_default(),
            revision: applied.revision,
            connected: applied.is_connected,
            error: applied
                .kernel_error
                .or(applied.stream_error)
                .or(audit_error),
            isolated_namespaces: applied.isolated_namespaces,
            drops: dropped_flows(&denials, open.unwrap_or_default()),
        }))
    }

    /// Empty unless the mode is `audit`. It waits for a change of the rules that is under way.
    async fn denied_open_flows(&self) -> io::Result<OpenFlows> {
        let mut audited = self.audited.subscribe();
        loop {
            let rules = audited.borrow_and_update().clone();
            let Some(rules) = rules else {
                return Ok(OpenFlows::new());
            };
            if let Some(flows) = rules.denied_flows(&self.ctx.tasks).await? {
                return Ok(flows);
            }
            // `self` holds the sender, so the wait cannot fail.
            _ = audited.changed().await;
        }
    }

    /// Appends the series that are read at each scrape.
    pub fn write_metrics(&self, page: &mut String) {
        if !self.is_active() {
            return;
        }
        let applied = self.applied.borrow();
        let current = applied.status().unwrap_or_default();
        let series = NodeStatus::ALL.map(|it| {
            (
                labels(&["status"], &[it.as_str()]),
                f64::from(it == current),
            )
        });
        let help = "1 for the NetworkPolicy mode that the node has applied, or for the reason why it has none.";
        write_values(page, "trireme_network_policy_status", help, series);
        for (name, help, value) in [
            (
                "trireme_network_policy_connected",
                "Whether the node receives changes of NetworkPolicies.",
                f64::from(applied.is_connected),
            ),
            (
                "trireme_network_policy_revision",
                "The store revision up to which the rules include every write.",
                applied.revision as f64,
            ),
            (
                "trireme_network_policy_isolated_namespaces",
                "Namespaces whose policies are unusable or unknown.",
                applied.isolated_namespaces.len() as f64,
            ),
        ] {
            write_value(page, name, help, value);
        }
    }
}

/// The recorded denials in their order, then the open connections without a record.
fn dropped_flows(denials: &[Denial], mut open: OpenFlows) -> Vec<DroppedFlow> {
    let flow = |(source, destination, protocol, port), packets, open| DroppedFlow {
        source,
        destination,
        protocol: protocol_name(protocol),
        port,
        packets,
        open,
    };
    let mut flows = Vec::from_iter(denials.iter().map(|it| {
        let key = (it.source, it.destination, it.protocol, it.port);
        flow(key, it.packets, open.remove(&key).unwrap_or(0))
    }));
    flows.extend(open.into_iter().map(|(key, count)| flow(key, 0, count)));
    flows
}

fn protocol_name(number: u8) -> String {
    let known = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
    match known.iter().find(|it| it.number() == number) {
        Some(protocol) => protocol.to_string().to_uppercase(),
        None => number.to_string(),
    }
}
