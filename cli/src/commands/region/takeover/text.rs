//! The plans and refusals that `trireme region takeover` prints.

use std::collections::BTreeSet;

use anyhow::anyhow;
use raft_store::member::history::takeover::{Mode, Obstacle, Plan, TakeoverError, Voter};

use crate::base::output::printable;

pub(super) fn lossless(plan: &Plan, force: bool) -> String {
    let authority = match (plan.mode, force) {
        (Mode::Arbiter, false) => "The arbiter must grant the takeover.",
        (Mode::Manual, _) | (_, true) => {
            "You must be sure that the other site has not taken over, and will not. If both do, you can keep only one's writes."
        }
    };
    format!(
        "{}\n\nThe survivors become the only voters. Nothing restarts, and no acknowledged write is lost.\n\
         Until the other site returns there is no margin: the loss of {} stops the cluster.\n{authority}",
        sites(plan),
        if plan.survivors.len() > 2 {
            "this site"
        } else {
            "a survivor"
        }
    )
}

pub(super) fn lossy(plan: &Plan, obstacle: Obstacle) -> String {
    if let Some(original) = plan.original {
        return format!(
            "WARNING: cluster {original:016x} still served when a recovery or restore made this one.\n\n\
             If you choose this one, stop that cluster first. Its writes since then are lost.\n\
             It STOPS FOR GOOD by itself if this one reaches it, or if both have the same backup target and secret.\n\
             If this is a drill, do not go on: restore with --trial.\n\
             {} restarts as a new cluster with its own data and higher revisions, so clients relist.",
            printable(candidate(plan))
        );
    }
    format!(
        "WARNING: {obstacle}.\n\n{}\n\n\
         {} restarts as a new cluster with its own data and higher revisions, so clients relist.\n\
         All other members set their data aside and rejoin, those of the other site when they return.\n\
         If the other site still serves, stop it first: its further writes are lost too.",
        sites(plan),
        printable(candidate(plan))
    )
}

/// The name of the survivor with the newest log.
pub(super) fn candidate(plan: &Plan) -> &str {
    let found = plan
        .survivors
        .iter()
        .find(|voter| voter.id == plan.candidate);
    found.map_or("", |voter| voter.name.as_str())
}

pub(super) fn fence_hint(plan: &Plan) -> String {
    let mut regions: BTreeSet<_> = plan
        .lost
        .iter()
        .map(|voter| voter.region.as_deref())
        .collect();
    for survivor in &plan.survivors {
        regions.remove(&survivor.region.as_deref());
    }
    let only = regions
        .first()
        .copied()
        .flatten()
        .filter(|_| regions.len() == 1);
    format!(
        "StatefulSet pods and volumes stay on lost nodes. Once those are powered off, run `trireme region fence {}`.",
        printable(only.unwrap_or("REGION"))
    )
}

/// Adds the remedy, unless the error has one.
pub(super) fn refusal(error: TakeoverError) -> anyhow::Error {
    let remedy = match error {
        TakeoverError::HasQuorum => {
            ": see `trireme status`. If the other site failed seconds ago, run this again"
        }
        TakeoverError::MayLoseWrites(_) => {
            ". To continue with this site's data regardless, add --accept-data-loss"
        }
        TakeoverError::Unconfirmed(_) => {
            ". If you are sure that the other site has not taken over and will not, add --force"
        }
        TakeoverError::Interrupted(_) => {
            ". It may still complete: see `trireme status`, and run this again if there is no quorum"
        }
        _ => "",
    };
    anyhow!("{error}{remedy}")
}

pub(super) fn member(name: &str, region: Option<&str>) -> String {
    let region = region.map_or("no region".to_owned(), |region| format!("region {region}"));
    format!("{} ({})", printable(name), printable(&region))
}

fn sites(plan: &Plan) -> String {
    let list = |voters: &[Voter]| {
        let mut names: Vec<_> = voters
            .iter()
            .map(|voter| member(&voter.name, voter.region.as_deref()))
            .collect();
        names.sort();
        if names.is_empty() {
            "none".to_owned()
        } else {
            names.join(", ")
        }
    };
    format!(
        "Survivors:   {}\nLost voters: {}\nRevision:    {}",
        list(&plan.survivors),
        list(&plan.lost),
        plan.revision
    )
}
