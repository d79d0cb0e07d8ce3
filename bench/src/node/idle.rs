//! Memory and CPU of nodes whose pods are running. All nodes are measured in the same window.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use harness::{anonymous_memory, cpu_with_children};
use tokio::time::sleep;

use crate::node::stock::Stock;
use crate::node::testbed::Testbed;
use crate::node::{Options, pods};
use crate::report::{Aim, Report};

const AIM: Aim = Aim::MaxRatio(0.25);
const MIB: f64 = 1024.0 * 1024.0;

/// For each node, the processes whose usage is summed.
type Groups = [Vec<u32>];

pub(crate) async fn measure(testbed: &Testbed, options: &Options, report: &Report) -> Result<()> {
    let mut agents = vec![vec![testbed.ours.pid("pid")?]];
    agents.extend(testbed.stock.iter().map(Stock::pids));
    let mut runtimes = Vec::new();
    for machine in testbed.machines() {
        pods::start(testbed, machine, "idle", options.pods).await?;
        runtimes.push(vec![machine.pid("containerd.pid")?]);
    }
    sleep(Duration::from_secs(options.settle_seconds)).await;
    let window = Duration::from_secs(options.seconds);
    let (agent_cpu, runtime_cpu) =
        tokio::try_join!(cpu_percent(&agents, window), cpu_percent(&runtimes, window))?;
    let memory = sum(&agents, |pid| Some(anonymous_memory(pid)? as f64 / MIB))?;

    let metric = |name| format!("{name}, {} pods", options.pods);
    report.add_pair(&metric("anonymous memory"), memory, "MiB", AIM);
    report.add_pair(&metric("idle CPU"), agent_cpu, "% core", AIM);
    let runtime = metric("idle CPU of containerd");
    report.add_pair(&runtime, runtime_cpu, "% core", Aim::None);
    pods::delete_all(testbed).await
}

async fn cpu_percent(groups: &Groups, window: Duration) -> Result<Vec<f64>> {
    let seconds = || sum(groups, |pid| Some(cpu_with_children(pid)?.as_secs_f64()));
    let (before, started) = (seconds()?, Instant::now());
    sleep(window).await;
    let (after, elapsed) = (seconds()?, started.elapsed().as_secs_f64());
    let percent = |(after, before)| 100.0 * (after - before) / elapsed;
    Ok(after.iter().zip(&before).map(percent).collect())
}

fn sum(groups: &Groups, read: impl Fn(u32) -> Option<f64>) -> Result<Vec<f64>> {
    let read = |pid: &u32| read(*pid).with_context(|| format!("process {pid} has exited"));
    let sums = groups.iter().map(|pids| pids.iter().map(read).sum());
    sums.collect()
}
