//! Too little CPU, memory or disk bandwidth, through a cgroup for each target.

use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use nix::sys::stat::{major, minor};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{Injection, blocking};
use crate::kubernetes::cluster::Host;
use crate::kubernetes::cluster::cgroups::{Controller, Limit, is_v2};

/// A process that restarts is limited again within this time.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(200);
/// The default period of the CPU controller.
const CPU_PERIOD_MICROS: usize = 100_000;

pub(super) async fn cpu(mut injection: Injection<'_>) -> Result<Value> {
    let percent = 1 + injection.dice.below(5);
    let file = if is_v2() {
        "cpu.max"
    } else {
        "cpu.cfs_quota_us"
    };
    let quota = (CPU_PERIOD_MICROS * percent / 100).to_string();
    limit(&injection, Controller::Cpu, file, |_| quota.clone()).await?;
    Ok(json!({"cpu_percent": percent}))
}

/// Memory stays charged to the cgroup in which it was allocated, so the limit applies to new pages only.
pub(super) async fn memory(mut injection: Injection<'_>) -> Result<Value> {
    let mebibytes = 1_usize << injection.dice.below(5);
    let file = if is_v2() {
        "memory.max"
    } else {
        "memory.limit_in_bytes"
    };
    // The kernel may kill the process.
    let _excused: Vec<_> = injection
        .hosts
        .iter()
        .map(|host| host.service().excuse())
        .collect();
    let bytes = (mebibytes << 20).to_string();
    limit(&injection, Controller::Memory, file, |_| bytes.clone()).await?;
    Ok(json!({"mebibytes": mebibytes}))
}

pub(super) async fn disk(mut injection: Injection<'_>) -> Result<Value> {
    let iops = 2_usize << injection.dice.below(4);
    let (file, key) = match is_v2() {
        true => ("io.max", "wiops="),
        false => ("blkio.throttle.write_iops_device", ""),
    };
    let mut devices = Vec::new();
    for host in &injection.hosts {
        let _disk = host.disk_lock.lock().await;
        devices.push(host.disk().metadata()?.dev());
    }
    let rule = |at: usize| format!("{}:{} {key}{iops}", major(devices[at]), minor(devices[at]));
    limit(&injection, Controller::Io, file, rule).await?;
    Ok(json!({"writes_per_second": iops}))
}

/// Keeps each target's process in a cgroup whose `file` holds the value for its position among the targets.
async fn limit(
    injection: &Injection<'_>,
    controller: Controller,
    file: &str,
    value: impl Fn(usize) -> String,
) -> Result<()> {
    let mut limits: Vec<(&Host, Arc<Limit>, Option<u32>)> = Vec::new();
    for (at, host) in injection.hosts.iter().enumerate() {
        limits.push((
            host,
            Arc::new(Limit::new(controller, file, &value(at))?),
            None,
        ));
    }
    let end = Instant::now() + injection.lasts;
    while Instant::now() < end {
        for (host, limit, limited) in &mut limits {
            if let Some(pid) = host.service().pid().filter(|pid| Some(*pid) != *limited) {
                let limit = limit.clone();
                blocking(move || limit.add(pid)).await?;
                *limited = Some(pid);
            }
        }
        sleep(FOLLOW_INTERVAL).await;
    }
    let limits: Vec<_> = limits.into_iter().map(|(_, limit, _)| limit).collect();
    blocking(move || {
        drop(limits);
        Ok(())
    })
    .await
}
