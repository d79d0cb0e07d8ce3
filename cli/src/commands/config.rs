//! `trireme config`: shows, compares, validates and changes the settings that all masters share.
//!
//! - [`proposal`]: new values, validated on this master; [`rollout`]: storing them, and waiting for the masters.
//! - [`pod_ranges`]: the safe changes of `cluster-cidr`; [`risks`]: valid values that break a cluster.

mod pod_ranges;
mod proposal;
mod risks;
mod rollout;

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use deploy::config::values::Ingress;
use deploy::config::{self, ServerConfig};
use deploy::master::change::{Directory, Edits};
use services::settings::Board;

use self::proposal::Proposal;
use crate::base::client::Client;
use crate::base::output::{print_data, printable, say, table};
use crate::base::this_master::ThisMaster;
use crate::cli::{ConfigArguments, ConfigCommand, Format};

/// Runs the command.
pub(crate) async fn run(arguments: ConfigArguments) -> Result<()> {
    let master = ThisMaster::open(&arguments.dir)?;
    let directory = Directory::open(&master.dir)?;
    match arguments.action {
        ConfigCommand::Get { key, all, output } => get(&directory, key, all, output),
        ConfigCommand::Set { values, rollout } => {
            let edits = proposal::assignments(&values)?;
            if edits.is_empty() && !values.pairs.is_empty() {
                say("nothing to change");
                return Ok(());
            }
            rollout::run(&master, &directory, &edits, &rollout).await?;
            if edits.contains_key("ingress")
                && directory.current()?.0.control_plane.ingress == Ingress::Traefik
            {
                super::ingress::warn(master.kubeconfig()).await;
            }
            Ok(())
        }
        ConfigCommand::Unset { keys, rollout } => {
            rollout::run(&master, &directory, &proposal::removals(keys)?, &rollout).await
        }
        ConfigCommand::Diff(values) => {
            diff(&master, &directory, &proposal::assignments(&values)?).await
        }
        ConfigCommand::Validate(values) => {
            let proposal = Proposal::new(&directory, &proposal::assignments(&values)?)?;
            proposal.print_warnings(&master).await;
            proposal.probe_backup_target(&master).await?;
            say("the settings are valid");
            Ok(())
        }
    }
}

fn get(directory: &Directory, key: Option<String>, all: bool, output: Format) -> Result<()> {
    let (config, snapshot) = directory.current()?;
    let mut values = BTreeMap::from_iter(config::listed(&config));
    let key = key.as_deref().map(config::canonical::<ServerConfig>);
    match key {
        Some(key) => {
            config::check_key::<ServerConfig>(key)?;
            values.retain(|name, _| name == key);
        }
        None => values.retain(|name, _| all || snapshot.is_set(name)),
    }
    print_data(&match (output, key) {
        (Format::Json, _) => serde_json::to_string(&values)?,
        (Format::Table, Some(_)) => values.into_values().collect(),
        (Format::Table, None) => {
            let rows = values.into_iter().map(|(key, value)| vec![key, value]);
            table(&["SETTING", "VALUE"], &Vec::from_iter(rows))
        }
    })
}

async fn diff(master: &ThisMaster, directory: &Directory, edits: &Edits) -> Result<()> {
    let proposal = (!edits.is_empty())
        .then(|| Proposal::new(directory, edits))
        .transpose()?;
    let board = read(&connect(master).await?).await?;
    let lines = proposal.map_or_else(|| board.warnings(), |proposal| proposal.changes(&board));
    lines
        .iter()
        .try_for_each(|line| print_data(&printable(line)))?;
    ensure!(lines.is_empty(), "the settings differ");
    say("no differences");
    Ok(())
}

async fn connect(master: &ThisMaster) -> Result<Client> {
    Client::new(&master.connection())?.of_cluster().await
}

async fn read(client: &Client) -> Result<Board> {
    Board::read(&client.store, client.members()).await
}
