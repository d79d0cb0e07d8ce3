//! How long a cluster does less than it should when its leading master goes away.
//!
//! The master that goes leads the store and holds the Leases of controllers and scheduler. Meanwhile
//! writes, new pods and changes of a Deployment are sent at a steady beat to every master that is
//! connected, whether or not earlier ones were answered, so that a gap is the cluster's and not that of a
//! client waiting for its time-out. What counts is the longest time between two successes.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::control_plane::Options;
use crate::control_plane::drive::{Masters, Setting};
use crate::control_plane::objects::{self, DEPLOYMENTS, Kind, PODS};
use crate::events;
use crate::gaps::{CALM, GAP_MAX, LOOK, Recorder, Successes, longest, wait_steady};
use crate::http::{Connection, Request, insist, wait_for};
use crate::masters::Cluster;
use crate::report::{Aim, Report};
use crate::tasks::spawn;

/// Between two writes, two pods, two changes of the Deployment: gaps are known as exactly, and a machine
/// of two cores has most of its time left.
const WRITES: Duration = Duration::from_millis(10);
const CREATIONS: Duration = Duration::from_millis(50);
const CHANGES: Duration = Duration::from_millis(100);
const IN_FLIGHT_MAX: usize = 500;

const COUNTERS: &str = "/api/v1/namespaces/default/configmaps";
/// So many objects are written in turn, so that writes under way at several masters do not conflict.
const COUNTERS_COUNT: u64 = 100;
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";

