//! `trireme secrets`: encryption of Secrets at rest.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail};
use deploy::keys::encryption::{Found, prefix};
use deploy::keys::keyring::KeyId;
use deploy::keys::ring::{Kind, Phase, Ring};
use serde_json::json;
use services::keys::rewrite::{self, PLAIN};

use super::session::Session;
use crate::base::output::{complain, say, table};
use crate::cli::{Format, SecretsArguments, SecretsCommand};

/// Runs the command.
pub(crate) async fn run(arguments: SecretsArguments) -> Result<()> {
    let mut session = Session::open(&arguments.dir, Kind::Secrets).await?;
    let (found, is_idle) = (
        session.local.encryption()?,
        session.ring().phase == Phase::Idle,
    );
    match (arguments.action, found) {
        (SecretsCommand::Status { output }, found) => status(&session, &found, output).await,
        (_, Found::Own(path)) => bail!(
            "this master has its own encryption configuration, {}, which Trireme does not change",
            path.display()
        ),
        (SecretsCommand::Enable(_), Found::Managed(keys, _))
            if is_idle && keys.active.is_some() =>
        {
            say("Secrets are already encrypted");
            Ok(())
        }
        (SecretsCommand::Rotate(_), Found::Managed(keys, _))
            if is_idle && keys.active.is_none() =>
        {
            bail!("Secrets are not encrypted yet: run `trireme secrets enable`")
        }
        (SecretsCommand::Enable(wait), _) => rotate(&mut session, wait.timeout.0).await,
        (SecretsCommand::Rotate(wait), _) => rotate(&mut session, wait.timeout.0).await,
        (SecretsCommand::Retire(wait), _) => retire(&mut session, wait.timeout.0).await,
    }
}

async fn rotate(session: &mut Session, timeout: Duration) -> Result<()> {
    session.rotate(&session.ring(), timeout).await?;
    let ring = session.ring();
    let mut counts = rewrite::count(&session.client.store).await?;
    let active = describe(ring.active.as_ref());
    say(&format!(
        "Secrets encrypted with {active}: {}",
        counts.remove(&active).unwrap_or(0)
    ));
    for (key, count) in counts {
        complain(&format!(
            "warning: {count} Secrets with {key} cannot be decrypted and were left as they are"
        ));
    }
    if ring.keys.len() > 1 {
        say("The previous keys can still decrypt. Delete them with `trireme secrets retire`.");
    }
    session.print_warnings();
    Ok(())
}

async fn retire(session: &mut Session, timeout: Duration) -> Result<()> {
    if !session.can_retire().await? {
        say("there is no previous key");
        return Ok(());
    }
    session.drive(session.ring().retiring(), timeout).await?;
    say(
        "The previous keys are deleted. Secrets in earlier snapshots can be read only if the snapshot holds its keys, as those of `trireme backup` do.",
    );
    session.print_warnings();
    Ok(())
}

async fn status(session: &Session, found: &Found, output: Format) -> Result<()> {
    let counts = rewrite::count(&session.client.store).await?;
    let (mode, summary, keys) = match found {
        Found::Own(path) => (
            "own",
            format!(
                "configured by {}, which Trireme does not manage",
                path.display()
            ),
            None,
        ),
        Found::Managed(keys, _) if keys.active.is_some() => {
            ("enabled", "enabled".into(), Some(keys))
        }
        Found::Managed(keys, _) => ("disabled", "disabled".into(), Some(keys)),
    };
    let rows = rows(keys, counts);
    if output == Format::Json {
        let mut status = session.status_json();
        status["encryption"] = mode.into();
        let row = |(key, state, count): &Row| json!({"key": key, "state": state, "secrets": count});
        status["keys"] = rows.iter().map(row).collect();
        say(&serde_json::to_string_pretty(&status)?);
        return Ok(());
    }
    say(&format!("Encryption: {summary}"));
    let cells = rows
        .into_iter()
        .map(|(key, state, count)| vec![key, state.into(), count.to_string()]);
    say(&table(
        &["KEY", "STATE", "SECRETS"],
        &cells.collect::<Vec<_>>(),
    ));
    session.print_status();
    Ok(())
}

/// A key, its state and its number of Secrets.
type Row = (String, &'static str, u64);

/// `keys` is `None` if the configuration is the operator's.
fn rows(keys: Option<&Ring>, mut counts: BTreeMap<String, u64>) -> Vec<Row> {
    let mut rows = Vec::new();
    if let Some(keys) = keys {
        for id in keys.ordered() {
            let state = if Some(id) == keys.active.as_ref() {
                "active"
            } else {
                "decrypts only"
            };
            let key = describe(Some(id));
            let count = counts.remove(&key).unwrap_or(0);
            rows.push((key, state, count));
        }
    }
    for (key, count) in counts {
        let state = if keys.is_some() && key != PLAIN {
            "missing"
        } else {
            "-"
        };
        rows.push((key, state, count));
    }
    rows
}

fn describe(key: Option<&KeyId>) -> String {
    rewrite::describe(prefix(key).as_bytes())
}
