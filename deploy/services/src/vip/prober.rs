//! Probes the other masters' API ports, and stores this master's report when it changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::future::join_all;
use raft_store::Store;
use raft_store::member::Member;
use seams::{Evidence, Net};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::hook::Hook;
use super::reachability::{self, Master, Report, Streak};
use crate::pacer::Pacer;
use crate::records::{Reports, prefixed};
use crate::settings::Board;

const REPORTS: &str = "/trireme/vip/reports/";
const FORMAT: u32 = 1;
/// Also the timeout of a probe, which takes one round trip.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until it is dropped. `endpoint` is `HOST:PORT` of this master's API.
pub(super) async fn run(
    member: Member,
    endpoint: Option<String>,
    is_ready: watch::Receiver<bool>,
    hook: Option<Arc<Hook>>,
    evidence: Evidence,
) {
    let mut pacer = Pacer::new(evidence, member.seams());
    let mut streaks = BTreeMap::new();
    loop {
        let pause = sleep(PROBE_INTERVAL);
        let candidate = endpoint.clone().filter(|_| *is_ready.borrow());
        let hook_error = hook.as_deref().and_then(Hook::problem);
        let result = round(&member, candidate, hook_error, &mut streaks).await;
        pacer.pause(result.map(|()| Duration::ZERO)).await;
        pause.await;
    }
}

/// Whether this master must leave the address to another, by its own member's copy of the reports.
pub(super) fn must_yield(member: &Member) -> bool {
    read(member).is_ok_and(|all| reachability::must_yield(member.id(), &masters(member, &all)))
}

/// A line for each master whose API port several others cannot reach, and for each whose hook fails.
///
/// # Errors
/// If the store cannot be read.
pub async fn warnings(store: &dyn Store, board: &Board) -> Result<Vec<String>> {
    // The last report of a master outlasts the removal of the address.
    let names = BTreeMap::from_iter(board.masters().filter_map(|(one, settings)| {
        let vip = settings?.settings.get("vip")?;
        (!vip.value.is_empty()).then_some((one.id, &one.name))
    }));
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let range = store.range(prefixed(REPORTS)).await?;
    let cluster = range.header.unwrap_or_default().cluster_id;
    let reports = Reports::<Report>::decode(FORMAT, cluster, REPORTS.into(), &range.kvs);
    let masters = Vec::from_iter(names.keys().filter_map(|id| {
        Some(Master {
            id: *id,
            report: reports.get(id)?,
            // A client cannot tell, and must not miss a master that yields.
            is_silent: true,
            is_connected: true,
        })
    }));
    let mut lines = Vec::new();
    for (id, name) in names {
        if reachability::is_blocked(id, &masters) {
            lines.push(format!(
                "several masters cannot reach the API port of {name}: check its firewall"
            ));
        }
        if let Some(error) = reports.get(&id).and_then(|one| one.hook_error.as_ref()) {
            lines.push(format!("vip-hook failed on {name}: {error}"));
        }
    }
    Ok(lines)
}

async fn round(
    member: &Member,
    candidate: Option<String>,
    hook_error: Option<String>,
    streaks: &mut BTreeMap<u64, Streak>,
) -> Result<()> {
    let reports = read(member)?;
    let mut probes = Vec::new();
    for other in masters(member, &reports) {
        if other.id != member.id() {
            let id = other.id;
            let target = other.target().map(str::to_owned);
            probes.push(async move { (id, probe(&*member.seams().net, target).await) });
        }
    }
    let stored = reports.get(&member.id());
    let mut reaches = BTreeMap::new();
    for (id, result) in join_all(probes).await {
        let last = stored.and_then(|own| own.reaches.get(&id)).copied();
        if let Some(verdict) = streaks.entry(id).or_default().record(result, last) {
            reaches.insert(id, verdict);
        }
    }
    let report = Report {
        candidate,
        reaches,
        hook_error,
    };
    let write = reports.submit(member, member.id(), &report);
    timeout(WRITE_TIMEOUT, write).await?
}

/// The kernel completes the handshake, so a busy master does not look blocked.
async fn probe(net: &dyn Net, target: Option<String>) -> Option<bool> {
    let target = target?;
    let connected = timeout(PROBE_INTERVAL, net.connect(&target)).await;
    Some(matches!(connected, Ok(Ok(_))))
}

fn read(member: &Member) -> Result<Reports<Report>> {
    let pairs = member.mvcc().range(&prefixed(REPORTS))?.kvs;
    let cluster = member.cluster_id();
    Ok(Reports::decode(FORMAT, cluster, REPORTS.into(), &pairs))
}

/// Witnesses and masters of earlier releases have no report.
fn masters<'a>(member: &Member, reports: &'a Reports<Report>) -> Vec<Master<'a>> {
    let silent = member.silent_watch().borrow().clone();
    let masters = member.topology().members.into_iter().filter_map(|one| {
        let id = u64::from_str_radix(&one.id, 16).ok()?;
        Some(Master {
            id,
            report: reports.get(&id)?,
            is_silent: silent.contains(&one.name),
            is_connected: one.connected,
        })
    });
    masters.collect()
}