/// Runs the rounds: `kill-leader` by SIGKILL, `stop-leader` by SIGTERM.
pub(crate) async fn measure(options: &Options, signal: Signal, report: &Report) -> Result<()> {
    ensure!(
        options.masters >= 3,
        "a master can only be missed where there are three"
    );
    let setting = Setting {
        // Room for the pods of a round that is slow to settle.
        hollow: 20,
        ..Setting::default()
    };
    let masters = Masters::start(options, &setting).await?;
    let counters = (0..COUNTERS_COUNT).map(|at| {
        let body = format!(r#"{{"metadata":{{"name":"beat-{at}"}}}}"#);
        Request::post(COUNTERS, body)
    });
    let deployment = Request::post(DEPLOYMENTS, objects::deployment("beat", 1));
    masters.send_all(counters.chain([deployment])).await?;
    let mut gaps = [Vec::new(), Vec::new(), Vec::new()];
    for round in 0..options.rounds {
        let leader = gather(&masters.cluster).await?;
        let found = one(&masters.cluster, leader, signal, round).await?;
        report.note(&format!("round {}: {found:.0?}", round + 1));
        for (gaps, gap) in gaps.iter_mut().zip(found) {
            gaps.push(gap);
        }
        recover(&masters.cluster, leader).await?;
    }
    let [writes, scheduled, reconciled] = gaps;
    let most = |kill, stop| match signal {
        Signal::SIGKILL => Aim::Max(kill),
        _ => Aim::Max(stop),
    };
    report.add_times("writes resume", writes, most(1000.0, 100.0));
    // What a graceful stop may cost is said of writes alone.
    let later = match signal {
        Signal::SIGKILL => Aim::Max(1500.0),
        _ => Aim::None,
    };
    report.add_times("a pod is scheduled", scheduled, later);
    report.add_times("a Deployment is reconciled", reconciled, later);
    Ok(())
}

// === the master that goes ===

/// Makes the master that holds the scheduler's Lease lead everything; yields its number.
async fn gather(cluster: &Cluster) -> Result<u16> {
    let began = Instant::now();
    loop {
        match try_gather(cluster).await {
            Ok(Some(leader)) => return Ok(leader),
            Err(error) if began.elapsed() > GAP_MAX => return Err(error),
            _ if began.elapsed() > GAP_MAX => bail!("no master comes to lead everything"),
            _ => tokio::time::sleep(LOOK).await,
        }
    }
}

/// One step towards one leader; its number once it leads everything.
async fn try_gather(cluster: &Cluster) -> Result<Option<u16>> {
    let connection = any(cluster).await?;
    let leader = holder(&connection, "kube-scheduler").await?.0;
    let (controllers, transitions) = holder(&connection, "kube-controller-manager").await?;
    if controllers != leader {
        // To find itself the holder is to a candidate as if its term were over: it takes the Lease anew.
        let body = format!(
            r#"{{"spec":{{"holderIdentity":"master-{leader}_bench","leaseTransitions":{}}}}}"#,
            transitions + 1
        );
        let path = format!("{LEASES}/kube-controller-manager");
        insist(&connection, &Request::patch(&path, body)).await?;
        return Ok(None);
    }
    if store_leader(cluster)? != leader {
        let name = format!("master-{leader}");
        let _ = cluster
            .dev
            .command(&["member", "move-leader", &name])
            .output()?;
        return Ok(None);
    }
    Ok(Some(leader))
}

/// The master that holds a Lease by a term of its own, and how often the Lease changed hands.
async fn holder(connection: &Connection, lease: &str) -> Result<(u16, u64)> {
    let request = Request::get(&format!("{LEASES}/{lease}"));
    let lease: Value = serde_json::from_slice(&connection.call(&request).await?.success()?)?;
    let identity = lease["spec"]["holderIdentity"].as_str().unwrap_or_default();
    let (process, term) = identity.split_once('_').context("nobody holds the Lease")?;
    ensure!(term != "bench", "the Lease was not taken yet");
    let number = process
        .strip_prefix("master-")
        .context("another holds the Lease")?;
    let transitions = lease["spec"]["leaseTransitions"].as_u64();
    Ok((number.parse()?, transitions.unwrap_or(0)))
}

fn store_leader(cluster: &Cluster) -> Result<u16> {
    let output = cluster.dev.command(&["status", "-o", "json"]).output()?;
    let status: Value = serde_json::from_slice(&output.stdout)?;
    let members = status["members"].as_array().context("no members")?;
    let leader = members.iter().find(|member| member["role"] == "leader");
    let endpoint = leader.and_then(|leader| leader["endpoint"].as_str());
    let endpoint = endpoint.context("no member leads")?;
    let is_there = |master: &u16| endpoint.ends_with(&format!(":{}", cluster.store_port(*master)));
    cluster
        .masters()
        .find(is_there)
        .context("an unknown member leads")
}

async fn any(cluster: &Cluster) -> Result<Connection> {
    for target in cluster.targets()? {
        if let Ok(connection) = Connection::open(&target).await {
            return Ok(connection);
        }
    }
    bail!("no master can be reached")
}

/// Brings a master back and waits until all are well.
async fn recover(cluster: &Cluster, master: u16) -> Result<()> {
    cluster.dev.wait_down(master)?;
    cluster.start_master(master)?;
    for target in cluster.targets()? {
        wait_for(&target, "/readyz").await?;
    }
    let connection = any(cluster).await?;
    insist(
        &connection,
        &Request::delete(&format!("{PODS}?labelSelector=color%3Dcolor-0")),
    )
    .await?;
    // Candidates of the new master become warm.
    tokio::time::sleep(3 * CALM).await;
    Ok(())
}

// === a round ===

/// Writes, pods that are scheduled, changes that are reconciled.
async fn one(cluster: &Cluster, leader: u16, signal: Signal, round: u16) -> Result<[Duration; 3]> {
    let targets = cluster.targets()?;
    let survivor = targets
        .iter()
        .enumerate()
        .find(|(at, _)| at + 1 != usize::from(leader));
    let watching = Connection::open(survivor.context("nobody survives")?.1).await?;
    let mut recorder = Recorder::new(IN_FLIGHT_MAX);
    for target in targets {
        recorder.connect(async move || Connection::open(&target).await);
    }
    let writes = recorder.record(WRITES, |connection, n| {
        let path = format!("{COUNTERS}/beat-{}", n % COUNTERS_COUNT);
        let body = format!(r#"{{"data":{{"n":"{n}"}}}}"#);
        send(connection, Request::patch(&path, body))
    });
    recorder.record(CREATIONS, move |connection, n| {
        let pod = objects::pod(&format!("beat-{round}-{n}"), 0, Kind::Basic, 1);
        send(connection, Request::post(PODS, pod))
    });
    recorder.record(CHANGES, |connection, n| {
        let path = format!("{DEPLOYMENTS}/beat");
        let body = format!(r#"{{"spec":{{"replicas":{}}}}}"#, 1 + n % 2);
        send(connection, Request::patch(&path, body))
    });
    let all = [writes, Successes::default(), Successes::default()];
    let [_, scheduled, reconciled] = &all;
    let mut tasks = Vec::new();
    let is_bound = |event: &[u8]| events::is(event, "ADDED");
    let selector = "labelSelector=color%3Dcolor-0&fieldSelector=spec.nodeName!%3D";
    tasks.push(spawn(notice(
        watching.clone(),
        PODS,
        selector,
        is_bound,
        scheduled.clone(),
    )));
    let mut newest = 0;
    let is_news = move |event: &[u8]| {
        let observed = events::field(event, "observedGeneration").unwrap_or(0);
        let is_newer = observed > newest;
        newest = newest.max(observed);
        is_newer
    };
    tasks.push(spawn(notice(
        watching,
        DEPLOYMENTS,
        "",
        is_news,
        reconciled.clone(),
    )));
    tokio::time::sleep(CALM).await;
    wait_steady(&all, Instant::now()).await?;
    let struck = Instant::now();
    cluster.dev.signal(leader, signal)?;
    tokio::time::sleep(2 * CALM).await;
    wait_steady(&all, struck).await?;
    Ok(all.map(|successes| longest(&successes.borrow(), struck)))
}

async fn send(connection: Connection, request: Request) -> Result<bool> {
    Ok(connection.call(&request).await?.status.is_success())
}

/// Notes when a watch shows what counts; it goes on at the same master, which stays.
async fn notice(
    connection: Connection,
    path: &'static str,
    selector: &'static str,
    mut counts: impl FnMut(&[u8]) -> bool,
    successes: Successes,
) {
    let Ok(mut events) = connection.watch(path, selector).await else {
        return;
    };
    while let Ok(true) = events
        .next(|event| {
            if counts(event) {
                successes.borrow_mut().push(Instant::now());
            }
        })
        .await
    {}
}
