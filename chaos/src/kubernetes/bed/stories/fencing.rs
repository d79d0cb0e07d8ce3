//! The only pod of a StatefulSet loses its node three times. The other node sends the requests.

use anyhow::{Context, Result, ensure};

use crate::kubernetes::bed::events::Required;
use crate::kubernetes::bed::provider::Moment;
use crate::kubernetes::bed::service::{Service, record_journals};
use crate::kubernetes::bed::setup::Bed;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{self, LEASES};

pub(super) async fn run(bed: &Bed) -> Result<()> {
    let service = Service::create(bed, 1).await?;
    let result = service.load_during(steps(bed, &service)).await;
    record_journals(bed)?;
    result
}

async fn steps(bed: &Bed, service: &Service<'_>) -> Result<()> {
    let bound = bed.site.plan.outage_bound;
    // A new leader starts the fencing delay again.
    let bound_with_failover = bound * 2;
    let boot = async |fault: &str, node: &[String]| {
        service.require("return", Required::Steady(service.until_all_serve().await?));
        bed.boot(fault, node).await
    };

    let node = next_target(bed, service).await?;
    service.require_failover("power-cut", bound);
    bed.cut_power(&node).await?;
    boot("power-cut", &node).await?;

    let node = next_target(bed, service).await?;
    let leader = bed.until_leader(None).await?;
    service.require_failover("power-cut-and-kill", bound_with_failover);
    bed.cut_power(&node).await?;
    bed.kill_masters(&[leader]).await?;
    boot("power-cut", &node).await?;
    bed.heal_masters("kill").await?;

    // The pod keeps writing, and the leader dies after recording the fence but before the power is cut.
    let node = next_target(bed, service).await?;
    let trap = bed.provider.trap("powerOff", Moment::Before);
    service.require_failover("partition-and-kill", bound_with_failover);
    bed.disconnect("node-partition", &node).await?;
    let call = bed.until_called(trap).await?;
    bed.kill_masters(std::slice::from_ref(&call.master)).await?;
    boot("node-partition", &node).await?;
    bed.heal_masters("kill").await?;
    service.until_stable().await
}

/// The pod's node, once all masters have seen a heartbeat of it. Until then, fencing would use its long delay.
async fn next_target(bed: &Bed, service: &Service<'_>) -> Result<[String; 1]> {
    let instance = service.until_all_serve().await?.pop_first();
    let node = instance.context("no pod serves")?.node;
    let other = bed
        .site
        .plan
        .node_names()
        .into_iter()
        .find(|one| *one != node);
    service.send_from(&other.context("there is no other node")?)?;
    let lease = || bed.api(Request::get(LEASES, "kube-node-lease", &node));
    let before = resource::revision(&lease().await?);
    let is_renewed = async || {
        ensure!(
            resource::revision(&lease().await?) != before,
            "its Lease is unchanged"
        );
        Ok(())
    };
    bed.until(&format!("{node} sends a heartbeat"), is_renewed)
        .await?;
    Ok([node])
}
