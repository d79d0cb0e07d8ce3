//! The spare masters and the latest swaps, for `status` and `member list`.

use anyhow::Result;
use raft_store::Store;
use raft_store::pb::etcdserverpb::Member;
use serde_json::{Value, json};
use services::spares::{Reason, Record, Swap};

use crate::base::client::Client;
use crate::base::output::{chain, table};

/// A swap needs a quorum without the dead voter.
const MIN_VOTERS: usize = 3;

#[derive(Default)]
pub(super) struct Report {
    spares: Vec<Member>,
    swaps: Vec<Swap>,
    /// The leader's `dead-voter-timeout`; `None` if it replaces no voter.
    timeout_seconds: Option<u64>,
    pub(super) warnings: Vec<String>,
}

/// The client's timeout bounds the wait.
pub(super) async fn ask(client: &Client) -> Report {
    match read(client).await {
        Ok(report) => report,
        // A store that fails is reported with its members.
        Err(error) if error.is::<raft_store::Error>() => Report::default(),
        Err(error) => Report {
            warnings: vec![chain(&error)],
            ..Report::default()
        },
    }
}

async fn read(client: &Client) -> Result<Report> {
    let record = Record::read(&client.store).await?;
    if record.masters.is_empty() {
        return Ok(Report::default());
    }
    let (list, status) = tokio::try_join!(client.store.members(false), client.store.status())?;
    let displaced = client.displaced(&list.members).await?;
    let (mut spares, others): (Vec<_>, Vec<_>) = list
        .members
        .into_iter()
        .partition(|one| record.is_spare(one) && !displaced.contains(&one.id));
    spares.sort_by(|a, b| a.name.cmp(&b.name));
    let timeout_seconds = record
        .masters
        .get(&status.leader)
        .copied()
        .filter(|seconds| *seconds > 0);
    let leader = others.iter().find(|one| one.id == status.leader);
    let warning = leader
        .filter(|_| timeout_seconds.is_none() && !spares.is_empty())
        .map(|leader| {
            format!(
                "no spare is promoted while {} leads: it has dead-voter-timeout=0s or learner=true",
                leader.name
            )
        });
    let voters = others.iter().filter(|one| !one.is_learner).count() + displaced.len();
    let too_few = spares.first().filter(|_| voters < MIN_VOTERS).map(|spare| {
        format!(
            "the spare {} cannot take over, since fewer than three voters have no quorum once one is dead: \
             join more masters, or use `trireme member promote`",
            spare.name
        )
    });
    Ok(Report {
        spares,
        swaps: record.swaps,
        timeout_seconds,
        warnings: warning.into_iter().chain(too_few).collect(),
    })
}

impl Report {
    /// `is_up` tells by ID whether its peers reach a member.
    pub(super) fn tables(&self, is_up: impl Fn(u64) -> bool) -> Vec<String> {
        let after = self
            .timeout_seconds
            .map_or("-".into(), |seconds| format!("{seconds} s"));
        let rows = Vec::from_iter(self.spares.iter().map(|spare| {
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
            "members": Vec::from_iter(self.spares.iter().map(spare)),
            "deadVoterTimeoutSeconds": self.timeout_seconds,
            "swaps": swaps_document(&self.swaps),
            "warnings": self.warnings,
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
