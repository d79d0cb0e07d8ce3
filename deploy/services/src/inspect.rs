//! The findings in the masters' shared records. Masters report them, and `trireme status` reads them itself if none does.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use deploy::keys::ring::Kind as KeyKind;
use raft_store::Store;
use raft_store::pb::etcdserverpb::Member;
use seams::{Finding, Weight};
use terminal::counted;
use upgrader::Machine;

use crate::restore::{Held, Kind, Record};
use crate::{keys, settings, upgrade, vip};

const RESTORE: &str = "unfinished-restore";

/// Masters whose shared settings differ or hold up a retirement, whose API port is blocked or whose `vip-hook` fails.
pub async fn settings(store: &dyn Store, members: &[Member]) -> Result<Vec<Finding>> {
    let listed = async || Ok(members.to_vec());
    let board = settings::Board::read(store, listed()).await?;
    // Only the masters of `init` and `join` report.
    if board.reports.is_empty() {
        return Ok(Vec::new());
    }
    let mut lines = board.warnings();
    let keys = keys::Board::read(store, KeyKind::Authorities, listed()).await?;
    lines.extend(keys.stale_trust());
    let of_vip = vip::warnings(store, &board).await;
    lines.extend(of_vip.context("cannot read the reports on the virtual IP")?);
    Ok(Finding::each("shared-settings", Weight::Warning, lines))
}

/// An unfinished rollout, or else the machines that run different releases.
pub async fn releases(
    store: &dyn Store,
    running: &BTreeMap<Machine, String>,
) -> Result<Vec<Finding>> {
    let warning = upgrade::Board::read(store).await?.warning();
    let warning = warning.or_else(|| different_releases(running));
    Ok(Finding::each("releases", Weight::Warning, warning))
}

fn different_releases(running: &BTreeMap<Machine, String>) -> Option<String> {
    let mut groups = BTreeMap::<&str, Vec<String>>::new();
    for (machine, release) in running {
        groups.entry(release).or_default().push(machine.to_string());
    }
    let parts = groups.iter();
    let parts =
        Vec::from_iter(parts.map(|(release, names)| format!("{release} on {}", counted(names))));
    (parts.len() > 1).then(|| {
        let parts = parts.join("; ");
        format!("the machines run different releases ({parts}): run `trireme upgrade apply`")
    })
}

/// A restore that is not confirmed, and the members that have not followed. With an `api`, also the objects that wait.
pub async fn restore(
    store: &dyn Store,
    members: &[Member],
    api: Option<&kube::Client>,
) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    // Only while the restore of the cluster holds objects. That of a namespace leaves no record.
    let mut kinds = None;
    if let Some((mut record, _)) = Record::read(store).await? {
        record.observe(members);
        findings = of_record(&record);
        if !record.is_confirmed {
            kinds = Some(&Kind::ALL[..]);
        } else if record.awaited_nodes.is_some() {
            kinds = Some(&[Kind::Pod, Kind::Claim, Kind::StatefulSet, Kind::Job]);
        }
    }
    if let Some(api) = api {
        let held = match kinds {
            Some(kinds) => Held::list(api, kinds).await,
            None => Held::list_copies(api).await,
        };
        let held = held.context("cannot list what waits")?;
        let lines = Kind::ALL
            .into_iter()
            .filter_map(|kind| waiting(&held, kind));
        let mut of_objects = Finding::each(RESTORE, Weight::Warning, lines);
        // The findings of a record have the advice.
        for finding in of_objects.iter_mut().filter(|_| kinds.is_none()) {
            finding.remedy = "review them with `trireme backup confirm`".into();
        }
        findings.extend(of_objects);
    }
    Ok(findings)
}

fn of_record(record: &Record) -> Vec<Finding> {
    let missing = record.missing_members.iter().map(|url| {
        format!(
            "the member at {url} has not followed the restore: start it, or confirm the restore without it by \
             `trireme backup confirm --forget-missing`"
        )
    });
    let awaited = record
        .awaited_nodes
        .iter()
        .filter(|names| !names.is_empty());
    let awaited = awaited.map(|names| {
        format!(
            "StatefulSets and ReadWriteOncePod claims wait for nodes that have not reported since the restore ({}): \
             start them, or delete the Nodes of machines that are off",
            counted(names)
        )
    });
    let unconfirmed =
        "the cluster is restored, unconfirmed: review what waits with `trireme backup confirm`";
    let unconfirmed = (!record.is_confirmed).then(|| unconfirmed.to_owned());
    let mut findings = Finding::each(RESTORE, Weight::Fault, missing);
    findings.extend(Finding::each(
        RESTORE,
        Weight::Warning,
        awaited.chain(unconfirmed),
    ));
    findings
}

fn waiting(held: &[Held], kind: Kind) -> Option<String> {
    let own = held.iter().filter(|one| one.kind == kind && one.is_waiting);
    let names = Vec::from_iter(own.map(|one| one.name.clone()));
    let text = match kind {
        Kind::Node => "nodes that have not reported are not fenced",
        Kind::Volume => "volumes are not erased",
        Kind::Pod => "pods do not start",
        Kind::Claim => "claims get no new pods",
        Kind::StatefulSet => "StatefulSets create and delete no pods",
        Kind::Job => "Jobs create no pods",
        Kind::CronJob => "CronJobs do not make up for a missed run",
    };
    (!names.is_empty()).then(|| format!("because of a restore, {text} ({})", counted(&names)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machines_are_named_only_if_their_releases_differ() {
        let node = |name: &str, release: &str| (Machine::Node(name.into()), release.to_owned());
        let mut running = BTreeMap::from([node("a", "0.3.0.b"), node("b", "0.3.0.b")]);
        assert_eq!(different_releases(&running), None);
        running.extend([node("old", "0.2.0.a")]);
        let warning = different_releases(&running).unwrap();
        assert!(warning.contains("0.2.0.a on 1: node old"), "{warning}");
    }
}
