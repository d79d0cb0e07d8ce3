//! `trireme certs`: the certificates of this machine; and their renewal while a master runs.

use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Result, bail};
use deploy::master;
use deploy::pki::ledger::Ledger;
use seams::{Seams, Tasks};
use serde_json::json;
use tokio::time::sleep;

use crate::cli::{CertsArguments, CertsCommand};
use crate::output::{Format, say, table};

/// How often a master looks whether a certificate is due: many times within the third of its life
/// that is left then.
const INTERVAL: Duration = Duration::from_secs(3600);

/// Runs the command.
pub(crate) fn run(arguments: &CertsArguments) -> Result<()> {
    let pki = arguments.dir.join("pki");
    if !pki.is_dir() {
        bail!(
            "there is no {}: pass a master's directory with --dir",
            pki.display()
        );
    }
    match &arguments.action {
        CertsCommand::Rotation(command) => {
            crate::run::command(crate::keys::authorities::run(&arguments.dir, command))
        }
        CertsCommand::List { output } => list(&Ledger::open(&pki)?, *output),
        CertsCommand::Renew { force } => {
            let dir = &arguments.dir;
            let mut renewed = match dir.join(master::CONFIG_FILE).exists() {
                true => master::follow_settings(&master::settings(dir)?)?,
                false => Vec::new(),
            };
            match force {
                true => renewed = master::renew_all(dir)?,
                false => renewed.extend(master::renew(dir, SystemTime::now())?),
            }
            say(&match renewed.as_slice() {
                [] => "no certificate is due for renewal".to_string(),
                names => format!("renewed {}", names.join(", ")),
            });
            Ok(())
        }
    }
}

fn list(ledger: &Ledger, output: Format) -> Result<()> {
    let now = SystemTime::now();
    let all = ledger.list()?;
    let days = |until: SystemTime| until.duration_since(now).unwrap_or_default().as_secs() / 86_400;
    if let Format::Json = output {
        let rows: Vec<_> = all
            .iter()
            .map(|one| json!({"name": one.name, "authority": one.authority, "days": days(one.validity.until), "due": one.validity.is_due(now)}))
            .collect();
        say(&serde_json::to_string_pretty(&rows)?);
        return Ok(());
    }
    let rows: Vec<Vec<String>> = all
        .into_iter()
        .map(|one| {
            vec![
                one.name,
                one.authority,
                days(one.validity.until).to_string(),
            ]
        })
        .collect();
    say(&table(&["NAME", "AUTHORITY", "DAYS LEFT"], &rows));
    Ok(())
}

/// Renews the certificates of a master until the tasks end, where it has such that it made itself.
/// Its servers notice by themselves.
pub(crate) fn renew(certificate: Option<&Path>, seams: &Seams, tasks: &Tasks) {
    let pki = certificate.and_then(Path::parent);
    let Some(dir) = pki.and_then(Path::parent).map(Path::to_path_buf) else {
        return;
    };
    let clock = seams.clock.clone();
    tasks.supervise("certificates", move |owner| {
        let (dir, clock) = (dir.clone(), clock.clone());
        async move {
            loop {
                let (dir, now) = (dir.clone(), clock.wall());
                let renewed = owner.blocking(move || master::renew(&dir, now)).await;
                match renewed {
                    Ok(names) if names.is_empty() => {}
                    Ok(names) => tracing::info!(?names, "renewed certificates"),
                    Err(error) => tracing::warn!(%error, "cannot renew certificates"),
                }
                tokio::select! {
                    () = sleep(INTERVAL) => {}
                    () = owner.cancelled() => return,
                }
            }
        }
    });
}
