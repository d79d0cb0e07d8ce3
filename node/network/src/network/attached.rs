//! Follows the pods that the runtime has attached: keeps their host ports, and reports addresses of another network.

use std::collections::BTreeSet;
use std::time::Duration;

use client::{EventType, View};
use ipnet::IpNet;
use node_base::context::Context;
use node_base::pod_table::{PodEntry, PodTable};
use node_base::spec::PodExt;
use seams::{Duty, Evidence};
use tokio::time::{sleep, timeout};

use super::CHECK_INTERVAL;
use super::host_ports::{self, HostPorts};
use super::watches::ClusterWatches;

/// Batches the changes of many pods.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
pub(super) const DUTY: Duty = Duty::new("host-ports", "load the rules that restore host ports");

pub(super) async fn run(ctx: Context, table: PodTable, evidence: Evidence) {
    let nodes = ctx.informers.nodes();
    let mut changes = table.subscribe();
    let mut ports = HostPorts::default();
    let mut reported = BTreeSet::new();
    evidence.succeeded();
    table.adopted().await;
    loop {
        let pods = table.attached().unwrap_or_default();
        let mut wanted = BTreeSet::new();
        for PodEntry { pod, .. } in &pods {
            wanted.extend(
                pod.addresses()
                    .flat_map(|address| host_ports::mappings(pod, address)),
            );
        }
        if evidence
            .attempt(ports.ensure(&ctx.tasks, wanted))
            .await
            .is_err()
        {
            sleep(CHECK_INTERVAL).await;
        }
        if let Err(error) = ports.sweep(&ctx).await {
            tracing::warn!(%error, "cannot delete stale rules of host ports");
        }
        if let Some(node) = nodes.get("", &ctx.config.name) {
            reported = warn_of_foreign_addresses(&ctx, &node.network.pod_cidrs, &pods, &reported);
        }
        if timeout(
            ctx.seams.clock.until_tick(CHECK_INTERVAL),
            changes.changed(),
        )
        .await
        .is_ok()
        {
            sleep(MIN_INTERVAL).await;
        }
    }
}

/// Returns the UIDs of the pods with such an address. Those in `reported` get no further event.
fn warn_of_foreign_addresses(
    ctx: &Context,
    ranges: &[IpNet],
    pods: &[PodEntry],
    reported: &BTreeSet<String>,
) -> BTreeSet<String> {
    let mut foreign = BTreeSet::new();
    for PodEntry { pod, .. } in pods.iter().filter(|_| !ranges.is_empty()) {
        let Some(address) = pod
            .addresses()
            .find(|it| !ranges.iter().any(|range| range.contains(it)))
        else {
            continue;
        };
        foreign.insert(pod.uid().to_owned());
        if !reported.contains(pod.uid()) {
            let message = format!(
                "The pod's address {address} is outside the node's pod range. If another CNI configuration in {} \
                 assigned it, remove that and delete the pod, or set pod-network to none",
                ctx.config.cni_conf_dir.display()
            );
            ctx.recorder.event(
                &pod.reference(),
                EventType::Warning,
                "ForeignPodAddress",
                message,
            );
        }
    }
    foreign
}
