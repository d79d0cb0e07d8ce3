//! The spare masters and the latest swaps, for `status` and `member list`.

use anyhow::Result;
use raft_store::Store;
use raft_store::pb::etcdserverpb::Member;
use seams::{Finding, Weight};
use serde_json::{Value, json};
use services::spares::{Overview, Reason, Record, Swap};

use crate::base::client::Client;
use crate::base::output::{chain, table};

#[derive(Default)]
pub(super) struct Report {
    pub(super) overview: Overview,
    swaps: Vec<Swap>,
}

/// The client's timeout bounds the wait.
pub(super) async fn ask(client: &Client) -> Report {
    match read(client).await {
        Ok(report) => report,
        // A store that fails is reported with its members.
        Err(error) if error.is::<raft_store::Error>() => Report::default(),
        Err(error) => {
            let mut report = Report::default();
            report.overview.findings = Finding::each("spares", Weight::Warning, [chain(&error)]);
            report
        }
    }
}

async fn read(client: &Client) -> Result<Report> {
    let record = Record::read(&client.store).await?;
    if record.masters.is_empty() {
        return Ok(Report::default());
    }
    let (list, status) = tokio::try_join!(client.store.members(false), client.store.status())?;
    let displaced = client.displaced(&list.members).await?;
    Ok(Report {
        overview: Overview::new(&record, list.members, status.leader, &displaced),
        swaps: record.swaps,
    })
}

impl Report {
    /// `is_up` tells by ID whether its peers reach a member.
    pub(super) fn tables(&self, is_up: impl Fn(u64) -> bool) -> Vec<String> {
        let after = self
            .overview
            .timeout_seconds
            .map_or("-".into(), |seconds| format!("{seconds} s"));
        let rows = Vec::from_iter(self.overview.spares.iter().map(|spare| {
            let state = if is_up(spare.id) { "up" } else { "unreachable" };
            vec![spare.name.clone(), state.into(), after.clone()]
        }));
        let spares =
            (!rows.is_empty()).then(|| table(&["SPARE", "STATE", "DEAD VOTER TIMEOUT"], &rows));
        spares.into_iter().chain(swaps_table(&self.swaps)).collect()
    }

    pub(super) fn document(&self, is_up: impl Fn(u64) -> bool) -> Value {
        let spare = |one: &Member| json!({ "name": one.name, "up": is_up(one.id) });
        json!({
            "members": Vec::from_iter(self.overview.spares.iter().map(spare)),
            "deadVoterTimeoutSeconds": self.overview.timeout_seconds,
            "swaps": swaps_document(&self.swaps),
            "warnings": Finding::lines(&self.overview.findings, Weight::Warning),
        })
    }
}

pub(crate) fn swaps_table(swaps: &[Swap]) -> Option<String> {
    let rows = Vec::from_iter(swaps.iter().map(|swap| {
        let reason = match swap.reason {
            Reason::DeadVoter => "dead voter",
            Reason::Spread => "better spread",
        };
        vec![
            swap.time.clone(),
            swap.promoted.name.clone(),
            swap.demoted.name.clone(),
            reason.into(),
        ]
    }));
    (!rows.is_empty()).then(|| table(&["SWAPPED", "PROMOTED", "DEMOTED", "REASON"], &rows))
}

pub(crate) fn swaps_document(swaps: &[Swap]) -> Value {
    let document = |swap: &Swap| {
        json!({
            "time": swap.time,
            "promoted": swap.promoted.name,
            "demoted": swap.demoted.name,
            "reason": swap.reason,
        })
    };
    swaps.iter().map(document).collect()
}
