//! A big database: memory with a million keys, restart with a gigabyte.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use nix::sys::signal::Signal;
use seams::wait::blocking::poll;

use crate::report::Report;
use crate::store::Options;
use crate::store::cluster::Cluster;

/// Background work after loading gets this long before memory is read.
const SETTLE: Duration = Duration::from_secs(5);
/// A restart that takes longer has failed.
const RESTART_MAX: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(10);

/// Loads it, reads memory, and restarts a follower after SIGTERM and after kill -9.
pub(crate) fn measure(cluster: &mut Cluster, options: &Options, report: &Report) -> Result<()> {
    report.begin(cluster.system.name, "big");
    let (began, cpu) = (Instant::now(), cluster.cpu());
    crate::store::throughput::load(cluster, b'b', options.big_keys, options.big_value)?;
    let rate = options.big_keys as f64 / began.elapsed().as_secs_f64();
    let cpu = cluster.cpu().saturating_sub(cpu).as_secs_f64() * 1e6 / options.big_keys as f64;
    report.add("load", rate, "key/s");
    report.add("server CPU", cpu, "us/key");
    std::thread::sleep(SETTLE);
    cluster.report_memory("big", report)?;
    for (signal, name) in [
        (Signal::SIGTERM, "restart"),
        (Signal::SIGKILL, "restart kill -9"),
    ] {
        let seconds = restart(cluster, signal)?.as_secs_f64();
        report.add(name, seconds, "s");
    }
    Ok(())
}

/// Time from starting a follower until it answers a read from its own data.
fn restart(cluster: &mut Cluster, signal: Signal) -> Result<Duration> {
    let leader = cluster.leader()?;
    let follower = (leader + 1) % cluster.endpoints.len();
    cluster.signal(follower, signal)?;
    cluster.reap(follower)?;
    std::thread::sleep(Duration::from_secs(1));
    let began = Instant::now();
    cluster.bring_up(follower)?;
    poll(RESTART_MAX, POLL..=POLL, || cluster.probe(follower, true)).with_context(|| {
        format!("member {follower} does not serve {RESTART_MAX:?} after its start")
    })?;
    let served = began.elapsed();
    cluster.wait_serving()?;
    Ok(served)
}
