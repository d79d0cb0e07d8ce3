//! Nodes are lost under requests to a Service. The first node sends the requests; the others form a region.

use anyhow::Result;

use crate::kubernetes::bed::events::Required;
use crate::kubernetes::bed::service::Service;
use crate::kubernetes::bed::setup::Bed;

pub(super) async fn run(bed: &Bed) -> Result<()> {
    let service = Service::create(bed, bed.site.plan.node_names().len()).await?;
    service.load_during(steps(bed, &service)).await
}

async fn steps(bed: &Bed, service: &Service<'_>) -> Result<()> {
    let plan = &bed.site.plan;
    let nodes = plan.node_names();
    let (node, region) = (&nodes[1..2], &nodes[1..]);
    let lose = async |phase: &str, nodes: &[String]| {
        service.require_failover(phase, plan.outage_bound);
        bed.cut_power(nodes).await?;
        service.until_stable().await
    };
    let boot = async |nodes: &[String]| {
        service.require("return", Required::Nothing);
        bed.boot("power-cut", nodes).await?;
        service.until_all_serve().await
    };

    let instances = service.until_all_serve().await?;
    service.require("agent-stopped", Required::Steady(instances));
    bed.record_fault("agent-stop", node);
    bed.site.sh(&node[0], "systemctl stop trireme-node").await?;
    service.until_stable().await?;
    bed.site
        .sh(&node[0], "systemctl start trireme-node")
        .await?;
    bed.record_heal("agent-stop");
    service.until_stable().await?;

    lose("node-lost", node).await?;
    boot(node).await?;
    lose("region-lost", region).await?;
    let instances = boot(region).await?;

    service.require("no-masters", Required::Steady(instances));
    bed.kill_masters(&plan.master_names()).await?;
    service.until_stable().await?;
    lose("region-lost-without-masters", region).await?;
    bed.heal_masters("kill").await?;
    boot(region).await.map(drop)
}
