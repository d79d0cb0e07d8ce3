//! `trireme certs`: the certificates of this machine.

use std::time::SystemTime;

use anyhow::{Result, bail};
use deploy::master;
use deploy::pki::ledger::Ledger;
use serde_json::json;

use crate::base::output::{complain, say, table};
use crate::cli::{CertsArguments, CertsCommand, Format};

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
        CertsCommand::Rotation(command) => crate::base::run::command(
            crate::commands::keys::authorities::run(&arguments.dir, command),
        ),
        CertsCommand::List { output } => list(&Ledger::open(&pki)?, *output),
        CertsCommand::Renew { force } => {
            let dir = &arguments.dir;
            let mut renewed = match dir.join(master::CONFIG_FILE).exists() {
                true => master::follow_settings(&master::settings(dir)?)?,
                false => Vec::new(),
            };
            let renewal = match force {
                true => master::renew_all(dir)?,
                false => master::renew(dir, SystemTime::now())?,
            };
            renewed.retain(|name| !renewal.names.contains(name));
            renewed.extend(renewal.names);
            if let Some(warning) = renewal.warning {
                complain(&format!("warning: {warning}"));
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
