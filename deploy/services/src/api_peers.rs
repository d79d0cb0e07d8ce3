//! The evidence that the other masters serve the API.
//!
//! One that cannot write loses its Lease, and with it its place among the API servers that `trireme status` asks. Its
//! store member may still respond.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use apiserver::instance::Api;
use apiserver::{LEASE_GROUP, LEASE_NAMESPACE, LEASE_PREFIX};
use raft_store::member::Member;
use seams::{Duty, Evidence};
use tokio::time::sleep;

use crate::settings::Board;

const INTERVAL: Duration = Duration::from_secs(2);
/// A master's store member starts before its API server.
const DUTY: Duty = Duty::new("api-peers", "rely on the API server of every master")
    .every(INTERVAL)
    .quiet()
    .tolerance(Duration::from_secs(15))
    .remedy("unless it is starting, run `trireme status` on that master");

/// Checks them until the API server stops.
pub fn start(api: &Arc<Api>, member: &Member) {
    let (own, member) = (api.clone(), member.clone());
    api.tasks.keep(DUTY, move |_, evidence| {
        watch(own.clone(), member.clone(), evidence)
    });
}

async fn watch(api: Arc<Api>, member: Member, evidence: Evidence) {
    loop {
        evidence.record(&check(&api, &member).await);
        sleep(member.seams().clock.until_tick(INTERVAL)).await;
    }
}

async fn check(api: &Api, member: &Member) -> Result<()> {
    let has_lease = |name: &str| {
        let (objects, lease) = (api.objects(), format!("{LEASE_PREFIX}{name}"));
        objects
            .get(LEASE_GROUP, "leases", LEASE_NAMESPACE, &lease)
            .is_some()
    };
    let mut suspects = member.topology().members;
    suspects.retain(|one| {
        one.voter && one.connected && !one.placement.witness && !has_lease(&one.name)
    });
    // Without a Lease of its own, this server's cache proves nothing. Its duty `apiserver-lease` reports that.
    if suspects.is_empty() || !has_lease(&api.name) {
        return Ok(());
    }
    // A standalone store member has no API server, and reports no settings.
    let board = Board::read(member, async { Ok(member.members(false).await?) }).await?;
    let masters = board.masters().filter(|(_, report)| report.is_some());
    let names = masters.map(|(master, _)| master.name.as_str());
    let names = Vec::from_iter(names.filter(|name| suspects.iter().any(|one| one.name == *name)));
    ensure!(
        names.is_empty(),
        "{} runs its store member, but its API server does not renew its Lease",
        names.join(", ")
    );
    Ok(())
}
