//! `trireme region fence --power-off`: requests fences from the masters, which alone call the provider.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use client::errors;
use machines::fencing::EXCLUDE_LABEL;
use machines::fencing::record::{Error, Fence, Record, Records};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::base::output::{complain, say};

/// Without a further confirmation for this long, the command stops waiting.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The UIDs of nodes, by name.
type Nodes<'a> = BTreeMap<&'a str, &'a str>;

fn identify(nodes: &[Value]) -> Nodes<'_> {
    let metadata = nodes.iter().map(|node| &node["metadata"]);
    metadata
        .filter_map(|meta| meta["name"].as_str().zip(meta["uid"].as_str()))
        .collect()
}

/// Requests a fence for each node, and waits until all are confirmed.
pub(super) async fn fence(client: &kube::Client, region: &str, nodes: &[Value]) -> Result<()> {
    let mut metadata = nodes.iter().map(|node| &node["metadata"]);
    if let Some(excluded) = metadata.find(|meta| meta["labels"].get(EXCLUDE_LABEL).is_some()) {
        bail!(
            "node {} has the label {EXCLUDE_LABEL}: remove it, or fence without --power-off",
            excluded["name"]
        );
    }
    let (records, mut pending) = (Records::new(client.clone()), identify(nodes));
    let requested = records.update(|record| request(record, &pending)).await;
    ensure!(
        requested.context("cannot request the fences")?,
        "--power-off needs the masters' settings machine-provider-config and fencing=true"
    );
    let mut progress_at = Instant::now();
    while let Some((&first, _)) = pending.first_key_value() {
        ensure!(
            progress_at.elapsed() < PROGRESS_TIMEOUT,
            "{} of {} nodes are not confirmed off, such as {first}; `trireme status` says why. The masters keep \
             trying while a node is silent, until `trireme region unfence {region}`",
            pending.len(),
            nodes.len()
        );
        sleep(POLL_INTERVAL).await;
        let record = match records.read().await {
            Ok(record) => record,
            Err(error) => {
                complain(&format!("warning: {error}"));
                continue;
            }
        };
        for name in pending.clone().into_keys() {
            let fence = record.fences.get(name).with_context(|| {
                format!("the fence of {name} was cancelled: the node sends heartbeats, or the request was withdrawn; `trireme status` shows the open fences")
            })?;
            if fence.confirmed {
                say(&format!("{name} is off"));
                pending.remove(name);
                progress_at = Instant::now();
            }
        }
    }
    say(&format!(
        "fenced region {region}; each node returns to service when it is powered on"
    ));
    Ok(())
}

/// Withdraws the requests that are not confirmed yet.
pub(super) async fn withdraw(client: &kube::Client, nodes: &[Value]) -> Result<()> {
    let nodes = identify(nodes);
    let withdraw = |record: &mut Record| {
        record.fences.retain(|name, fence| {
            !(fence.requested && !fence.confirmed && nodes.contains_key(name.as_str()))
        });
        let open = nodes.keys().filter_map(|name| record.fences.get(*name));
        open.filter(|fence| fence.confirmed).count()
    };
    let off = match Records::new(client.clone()).update(withdraw).await {
        // The right to change Nodes suffices for `unfence`, and an unreadable record powers nothing off.
        Err(Error::Api(error)) if errors::is_forbidden(&error) => {
            complain(
                "warning: requests to power off stay open, if there are any: withdrawing them needs the \
                 right to update the ConfigMap kube-system/trireme-fencing",
            );
            0
        }
        Err(Error::Unreadable) => 0,
        done => done.context("cannot withdraw requests to power off")?,
    };
    if off > 0 {
        say(&format!(
            "{off} of {} nodes were powered off, and keep their taint until they are Ready",
            nodes.len()
        ));
    }
    Ok(())
}

/// Returns false if fencing is off.
fn request(record: &mut Record, nodes: &Nodes<'_>) -> bool {
    if !record.enabled {
        return false;
    }
    for (&name, &uid) in nodes {
        let open = record.fences.get(name);
        if !open.is_some_and(|open| open.confirmed && open.uid == uid) {
            let fence = Fence {
                uid: uid.into(),
                requested: true,
                confirmed: false,
            };
            record.fences.insert(name.into(), fence);
        }
    }
    true
}
