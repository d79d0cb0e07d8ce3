//! Faults of the members' loop disks: power loss, I/O errors and lack of space.

use anyhow::Result;
use harness::cluster::Effect;
use serde_json::Value;
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep};

use super::Injection;
use crate::kubernetes::cluster::Host;

/// A member deletes its reserve file when the disk is full. That space is taken too, but only after this time.
const REFILL_INTERVAL: std::time::Duration = std::time::Duration::from_secs(2);

pub(super) async fn power_loss(injection: Injection<'_>) -> Result<Value> {
    let disks = lock_disks(&injection.hosts).await;
    let fault = injection.inject(Effect::PowerLoss, &[]).await?;
    drop(disks);
    injection.hold().await;
    injection.heal(fault).await
}

pub(super) async fn failing(injection: Injection<'_>) -> Result<Value> {
    let _disks = lock_disks(&injection.hosts).await;
    injection.hold_effect(Effect::FailingDisk).await
}

pub(super) async fn full(injection: Injection<'_>) -> Result<Value> {
    let _excused = Vec::from_iter(injection.hosts.iter().map(|host| host.service().excuse()));
    let end = Instant::now() + injection.lasts;
    loop {
        let disks = lock_disks(&injection.hosts).await;
        let fault = injection.inject(Effect::FullDisk, &[]).await?;
        drop(disks);
        sleep(REFILL_INTERVAL.min(end - Instant::now())).await;
        if Instant::now() >= end {
            let _disks = lock_disks(&injection.hosts).await;
            return injection.heal(fault).await;
        }
    }
}

/// Hosts are ordered by index, so concurrent callers cannot deadlock.
async fn lock_disks<'a>(hosts: &[&'a Host]) -> Vec<MutexGuard<'a, ()>> {
    let mut guards = Vec::new();
    for host in hosts {
        guards.push(host.disk_lock.lock().await);
    }
    guards
}
