//! A restore that is not confirmed, what waits for that, and the members that have not followed.

use anyhow::Result;
use diagnosis::status::nodes::counted;
use services::restore::{Held, Kind, MISSING_METRIC, Record, UNCONFIRMED_METRIC};
use tokio::time::timeout;

use super::PATIENCE;
use super::metrics::{Page, highest};
use crate::base::access::Cluster;
use crate::base::client::Client;
use crate::base::output::chain;

#[derive(Default)]
pub(super) struct Report {
    pub(super) warnings: Vec<String>,
    pub(super) troubles: Vec<String>,
}

/// The record, without the members that have just followed. The client's timeout bounds the wait.
pub(super) async fn read(client: &Client) -> Result<Option<Record>> {
    let Some((mut record, _)) = Record::read(&client.store).await? else {
        return Ok(None);
    };
    record.observe(&client.members().await?);
    Ok(Some(record))
}

/// Without the store, the masters' `pages` tell whether a restore is unconfirmed.
pub(super) async fn ask(
    record: Option<Result<Option<Record>>>,
    cluster: Option<&Cluster>,
    pages: &[Page],
) -> Report {
    let mut report = Report::default();
    let is_unconfirmed = match record {
        Some(Ok(None)) => false,
        Some(Ok(Some(record))) => {
            report.troubles.extend(record.missing_members.iter().map(|url| {
                format!("the member at {url} has not followed the restore: start it, or confirm the restore without it by `trireme backup confirm --forget-missing`")
            }));
            if let Some(names) = record.awaited_nodes.filter(|names| !names.is_empty()) {
                report.warnings.push(format!(
                    "StatefulSets and ReadWriteOncePod claims wait for nodes that have not reported since the restore ({}): start them, or delete the Nodes of machines that are off",
                    counted(&names)
                ));
            }
            !record.is_confirmed
        }
        // A store that fails is reported with its members.
        Some(Err(error)) if error.is::<raft_store::Error>() => false,
        Some(Err(error)) => {
            report.warnings.push(chain(&error));
            false
        }
        None => {
            if is_raised(pages, MISSING_METRIC) {
                report.troubles.push("members have not followed the restore: `trireme status` on a master names them".into());
            }
            is_raised(pages, UNCONFIRMED_METRIC)
        }
    };
    if is_unconfirmed {
        report.warnings.push(
            "the cluster is restored, unconfirmed: review what waits with `trireme backup confirm`"
                .into(),
        );
    }
    if let Some(cluster) = cluster {
        // The restore of a namespace leaves no record.
        let kinds = if is_unconfirmed {
            &Kind::ALL[..]
        } else {
            &[Kind::Pod, Kind::Claim, Kind::StatefulSet, Kind::Job]
        };
        match waiting(cluster, kinds).await {
            Ok(lines) => report.warnings.extend(lines),
            Err(error) if is_unconfirmed => report
                .warnings
                .push(chain(&error.context("cannot list what waits"))),
            // A failing API is reported with its servers, and a user may lack the right.
            Err(_) => {}
        }
    }
    report
}

fn is_raised(pages: &[Page], gauge: &str) -> bool {
    highest(pages, gauge) > Some(0)
}

async fn waiting(cluster: &Cluster, kinds: &[Kind]) -> Result<Vec<String>> {
    let held = timeout(PATIENCE, Held::list(&cluster.client()?, kinds)).await??;
    let line = |kind: Kind| {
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
    };
    Ok(Kind::ALL.into_iter().filter_map(line).collect())
}
