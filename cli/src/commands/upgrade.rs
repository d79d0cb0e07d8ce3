//! `trireme upgrade`: rolls a package out, shows the members' releases, and raises the cluster's format level.
//!
//! - [`apply`]: starts or aborts a rollout; [`progress`] shows it; [`probe`]: the installer's readiness checks
//! - [`finalize`]: raises the level; [`releases`]: the releases of all machines

mod apply;
mod finalize;
mod probe;
mod progress;
mod releases;

use anyhow::{Context, Result, ensure};
use api::minor::Minor;
use diagnosis::status::nodes::{self, Nodes};
use raft_store::release::NEWEST;
use serde_json::json;
use services::upgrade::Board;
use upgrader::State;

use self::progress::Doubts;
use self::releases::Releases;
use crate::base::client::Client;
use crate::base::output::{chain, complain, say, table};
use crate::base::this_master::ThisMaster;
use crate::cli::{Format, UpgradeArguments, UpgradeCommand};
use crate::commands::survey::Survey;

/// Runs the command.
pub(crate) async fn run(arguments: UpgradeArguments) -> Result<()> {
    let client = || Client::new(&arguments.connection);
    match &arguments.command {
        UpgradeCommand::Apply(options) => {
            ensure!(
                arguments.connection.is_empty(),
                "`upgrade apply` takes no connection flags: run it on a master"
            );
            apply::run(options).await
        }
        UpgradeCommand::Abort => apply::abort(&client()?).await,
        UpgradeCommand::Status { output } => status(&client()?, *output).await,
        UpgradeCommand::Finalize { ignore_api_server } => {
            finalize::run(&client()?, ignore_api_server).await
        }
        UpgradeCommand::Describe => {
            say(&serde_json::to_string(&upgrader::Description {
                release: crate::embedded::version().into(),
                format_level: NEWEST,
                oldest_kubernetes: Some(Minor::OLDEST.to_string()),
                rollout_formats: vec![upgrader::FORMAT],
            })?);
            Ok(())
        }
        UpgradeCommand::Install => Ok(upgrader::install::<probe::Readiness>().await?),
    }
}

async fn status(client: &Client, output: Format) -> Result<()> {
    let survey = Survey::take(client).await?;
    let board = Board::read(&client.store).await;
    let mut board = board.inspect_err(warn).ok();
    let doubts = match &mut board {
        Some(board) => verify_states(board, &survey, client).await,
        None => Doubts::new(),
    };
    let is_open = board
        .as_ref()
        .is_some_and(|board| board.record.open().is_some());
    if output == Format::Json {
        let members = survey.members.iter().map(|member| {
            let release = member.release.as_ref();
            json!({
                "id": format!("{:016x}", member.id),
                "name": member.name,
                "reachable": release.is_some(),
                "release": release.and_then(|release| release.version.as_ref()),
                "formatLevel": release.map(|release| release.newest_level),
            })
        });
        let mut document = survey.summary();
        document["members"] = members.collect();
        let mut blockers = survey.blockers();
        if is_open {
            blockers.push("an upgrade is in progress".into());
            document["canFinalize"] = false.into();
        }
        document["blockers"] = blockers.into();
        document["rollout"] = board
            .as_ref()
            .and_then(|board| progress::document(board, &doubts))
            .into();
        say(&document.to_string());
        return Ok(());
    }
    let rows = survey.members.iter().map(|member| {
        let newest = member.release.as_ref().map(|release| release.newest_level);
        vec![
            member.name.clone(),
            format!("{:016x}", member.id),
            member.release_text(),
            newest.map_or(String::new(), |level| level.to_string()),
        ]
    });
    let head = ["NAME", "ID", "RELEASE", "READS LEVEL"];
    say(&table(&head, &rows.collect::<Vec<_>>()));
    if let Some(line) = survey.served() {
        say(&format!("\n{line}"));
    }
    say(&match is_open {
        true => format!("\nThe format level is {}.", survey.level),
        false => format!("\n{}", survey.verdict()),
    });
    if let Some(text) = board
        .as_ref()
        .and_then(|board| progress::text(board, &doubts))
    {
        say(&format!("\n{text}"));
    }
    Ok(())
}

fn warn(error: &anyhow::Error) {
    complain(&format!("warning: {}", chain(error)));
}

/// Withdraws the state "upgraded" of each machine that does not report the rollout's release now.
async fn verify_states(board: &mut Board, survey: &Survey, client: &Client) -> Doubts {
    let Some(rollout) = &board.record.rollout else {
        return Doubts::new();
    };
    let nodes = list_nodes(client).await.context("cannot list the nodes");
    let nodes = nodes.inspect_err(warn).ok().flatten();
    let releases = Releases::new(Some(survey), nodes.as_ref());
    let mut doubts = Doubts::new();
    for (machine, state) in &board.states {
        let doubt = releases.doubt(machine, &rollout.package.description.release);
        if let Some(doubt) = doubt.filter(|_| *state == State::Upgraded) {
            // A node chooses the name of its release.
            doubts.insert(machine.clone(), doubt.replace(char::is_control, " "));
        }
    }
    board
        .states
        .retain(|machine, _| !doubts.contains_key(machine));
    doubts
}

/// This machine's master, if it belongs to the client's cluster.
async fn own_master(client: &Client) -> Result<Option<ThisMaster>> {
    let Some(master) = ThisMaster::find()? else {
        return Ok(None);
    };
    let own = master.connection().endpoints;
    let members = client.members().await?;
    let mut urls = members.iter().flat_map(|member| &member.client_ur_ls);
    Ok(urls.any(|url| own.contains(url)).then_some(master))
}

/// `None` unless this machine has a master of the client's cluster.
async fn list_nodes(client: &Client) -> Result<Option<Nodes>> {
    let Some(master) = own_master(client).await? else {
        return Ok(None);
    };
    let cluster = master.cluster().await?;
    Ok(Some(nodes::list(cluster.client()?, false, None).await?))
}
