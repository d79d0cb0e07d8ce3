//! `trireme upgrade`: rolls a package out, shows the members' releases, and raises the cluster's format level.
//!
//! - [`apply`]: starts or aborts a rollout; [`progress`] shows it; [`probe`]: the installer's readiness checks
//! - [`survey`]: the level and the releases, and what prevents finalizing; [`releases`]: those of all machines

mod apply;
mod probe;
pub(crate) mod progress;
pub(crate) mod releases;
pub(crate) mod survey;

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use diagnosis::status::nodes::{self, Nodes};
use raft_store::release::{self, NEWEST, OLDEST};
use serde_json::json;
use services::store_key;
use services::upgrade::{Board, Record};
use tokio::time::{Instant, sleep};
use upgrader::State;

use self::progress::Doubts;
use self::releases::Releases;
use self::survey::Survey;
use crate::base::client::Client;
use crate::base::output::{chain, complain, say, table};
use crate::base::this_master::ThisMaster;
use crate::cli::{Format, UpgradeArguments, UpgradeCommand};

/// Members notice a new level within a second; this leaves room for a slow disk.
const MARK_TIMEOUT: Duration = Duration::from_secs(20);
const MARK_POLL_INTERVAL: Duration = Duration::from_millis(250);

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
        UpgradeCommand::Finalize => finalize(&client()?).await,
        UpgradeCommand::Describe => {
            say(&serde_json::to_string(&upgrader::Description {
                release: crate::embedded::version().into(),
                format_level: NEWEST,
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

/// `None` unless this machine has a master of the client's cluster.
async fn list_nodes(client: &Client) -> Result<Option<Nodes>> {
    let Some(master) = ThisMaster::find()? else {
        return Ok(None);
    };
    let own = master.connection().endpoints;
    let members = client.members().await?;
    if !members
        .iter()
        .flat_map(|member| &member.client_ur_ls)
        .any(|url| own.contains(url))
    {
        return Ok(None);
    }
    let cluster = master.cluster().await?;
    Ok(Some(nodes::list(cluster.client()?, false, None).await?))
}

async fn finalize(client: &Client) -> Result<()> {
    let stored = store_key::read(&client.store, release::KEY).await;
    let stored = stored.context("cannot read the cluster's format level")?;
    let level = match &stored {
        Some(stored) => release::parse_level(&stored.value)?,
        None => OLDEST,
    };
    crate::roles::format_level::check_known(level)?;
    ensure!(
        Record::read(&client.store).await?.open().is_none(),
        "cannot finalize while an upgrade is in progress, since its machines may have to roll back"
    );
    if level < NEWEST {
        let blockers = Survey::take(client).await?.blockers();
        ensure!(
            blockers.is_empty(),
            "cannot finalize, and nothing was changed: {}",
            blockers.join("; ")
        );
        let expected = stored.map_or(0, |stored| stored.mod_revision);
        let value = Some(NEWEST.to_string().into_bytes());
        // A failed compare means that another `finalize` came first; the wait below verifies the result.
        store_key::swap(&client.store, release::KEY, expected, value)
            .await
            .context("cannot tell whether the format level was raised: run the command again")?;
    }
    wait_until_marked(client).await?;
    say(&format!(
        "the upgrade is finalized: the cluster has format level {NEWEST}, and older releases no longer start"
    ));
    Ok(())
}

/// Waits until every member has recorded the level in its data directory.
async fn wait_until_marked(client: &Client) -> Result<()> {
    let deadline = Instant::now() + MARK_TIMEOUT;
    loop {
        let unmarked = Survey::take(client).await.map(|survey| survey.unmarked());
        match unmarked {
            Ok(names) if names.is_empty() => return Ok(()),
            _ if Instant::now() < deadline => sleep(MARK_POLL_INTERVAL).await,
            Ok(names) => bail!(
                "the cluster has format level {NEWEST}, but {} did not confirm it: start it with this release, \
                 then run the command again",
                names.join(", ")
            ),
            Err(error) => {
                return Err(error.context("cannot confirm the new level: run the command again"));
            }
        }
    }
}
