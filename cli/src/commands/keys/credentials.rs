//! The list of credentials in `trireme certs status` and `retire`: what the masters hold, and what replaces it.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use deploy::keys::credentials::{ALL, Place};
use deploy::keys::ring::Kind;
use deploy::master;
use serde::Serialize;
use services::keys::lockout::some;

use super::session::Session;
use crate::base::output::{complain, printable, say};

/// A credential of the masters.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Held {
    name: String,
    /// `None` if only the operator can replace it.
    ring: Option<Kind>,
}

/// Fails if a retirement would not end the trust in the previous keys on every master. `force` accepts masters of
/// which that is unknown.
pub(super) fn check_retirement(session: &Session, force: bool) -> Result<()> {
    if session.ring().phase.is_retiring() {
        return Ok(());
    }
    let stale = session.board.stale_trust();
    if !stale.is_empty() {
        let lines: Vec<_> = stale.iter().map(|line| printable(line)).collect();
        bail!(
            "the previous authorities would still be trusted; nothing was changed:\n  {}",
            lines.join("\n  ")
        );
    }
    let Some(masters) = unreported(session) else {
        return Ok(());
    };
    let why = format!(
        "masters of an earlier release ({masters}) may go on accepting previous front proxy certificates, and store \
         logins from a former master's disk, until you upgrade them"
    );
    if !force {
        bail!("{why}; nothing was changed. Pass --force to retire anyway");
    }
    complain(&format!("warning: {why}"));
    Ok(())
}

/// The list, with what this master and the reports of the others add to it.
pub(super) async fn held(session: &Session) -> Vec<Held> {
    let mut all = Vec::new();
    for credential in ALL {
        let (name, ring) = (credential.place.name(), credential.ring);
        let name = match credential.place {
            // Where they are set, an inventory names them.
            Place::Setting(_) | Place::Variable(_) => None,
            Place::StorePasswords => match session.client.store.users().await {
                Ok(users) => some(&users, &name),
                Err(error) => Some(format!("{name}, if it has any ({error})")),
            },
            _ => Some(name),
        };
        all.extend(name.map(|name| Held { name, ring }));
    }
    let manual = inventories(session)
        .into_iter()
        .map(|(name, masters)| Held {
            name: format!("{name}, on {}", Vec::from_iter(masters).join(", ")),
            ring: None,
        });
    all.extend(manual);
    all
}

/// Prints all credentials, and what holds up a retirement.
pub(super) async fn print_status(session: &Session) {
    let held = held(session).await;
    say("\nThe masters' credentials:");
    for ring in Kind::ALL.map(Some).into_iter().chain([None]) {
        print_group(&held, ring);
    }
    for line in session.board.stale_trust() {
        complain(&format!("warning: {}", printable(&line)));
    }
}

/// Prints the credentials that a retirement of the authorities leaves valid.
pub(super) async fn print_remaining(session: &Session) {
    let held = held(session).await;
    say(
        "The masters' other credentials are unchanged. To shut out a former master, these must be new too:",
    );
    for ring in [Some(Kind::BackupSecret), Some(Kind::Secrets), None] {
        print_group(&held, ring);
    }
}

fn print_group(held: &[Held], ring: Option<Kind>) {
    say(match ring {
        Some(Kind::BackupSecret) => "  Replaced by `trireme backup secret --rotate`:",
        Some(Kind::Secrets) => "  Replaced by `trireme secrets rotate` and `retire`:",
        Some(Kind::Authorities) => "  Replaced by `trireme certs rotate` and `retire`:",
        None => "  Only you can replace:",
    });
    for one in held.iter().filter(|one| one.ring == ring) {
        say(&format!("    {}", printable(&one.name)));
    }
}

/// The operator's credentials, with the masters that hold each. Before the first rotation no master reports, and only
/// this one is examined.
fn inventories(session: &Session) -> BTreeMap<String, BTreeSet<String>> {
    let mut holders: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let own_name = &session.master.config.store.name;
    let mut has_own = false;
    // Not only the current reports: the masters have not yet seen a ring that was just stored.
    for member in &session.board.masters {
        let report = session.board.reports.get(&member.id);
        let Some(inventory) = report.and_then(|report| report.inventory.as_ref()) else {
            continue;
        };
        has_own |= member.name == *own_name;
        for line in &inventory.manual {
            let masters = holders.entry(line.clone()).or_default();
            masters.insert(member.name.clone());
        }
    }
    if !has_own {
        // The settings were read from the same file a moment ago.
        let variables = master::environment(&session.master.dir).unwrap_or_default();
        let variables: Vec<String> = variables.into_iter().map(|(name, _)| name).collect();
        for line in session.local.inventory(&variables, None).manual {
            holders.entry(line).or_default().insert(own_name.clone());
        }
    }
    holders
}

/// The names of the masters whose report has no inventory, if there are any.
fn unreported(session: &Session) -> Option<String> {
    let reported = session.board.reported();
    let earlier = reported.filter(|(_, report)| report.inventory.is_none());
    let names: Vec<&str> = earlier.map(|(member, _)| member.name.as_str()).collect();
    (!names.is_empty()).then(|| names.join(", "))
}
