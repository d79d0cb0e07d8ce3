//! `trireme region takeover`: continues with one of two sites. It needs neither a quorum nor the Kubernetes API.

mod site;
mod text;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raft_store::member::history::takeover::{Obstacle, Plan, TakeoverError};
use raft_store::remote::RemoteStore;
use seams::Backoff;
use tokio::time::sleep;

use super::recover;
use crate::base::client::{self, Client};
use crate::base::output::{complain, confirm, printable, say};
use crate::base::this_master::ThisMaster;
use crate::cli::{Connection, MACHINE_DIR, TakeoverArguments};

/// The further plans after an interrupted attempt. Their pauses together outlast an election timeout.
const RETRIES: u32 = 5;
const RETRY_PAUSE: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

enum Outcome {
    TookOver,
    /// The cluster has a quorum with voters of the other site.
    Reunited,
    MayLoseWrites(Obstacle),
}

pub(super) async fn run(arguments: &TakeoverArguments) -> Result<()> {
    let connection = connection(arguments)?;
    let client = Client::new(&connection)?;
    let (store, mut plan) = site::plan(&client.store, arguments.region.as_deref()).await?;
    let outcome = match plan.obstacle {
        Some(obstacle) => Outcome::MayLoseWrites(obstacle),
        None => {
            say(&text::lossless(&plan, arguments.force));
            if !is_confirmed(arguments, "takeover")? {
                return Ok(());
            }
            take_over(&store, &mut plan, arguments.force).await?
        }
    };
    match outcome {
        Outcome::TookOver => {
            say(
                "\nThis site has taken over. The lost voters rejoin by themselves when they return.",
            );
            warn_of_target(&store).await;
        }
        Outcome::Reunited => {
            say(
                "\nThe cluster has a quorum again, with voters of the other site. No takeover is needed.",
            );
            return Ok(());
        }
        Outcome::MayLoseWrites(obstacle) => {
            say(&text::lossy(&plan, obstacle));
            if !arguments.accept_data_loss {
                return Err(text::refusal(TakeoverError::MayLoseWrites(obstacle)));
            }
            let master = master_to_recover(arguments, &connection, &plan)?;
            if !is_confirmed(arguments, "lose writes")? {
                return Ok(());
            }
            if !arguments.yes {
                // Members may have returned during the prompt, and a recovery does not check that.
                let now = store.plan_takeover().await?.map_err(text::refusal)?;
                ensure!(
                    (&now.survivors, now.candidate, now.original)
                        == (&plan.survivors, plan.candidate, plan.original),
                    "the survivors have changed: run this again"
                );
            }
            recover::in_place(Some(master.dir.as_path()), plan.candidate, &client.seams).await?;
        }
    }
    // In a split, the other site and its nodes run.
    if plan.obstacle != Some(Obstacle::Split) {
        say(&text::fence_hint(&plan));
    }
    Ok(())
}

async fn warn_of_target(store: &RemoteStore) {
    let status = store.takeover_status().await.ok().flatten();
    if let Some(problem) = status.and_then(|status| status.target_problem) {
        complain(&format!(
            "warning: the takeover is not recorded yet, since {}. The masters record it once they can, and stop writing \
             if the other site has taken over too",
            printable(&problem)
        ));
    }
}

/// As for `trireme member`; on a machine without a master, the default is the cluster of `trireme dev`.
fn connection(arguments: &TakeoverArguments) -> Result<Connection> {
    let mut connection = arguments.connection.clone();
    if let Some(dir) = &arguments.dir {
        return Ok(ThisMaster::open(dir)?.connection());
    }
    if connection.is_empty() && !client::is_in_environment() && ThisMaster::find()?.is_none() {
        connection.data = local::default_dir()
            .ok()
            .filter(|dir| dir.join("etcdctl.env").exists());
    }
    Ok(connection)
}

fn master_to_recover(
    arguments: &TakeoverArguments,
    connection: &Connection,
    plan: &Plan,
) -> Result<ThisMaster> {
    let name = text::candidate(plan);
    let in_dev = connection.data.as_ref().map(|data| data.join(name));
    let dir = in_dev.as_deref().or(arguments.dir.as_deref());
    let master = ThisMaster::find_in(dir.unwrap_or(Path::new(MACHINE_DIR)))?;
    master.filter(|master| master.config.store.name == name).with_context(|| {
        format!(
            "{name} has the newest log: run this on that master. If it is a witness or a standalone store, stop the \
             survivors and use `trireme recover`"
        )
    })
}

fn is_confirmed(arguments: &TakeoverArguments, word: &str) -> Result<bool> {
    if arguments.dry_run {
        say("\nDry run: nothing was changed.");
    } else if !arguments.yes {
        confirm(word)?;
    }
    Ok(!arguments.dry_run)
}

/// Carries out `plan`, and replaces it with a new one after an interruption.
async fn take_over(store: &RemoteStore, plan: &mut Plan, force: bool) -> Result<Outcome> {
    let mut result = flatten(store.take_over(plan, force).await);
    for retry in 0..RETRIES {
        let Err(error @ TakeoverError::Interrupted(_)) = &result else {
            break;
        };
        complain(&format!("{error}; planning again"));
        sleep(RETRY_PAUSE.nth(retry)).await;
        match flatten(store.plan_takeover().await) {
            Ok(next) => {
                ensure!(
                    next.survivors == plan.survivors,
                    "the survivors have changed: see `trireme status`, and run this again if there is no quorum"
                );
                *plan = next;
                result = flatten(store.take_over(plan, force).await);
            }
            // Only a linearizable read proves it, and shows who votes.
            Err(TakeoverError::HasQuorum) => {
                if let Ok(list) = store.members(true).await {
                    let mut voters = list.members.iter().filter(|member| !member.is_learner);
                    let is_alone = voters
                        .all(|member| plan.survivors.iter().any(|voter| voter.id == member.id));
                    return Ok(if is_alone {
                        Outcome::TookOver
                    } else {
                        Outcome::Reunited
                    });
                }
            }
            Err(error) => result = Err(error),
        }
    }
    match result {
        Ok(()) => Ok(Outcome::TookOver),
        Err(TakeoverError::MayLoseWrites(obstacle)) => Ok(Outcome::MayLoseWrites(obstacle)),
        Err(error) => Err(text::refusal(error)),
    }
}

/// A failed call leaves the outcome unknown, as an interruption does.
fn flatten<T>(response: raft_store::Result<Result<T, TakeoverError>>) -> Result<T, TakeoverError> {
    response.unwrap_or_else(|error| Err(TakeoverError::Interrupted(error.to_string())))
}
