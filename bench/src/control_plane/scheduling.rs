//! Pods per second onto many nodes.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use harness::{Process, processor_time};

use crate::control_plane::Options;
use crate::control_plane::drive::{Masters, Setting, Tally};
use crate::control_plane::objects::{self, Kind, PODS};
use crate::events;
use crate::http::Request;
use crate::masters::Cluster;
use crate::report::{Aim, Report};

/// Memory counts once what the work itself needed is given back.
const SETTLE: Duration = Duration::from_secs(10);

/// Pods that are created at full speed, onto nodes without anybody behind them.
pub(crate) async fn bare(options: &Options, kind: Kind, report: &Report) -> Result<()> {
    let setting = Setting {
        bare: options.nodes,
        zones: kind.zones(),
        ..Setting::default()
    };
    let least = if kind == Kind::Basic { 1000.0 } else { 500.0 };
    schedule(options, &setting, kind, Aim::Min(least), report).await
}

/// The same onto nodes that say that they run what they are given.
pub(crate) async fn hollow(options: &Options, report: &Report) -> Result<()> {
    let setting = Setting {
        hollow: options.nodes,
        ..Setting::default()
    };
    schedule(options, &setting, Kind::Basic, Aim::None, report).await
}

/// From the first create to the last bind.
async fn schedule(
    options: &Options,
    setting: &Setting,
    kind: Kind,
    aim: Aim,
    report: &Report,
) -> Result<()> {
    let masters = Masters::start(options, setting).await?;
    let bound = bound(&masters).await?;
    let cpu = masters.cluster.cpu();
    let began = Instant::now();
    let creating = masters.send_all(pods(options, kind));
    let (created, ended) = tokio::try_join!(
        async { creating.await.map(|()| Instant::now()) },
        bound.reach(options.pods)
    )?;
    let cpu = masters.cluster.cpu().saturating_sub(cpu);
    let rate = |until: Instant| options.pods as f64 / (until - began).as_secs_f64();
    report.add_aimed("create to bound", rate(ended), "pods/s", aim);
    report.add("  of it created", rate(created), "pods/s");
    report.add("  masters' CPU", millis_each(cpu, options.pods), "ms/pod");
    if kind == Kind::Basic {
        tokio::time::sleep(SETTLE).await;
        memory(250.0, &masters.cluster, report);
    }
    Ok(())
}

/// From the first bind to the last, of pods that are there before the scheduler.
pub(crate) async fn created_before(options: &Options, report: &Report) -> Result<()> {
    let masters = Masters::start(
        options,
        &Setting {
            bare: options.nodes,
            zones: 1,
            without_scheduler: true,
            ..Setting::default()
        },
    )
    .await?;
    masters.send_all(pods(options, Kind::Basic)).await?;
    let bound = bound(&masters).await?;
    let cpu = masters.cluster.cpu();
    let scheduler = start_scheduler(options, &masters.cluster)?;
    let ended = bound.reach(options.pods).await?;
    let took = ended - bound.first().context("nothing was bound")?;
    let cpu = masters.cluster.cpu().saturating_sub(cpu);
    let per_second = options.pods as f64 / took.as_secs_f64();
    report.add_aimed("first to last bind", per_second, "pods/s", Aim::Min(2000.0));
    report.add("masters' CPU", millis_each(cpu, options.pods), "ms/pod");
    if let Some(cpu) = processor_time(scheduler.pid()) {
        report.add("scheduler's CPU", millis_each(cpu, options.pods), "ms/pod");
    }
    Ok(())
}

fn pods(options: &Options, kind: Kind) -> impl Iterator<Item = Request> {
    let nodes = options.nodes;
    (0..options.pods)
        .map(move |at| Request::post(PODS, objects::pod(&format!("pod-{at}"), at, kind, nodes)))
}

/// Counts pods as they come to have a node.
async fn bound(masters: &Masters) -> Result<Tally> {
    let selector = "fieldSelector=spec.nodeName!%3D";
    let count = |event: &[u8], total| total + usize::from(events::is(event, "ADDED"));
    masters.tally(PODS, selector, count).await
}

fn millis_each(time: Duration, count: usize) -> f64 {
    time.as_secs_f64() * 1e3 / count.max(1) as f64
}

/// The memory of the masters, of which the largest counts.
pub(crate) fn memory(most: f64, cluster: &Cluster, report: &Report) {
    let each = cluster.memory();
    let megabytes = |bytes: Option<u64>| bytes.unwrap_or_default() as f64 / 1e6;
    let resident = megabytes(each.iter().map(|one| one.resident).max());
    let proportional = megabytes(each.iter().map(|one| one.proportional).max());
    report.add_aimed("largest master's RSS", resident, "MB", Aim::Max(most));
    report.add("largest master's PSS", proportional, "MB");
}

fn start_scheduler(options: &Options, cluster: &Cluster) -> Result<Process> {
    let servers: Vec<String> = cluster
        .masters()
        .map(|master| format!("https://{}", cluster.address(master)))
        .collect();
    let mut command = Command::new(&options.trireme);
    command
        .args(["scheduler", "--name", "bench"])
        .args(["--servers", &servers.join(",")])
        .arg("--kubeconfig")
        .arg(cluster.dir().join("kubeconfig"))
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    Process::spawn(&mut command).context("start trireme scheduler")
}
