//! Faults of the members' loop disks: power loss, I/O errors and lack of space.

use anyhow::Result;
use futures::future::try_join_all;
use serde_json::Value;
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep};

use super::{Injection, blocking};
use crate::cluster::ballast;
use crate::kubernetes::cluster::{Host, LOOP_DISK};

/// A member deletes its reserve file when the disk is full. That space is taken too, but only after this time.
const REFILL_INTERVAL: std::time::Duration = std::time::Duration::from_secs(2);

pub(super) async fn power_loss(injection: Injection<'_>) -> Result<Value> {
    let disks = lock_disks(&injection.hosts).await;
    // Paused, so that no process sees its disk fail.
    let paused: Vec<_> = injection.hosts.iter().map(|host| host.pause()).collect();
    let _excused: Vec<_> = injection.hosts.iter().map(|host| host.excuse()).collect();
    shut_down(&injection.hosts).await?;
    let _down: Vec<_> = injection.hosts.iter().map(|host| host.kill()).collect();
    drop(paused);
    remount(&injection.hosts).await?;
    drop(disks);
    injection.hold().await;
    Ok(Value::Null)
}

/// The file system fails every call while the process keeps running. The repair is a reboot.
pub(super) async fn failing(injection: Injection<'_>) -> Result<Value> {
    let _disks = lock_disks(&injection.hosts).await;
    let _excused: Vec<_> = injection.hosts.iter().map(|host| host.excuse()).collect();
    shut_down(&injection.hosts).await?;
    injection.hold().await;
    let _down: Vec<_> = injection.hosts.iter().map(|host| host.kill()).collect();
    remount(&injection.hosts).await?;
    Ok(Value::Null)
}

pub(super) async fn full(injection: Injection<'_>) -> Result<Value> {
    let _excused: Vec<_> = injection.hosts.iter().map(|host| host.excuse()).collect();
    let end = Instant::now() + injection.lasts;
    loop {
        for host in &injection.hosts {
            let _disk = host.disk_lock.lock().await;
            let disk = host.disk();
            blocking(move || ballast::fill(&disk)).await?;
        }
        sleep(REFILL_INTERVAL.min(end - Instant::now())).await;
        if Instant::now() >= end {
            break;
        }
    }
    for host in &injection.hosts {
        let _disk = host.disk_lock.lock().await;
        let disk = host.disk();
        blocking(move || ballast::free(&disk)).await?;
    }
    Ok(Value::Null)
}

/// Hosts are ordered by index, so concurrent callers cannot deadlock.
async fn lock_disks<'a>(hosts: &[&'a Host]) -> Vec<MutexGuard<'a, ()>> {
    let mut guards = Vec::new();
    for host in hosts {
        guards.push(host.disk_lock.lock().await);
    }
    guards
}

async fn shut_down(hosts: &[&Host]) -> Result<()> {
    let disks: Vec<_> = hosts.iter().map(|host| host.disk()).collect();
    let shutdowns = disks
        .into_iter()
        .map(|disk| blocking(move || LOOP_DISK.freeze(&disk)));
    try_join_all(shutdowns).await.map(drop)
}

/// Mounts the disks of killed hosts again, with the data that had reached them.
async fn remount(hosts: &[&Host]) -> Result<()> {
    for host in hosts {
        host.exited().await?;
        let disk = host.disk();
        blocking(move || LOOP_DISK.revive(&disk)).await?;
    }
    Ok(())
}
