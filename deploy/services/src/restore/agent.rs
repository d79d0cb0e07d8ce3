//! The task of a master that follows a restore. It reads only local state while there is no record.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use apiserver::instance::Api;
use futures::FutureExt;
use jiff::Timestamp;
use raft_store::member::Member;
use seams::metrics::write_value;
use seams::{Duty, Evidence};
use tokio::time::Instant;

use super::{Held, Kind, Record, nodes};
use crate::coordinator::is_coordinator;
use crate::pacer::Pacer;
use crate::store_key;

/// The gauge that is 1 until a restore is confirmed.
const UNCONFIRMED_METRIC: &str = "trireme_restore_unconfirmed";
/// The gauge of the members that have not followed.
const MISSING_METRIC: &str = "trireme_restore_missing_members";
const INTERVAL: Duration = Duration::from_secs(5);
/// How long after its first heartbeat a node may still run pods that the restore has removed: its relist backs off
/// for up to 45 seconds, and it then kills them within two.
const KILL_DELAY: Duration = Duration::from_secs(60);

/// Runs the agent until the API server stops.
pub fn start(api: &Arc<Api>, member: &Member) {
    let member = member.clone();
    let duty = Duty::new("restore", "follow the restore").quiet();
    api.keep(duty, move |api, evidence| {
        run(api, member.clone(), evidence)
    });
}

async fn run(api: Arc<Api>, member: Member, evidence: Evidence) {
    let api = crate::own_client(&api, "trireme-restore");
    let member = Arc::new(member);
    let seams = member.seams();
    let started = client::clock::now(&*seams.clock);
    let mut pacer = Pacer::new(evidence, seams);
    let mut all_reported = None;
    loop {
        let result = turn(&api, &member, started, &mut all_reported).await;
        let tick = seams.clock.until_tick(INTERVAL);
        pacer.pause(result.map(|()| tick)).await;
    }
}

/// `all_reported` is since when this master has awaited no node.
async fn turn(
    api: &kube::Client,
    member: &Arc<Member>,
    started: Timestamp,
    all_reported: &mut Option<Instant>,
) -> Result<()> {
    let Some(pair) = member
        .mvcc()
        .range(&store_key::local_read(Record::KEY))?
        .kvs
        .pop()
    else {
        publish(member, None);
        return Ok(());
    };
    let stored = Record::decode(&pair).inspect_err(|_| publish(member, Some(Record::default())))?;
    publish(member, Some(stored.clone()));
    if !is_coordinator(member) {
        return Ok(());
    }
    let mut record = stored.clone();
    record.observe(&member.members(false).await?);
    let awaited = await_nodes(api, &mut record, all_reported).await;
    if record != stored {
        record.write(&**member, pair.mod_revision).await?;
    }
    let mut observed = Vec::new();
    for held in Held::list(api, &[Kind::Node, Kind::CronJob]).await? {
        let is_observed = match held.kind {
            Kind::Node => nodes::has_reported(api, &held.name, record.revision).await?,
            _ => held.scheduled > Some(started),
        };
        observed.extend(is_observed.then_some(held));
    }
    release(api, &observed).await.and(awaited)
}

/// Drops the nodes that have reported or are off from the record. A while after the last, it releases what waits for them.
async fn await_nodes(
    api: &kube::Client,
    record: &mut Record,
    all_reported: &mut Option<Instant>,
) -> Result<()> {
    let Some(awaited) = &mut record.awaited_nodes else {
        return Ok(());
    };
    let mut silent = Vec::new();
    for name in &*awaited {
        let has_reported = nodes::has_reported(api, name, record.revision).await?;
        if !has_reported && !nodes::is_off(api, name).await? {
            silent.push(name.clone());
        }
    }
    *awaited = silent;
    if !awaited.is_empty() {
        *all_reported = None;
        return Ok(());
    }
    if all_reported.get_or_insert_with(Instant::now).elapsed() < KILL_DELAY {
        return Ok(());
    }
    // The list scans all pods, so it is repeated only after another delay.
    *all_reported = None;
    let mut held = Held::list(api, &[Kind::Pod, Kind::Claim, Kind::StatefulSet]).await?;
    if held.iter().any(Held::is_stopping) {
        return Ok(());
    }
    held.retain(|one| one.is_due(record.is_confirmed));
    release(api, &held).await?;
    record.awaited_nodes = None;
    Ok(())
}

async fn release(api: &kube::Client, all: &[Held]) -> Result<()> {
    let mut result = Ok(());
    for held in all {
        // A webhook that rejects one must not hold up the others.
        result = result.and(held.release(api).await);
    }
    Ok(result?)
}

/// Members count as soon as they have followed, since scripts run `status` right after the restore.
fn publish(member: &Arc<Member>, record: Option<Record>) {
    let member = Arc::downgrade(member);
    let is_unconfirmed = record.as_ref().is_some_and(|record| !record.is_confirmed);
    let record = Record {
        revived: Vec::new(),
        awaited_nodes: None,
        ..record.unwrap_or_default()
    };
    client::metrics::metrics().add("restore", move |out| {
        // A local read does not wait.
        let members = member
            .upgrade()
            .and_then(|member| member.members(false).now_or_never()?.ok());
        let mut record = record.clone();
        record.observe(&members.unwrap_or_default());
        let help = "Whether a restore waits for `trireme backup confirm`.";
        write_value(out, UNCONFIRMED_METRIC, help, f64::from(is_unconfirmed));
        let help = "The members that have not followed a restore in place.";
        write_value(
            out,
            MISSING_METRIC,
            help,
            record.missing_members.len() as f64,
        );
    });
}
