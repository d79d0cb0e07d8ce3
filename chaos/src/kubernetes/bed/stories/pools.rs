//! A NodePool grows, shrinks and loses a machine, while leaders fail in their calls and the provider has outages.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::sync::oneshot;

use crate::kubernetes::bed::events::Event;
use crate::kubernetes::bed::provider::{self, Held, Moment, Outage};
use crate::kubernetes::bed::setup::{Bed, FOUNDER};
use crate::kubernetes::fields;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{self, NODES, Resource};
use crate::kubernetes::workloads::objects;

const POOLS: Resource = Resource::cluster("trireme.io/v1", "nodepools");
const POOL: &str = "pool";
/// An outage lasts for at least so many `list` calls.
const OUTAGE_LISTS: usize = 3;

pub(super) async fn run(bed: &Bed) -> Result<()> {
    delay_a_create_past_the_delete(bed).await?;

    let trap = bed.provider.trap("create", Moment::After);
    scale(bed, 2).await?;
    kill_caller(bed, trap).await?;
    converge(bed, 2).await?;

    for outage in [Outage::Failing, Outage::Hanging, Outage::Empty] {
        inject_outage(bed, outage).await?;
        converge(bed, 2).await?;
    }

    let trap = bed.provider.trap("delete", Moment::Before);
    scale(bed, 1).await?;
    kill_caller(bed, trap).await?;
    converge(bed, 1).await?;

    let machine = bed
        .provider
        .created()
        .pop_first()
        .context("the pool is empty")?;
    let trap = bed.provider.trap("delete", Moment::After);
    bed.cut_power(&[machine]).await?;
    kill_caller(bed, trap).await?;
    converge(bed, 1).await?;
    bed.record_heal("power-cut");

    scale(bed, 0).await?;
    converge(bed, 0).await
}

/// A paused leader's `create` arrives after its successor has created and deleted the machine, unless its deadline ends it first.
async fn delay_a_create_past_the_delete(bed: &Bed) -> Result<()> {
    let trap = bed.provider.trap("create", Moment::Before);
    scale(bed, 1).await?;
    let call = bed.until_called(trap).await?;
    bed.pause_master(&call.master).await?;
    let exists = async || bed.provider.created().pop_first().context("there is none");
    bed.until("the next leader creates the machine", exists)
        .await?;
    scale(bed, 0).await?;
    converge(bed, 0).await?;
    drop(call);
    bed.heal_masters("pause").await?;
    converge(bed, 0).await
}

/// Kills the master whose call the trap holds, and restarts it once another one leads.
async fn kill_caller(bed: &Bed, trap: oneshot::Receiver<Held>) -> Result<()> {
    let call = bed.until_called(trap).await?;
    bed.kill_masters(slice::from_ref(&call.master)).await?;
    bed.until_leader(Some(&call.master)).await?;
    bed.heal_masters("kill").await
}

async fn inject_outage(bed: &Bed, outage: Outage) -> Result<()> {
    let status_warns = async |wanted: bool| {
        let status = bed.site.sh(FOUNDER, "trireme status 2>&1").await?;
        let warning = format!("machine provider {}: list", provider::NAME);
        ensure!(status.contains(&warning) == wanted, "it prints {status}");
        Ok(())
    };
    bed.recorder
        .nemesis("provider-outage", json!({"kind": outage}));
    bed.provider.set_outage(Some(outage));
    let lists = bed.provider.lists() + OUTAGE_LISTS;
    let is_reported = async || {
        ensure!(
            bed.provider.lists() >= lists,
            "no master lists the machines"
        );
        status_warns(true).await
    };
    bed.until("`trireme status` names the provider", is_reported)
        .await?;
    bed.provider.set_outage(None);
    bed.record_heal("provider-outage");
    bed.until("the warning in `trireme status` ends", async || {
        status_warns(false).await
    })
    .await
}

async fn scale(bed: &Bed, size: usize) -> Result<()> {
    write_pool(bed, size, "10s").await
}

/// Creates the NodePool, or replaces its spec.
pub(super) async fn write_pool(bed: &Bed, size: usize, replace_after: &str) -> Result<()> {
    bed.record(&Event::Scale(size));
    let spec = json!({"spec": {"size": size, "replaceAfter": replace_after}});
    let pool = objects::object((POOLS, "NodePool"), POOL, POOL, spec);
    // A paused master would apply a write that timed out when it resumes, so updates name their version.
    let write = async || {
        let mut pool = pool.clone();
        let request = match bed.api(Request::get(POOLS, "", POOL)).await {
            Ok(current) => {
                pool["metadata"] = current["metadata"].clone();
                Request::update(POOLS, "", POOL, pool)
            }
            Err(_) => Request::create(POOLS, "", pool),
        };
        bed.api(request).await
    };
    bed.until("the NodePool is written", write).await.map(drop)
}

/// Waits until the pool has so many machines, each with a ready Node, and records what it has in the end.
async fn converge(bed: &Bed, size: usize) -> Result<()> {
    let has_converged = async || {
        let (machines, nodes) = (bed.provider.created(), nodes(bed).await?);
        let names = BTreeSet::from_iter(nodes.iter().map(|node| resource::name(node).to_owned()));
        ensure!(
            machines.len() == size && machines == names,
            "it has the machines {machines:?} and the Nodes {names:?}"
        );
        ensure!(
            nodes
                .iter()
                .all(|node| fields::has_condition(node, "Ready")),
            "a node is not ready"
        );
        Ok(())
    };
    let result = bed
        .until(&format!("the pool has the size {size}"), has_converged)
        .await;
    let identity = |node: &Value| {
        (
            resource::name(node).to_owned(),
            resource::uid(node).to_owned(),
        )
    };
    let nodes = BTreeMap::from_iter(nodes(bed).await?.iter().map(identity));
    let machines = bed.provider.created();
    bed.record(&Event::Census { machines, nodes });
    result
}

/// The Nodes that did not join during the setup, whatever their labels.
async fn nodes(bed: &Bed) -> Result<Vec<Value>> {
    let list = bed.api(Request::list(NODES, "")).await?;
    let (mut nodes, others) = (resource::items(&list).to_vec(), bed.site.plan.node_names());
    nodes.retain(|node| others.iter().all(|name| name != resource::name(node)));
    Ok(nodes)
}
