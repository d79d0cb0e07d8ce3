//! The evidence that a master's store member has room to grow, and reaches the other voters.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raft_store::member::{Member, TopologyMember};
use seams::{Duty, Evidence, Tasks};
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_secs(2);
const MIB: u64 = 1 << 20;
/// A disk has room while a tenth of it is free, or this much.
const AMPLE_BYTES: u64 = 4 << 30;
/// As the alert `TriremeStoreNearQuota`.
const QUOTA_PERCENT_MAX: u64 = 80;

const DISK: Duty = Duty::new("disk-space", "keep room on the store's disk")
    .every(INTERVAL)
    .tolerance(Duration::ZERO)
    .remedy("free space or grow the disk, or the member will pause");
const QUOTA: Duty = Duty::new("store-quota", "keep room within the store's quota")
    .every(INTERVAL)
    .tolerance(Duration::ZERO)
    .remedy("delete objects, or raise quota-backend-bytes");
const LINKS: Duty = Duty::new("store-link", "reach every voter of the store")
    .every(INTERVAL)
    .quiet()
    .remedy("if it runs, check the link to its peer port");
const PEERS: Duty = Duty::new("store-peers", "rely on every voter of the store")
    .every(INTERVAL)
    .quiet()
    .tolerance(Duration::ZERO)
    .remedy("repair that, and stop no other voter meanwhile");

/// Checks them, and publishes the voters, until the tasks end.
pub fn start(member: &Member, tasks: &Tasks) {
    let own = member.clone();
    tasks.keep(DISK, move |tasks, evidence| {
        watch_disk(own.clone(), tasks, evidence)
    });
    let own = member.clone();
    tasks.keep(LINKS, move |tasks, evidence| {
        watch_state(own.clone(), tasks, evidence)
    });
}

/// A task of its own, since the disk may hang.
async fn watch_disk(member: Member, tasks: Tasks, evidence: Evidence) {
    loop {
        let own = member.clone();
        evidence.record(&tasks.blocking(move || disk(&own)).await);
        sleep(member.seams().clock.until_tick(INTERVAL)).await;
    }
}

async fn watch_state(member: Member, tasks: Tasks, of_links: Evidence) {
    let (of_quota, of_peers) = (tasks.declare(QUOTA), tasks.declare(PEERS));
    let member = Arc::new(member);
    crate::voters::publish(&member);
    loop {
        of_links.record(&links(&member));
        of_peers.record(&peers(&member));
        of_quota.record(&quota(&member));
        sleep(member.seams().clock.until_tick(INTERVAL)).await;
    }
}

fn disk(member: &Member) -> Result<()> {
    let (disk, dir) = (&member.seams().disk, &member.config().data_dir);
    let checked = || check_disk(disk.free_bytes(dir)?, disk.total_bytes(dir)?);
    checked().with_context(|| dir.display().to_string())
}

fn quota(member: &Member) -> Result<()> {
    let sizes = member.mvcc().sizes();
    check_quota(sizes.live_bytes, sizes.quota_bytes)
}

fn links(member: &Member) -> Result<()> {
    let members = member.topology().members.into_iter();
    let silent = members.filter(|one| one.voter && !one.connected);
    let names = Vec::from_iter(silent.map(|one| one.name));
    ensure!(names.is_empty(), "no response from {}", names.join(", "));
    Ok(())
}

/// An impaired master leaves the list of API servers, so a client of the API alone hears of it only from its peers.
fn peers(member: &Member) -> Result<()> {
    let topology = member.topology();
    let peers = topology.members.iter().filter(|one| one.id != topology.id);
    let impaired = peers.filter(|one| one.voter && !one.impairments.is_empty());
    let describe =
        |one: &TopologyMember| format!("{} is impaired ({})", one.name, one.impairments.join(", "));
    let impaired = Vec::from_iter(impaired.map(describe));
    ensure!(impaired.is_empty(), "{}", impaired.join("; "));
    Ok(())
}

fn check_disk(free: u64, total: u64) -> Result<()> {
    ensure!(
        free >= AMPLE_BYTES.min(total / 10),
        "only {} of {} MiB are free",
        free / MIB,
        total / MIB
    );
    Ok(())
}

fn check_quota(used: u64, quota: u64) -> Result<()> {
    let percent = used.saturating_mul(100) / quota.max(1);
    ensure!(
        percent <= QUOTA_PERCENT_MAX,
        "{percent} % of {} MiB are in use",
        quota / MIB
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_disk_needs_a_tenth_and_a_large_one_less() {
        let has_room = |free: u64, total: u64| check_disk(free * MIB, total * MIB).is_ok();
        assert!(has_room(100, 1000) && !has_room(99, 1000));
        assert!(has_room(4096, 1 << 20) && !has_room(4095, 1 << 20));
        assert!(check_quota(80, 100).is_ok() && check_quota(81, 100).is_err());
    }
}
