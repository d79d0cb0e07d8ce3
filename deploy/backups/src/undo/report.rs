//! A plan as text.

use std::collections::BTreeMap;

use client::restore::SCHEDULING_GATE;
use terminal::table;

use super::history::Outcome;
use super::plan::{Action, Edit, Facts, Object, Skip, Step};
use super::summary::Detail;
use super::volumes::retain_command;
use crate::fate::Volume;

/// The steps that matter to a reader, a count of the others, and the state of the volumes.
pub(super) fn describe(facts: &Facts, steps: &[Step]) -> String {
    let (mut rows, mut volumes, mut counts) = (Vec::new(), Vec::new(), BTreeMap::<_, usize>::new());
    for step in steps {
        let object = &facts.objects[&step.id];
        volumes.extend(volume(step, object));
        let (action, note) = match &step.action {
            Action::Create => ("create", notes(facts, step, object)),
            Action::Resume => ("complete", notes(facts, step, object)),
            Action::Overwrite => ("overwrite", String::new()),
            Action::Keep => ("keep", "it exists and differs from the backup".into()),
            Action::Blocked(why) => ("BLOCKED", why.clone()),
            Action::Skip(Skip::Excluded) => ("skip", "excluded".into()),
            Action::Skip(Skip::Revoked) => ("skip", "it was revoked since".into()),
            Action::Skip(Skip::Finished) => ("skip", "it has finished".into()),
            Action::Skip(Skip::Terminating) => (
                "skip",
                "it was already being deleted: see an earlier point".into(),
            ),
            Action::Skip(Skip::OwnerSkipped) => ("skip", "its owner is not restored".into()),
            Action::Unchanged => {
                *counts.entry("Unchanged").or_default() += 1;
                continue;
            }
            Action::Skip(Skip::Generated) => {
                *counts.entry("Left to their controllers").or_default() += 1;
                continue;
            }
        };
        rows.push(vec![action.into(), step.id.to_string(), note]);
    }
    let counts = Vec::from_iter(
        counts
            .iter()
            .map(|(what, count)| format!("{what}: {count}.")),
    );
    let parts = [
        (!rows.is_empty()).then(|| table(&["ACTION", "OBJECT", "NOTE"], &rows)),
        (!counts.is_empty()).then(|| counts.join(" ")),
        (!volumes.is_empty()).then(|| table(&["CLAIM", "VOLUME", "CONTENTS"], &volumes)),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join("\n\n")
}

fn notes(facts: &Facts, step: &Step, object: &Object) -> String {
    let mut notes = Vec::from_iter(match (&step.edit, &object.then.detail) {
        (Edit::NewAddresses(taken), _) => Some(format!(
            "now in use and replaced: {}",
            Vec::from_iter(taken.iter().cloned()).join(", ")
        )),
        (Edit::Narrow(_), _) => Some("without the permissions that were removed since".into()),
        (Edit::NewToken, _) => Some("gets a new token; the old one stays invalid".into()),
        (Edit::Task(Outcome::Unknown), _) if step.id.kind == "pod" => Some(format!(
            "may have finished since; to run it, remove the scheduling gate {SCHEDULING_GATE} or run `trireme backup confirm`"
        )),
        (Edit::Task(Outcome::Unknown), _) => {
            Some("may have finished since; to run it, set spec.suspend to false or run `trireme backup confirm`".into())
        }
        (Edit::Task(Outcome::Interrupted(_)), _) => {
            Some("had not finished; unfinished work starts again".into())
        }
        (Edit::Task(Outcome::Finished(_)), _) => Some("finished later; does not run again".into()),
        (_, Detail::Task { is_finished: true }) => Some("finished; does not run again".into()),
        (
            _,
            Detail::StatefulSet {
                is_partly_updated: true,
                ..
            },
        ) => Some("was partly updated; the pods below its partition keep the earlier template".into()),
        _ => None,
    });
    for owner in &object.then.owners {
        if !facts.objects.contains_key(&owner.id) && !facts.other_owners.contains_key(&owner.id) {
            notes.push(format!("loses its owner {}, which is gone", owner.id));
        }
    }
    notes.join("; ")
}

fn volume(step: &Step, object: &Object) -> Option<Vec<String>> {
    let Detail::Claim { volume } = &object.then.detail else {
        return None;
    };
    let is_bound = object
        .now
        .as_ref()
        .is_some_and(|now| now.detail == object.then.detail);
    let row = |contents: String| Some(vec![step.id.name.clone(), volume.clone(), contents]);
    let is_terminating = object.now.as_ref().is_some_and(|now| now.is_terminating);
    if is_bound && is_terminating && object.volume == Some(Volume::AtRisk) {
        return row(format!(
            "AT RISK: erased with the claim, unless you first run {}",
            retain_command(volume)
        ));
    }
    let state = object.volume.as_ref().filter(|_| !is_bound)?;
    let contents = match state {
        Volume::Retained => "retained".into(),
        Volume::Unclaimed => "unknown: the volume has been available to other claims".into(),
        Volume::AtRisk | Volume::Gone => "GONE: its reclaim policy erases the volume".into(),
        Volume::ObjectDeleted => "NOT AVAILABLE: the PersistentVolume is missing (if its storage remains, create it first)".into(),
        Volume::Kept(node) => format!("kept on node {node}"),
        Volume::MaybeKept(node) => format!("unknown: node {node} does not report it, and without it no pod starts"),
        Volume::NodeGone(node) => format!("NOT AVAILABLE: its node {node} has left the cluster"),
        Volume::Taken(other) => format!("NOT AVAILABLE: the volume now belongs to {other}"),
    };
    let result = match (&step.action, state.is_usable() || state.is_revivable()) {
        (Action::Create | Action::Resume, true) => "; reconnected",
        (Action::Create, false) => "; the claim gets a new volume",
        (Action::Keep | Action::Unchanged, true) => {
            "; NOT bound to the claim that has this name now"
        }
        (_, true) => "; not reconnected",
        (_, false) => "",
    };
    row(contents + result)
}
