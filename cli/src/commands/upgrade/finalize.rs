//! `trireme upgrade finalize`: raises the format level, which switches all API servers to the newest minor.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use api::minor::Minor;
use raft_store::Store;
use raft_store::release::{self, NEWEST, OLDEST};
use services::store_key;
use services::upgrade::Record;
use tokio::time::{Instant, sleep};

use crate::base::client::Client;
use crate::base::output::say;
use crate::base::this_master::ThisMaster;
use crate::commands::survey::{ApiServers, Candidates, Survey};
use crate::roles::format_level::check_known;

/// Members notice a new level within a second; this leaves room for a slow disk.
const MARK_TIMEOUT: Duration = Duration::from_secs(20);
const MARK_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// `ignored` names API servers of an unknown version that do not block it.
pub(super) async fn run(client: &Client, ignored: &[String]) -> Result<()> {
    let stored = store_key::read(&client.store, release::KEY).await;
    let stored = stored.context("cannot read the cluster's format level")?;
    let level = match &stored {
        Some(stored) => release::parse_level(&stored.value)?,
        None => OLDEST,
    };
    check_known(level)?;
    check_no_rollout(client).await?;
    if level < NEWEST {
        let survey = Survey::take(client).await?;
        check(survey.member_blockers())?;
        check_api_servers(client, ignored).await?;
        // That may have waited for Leases.
        check_no_rollout(client).await?;
        raise(
            &client.store,
            stored.map_or(0, |stored| stored.mod_revision),
        )
        .await?;
    }
    let survey = wait_until_marked(client).await?;
    let minor = Minor::NEWEST;
    let served = match survey.minor() {
        Some(_) => format!("The cluster now serves Kubernetes {minor}."),
        None => format!("Trireme's API servers will serve Kubernetes {minor} from this store."),
    };
    say(&format!(
        "the upgrade is finalized: the cluster has format level {NEWEST}, and older releases no longer start\n{served}"
    ));
    Ok(())
}

async fn check_api_servers(client: &Client, ignored: &[String]) -> Result<()> {
    // A user with connection flags may be unable to read this master's settings.
    let own = super::own_master(client).await.ok().flatten();
    check(Vec::from_iter(own.as_ref().and_then(own_pin)))?;
    let mut members = Candidates::read(client).await?;
    members.are_masters |= own.is_some();
    check(ApiServers::live_blockers(&client.store, &members, ignored).await?)
}

/// A Lease does not show a setting that takes effect at the next start.
fn own_pin(master: &ThisMaster) -> Option<String> {
    let config = &master.config;
    (config.api.options.newest_minor() < Minor::NEWEST).then(|| {
        format!(
            "{} is held below Kubernetes {}: run `trireme config unset emulated-version`",
            config.store.name,
            Minor::NEWEST
        )
    })
}

async fn check_no_rollout(client: &Client) -> Result<()> {
    ensure!(
        Record::read(&client.store).await?.open().is_none(),
        "cannot finalize while an upgrade is in progress, since its machines may have to roll back"
    );
    Ok(())
}

fn check(blockers: Vec<String>) -> Result<()> {
    ensure!(
        blockers.is_empty(),
        "cannot finalize, and nothing was changed: {}",
        blockers.join("; ")
    );
    Ok(())
}

async fn raise(store: &dyn Store, expected_revision: i64) -> Result<()> {
    let value = Some(NEWEST.to_string().into_bytes());
    let written = store_key::swap(store, release::KEY, expected_revision, value)
        .await
        .context("cannot tell whether the format level was raised: run the command again")?;
    // Another `finalize` may have come first.
    ensure!(
        written.is_some() || release::level(store).await? >= NEWEST,
        "the format level has changed meanwhile: run the command again"
    );
    Ok(())
}

/// Waits until every member has recorded the level in its data directory.
async fn wait_until_marked(client: &Client) -> Result<Survey> {
    let deadline = Instant::now() + MARK_TIMEOUT;
    loop {
        match Survey::take(client).await {
            Ok(survey) if survey.unmarked().is_empty() => return Ok(survey),
            _ if Instant::now() < deadline => sleep(MARK_POLL_INTERVAL).await,
            Ok(survey) => bail!(
                "the cluster has format level {NEWEST}, but {} did not confirm it: start it with this release, \
                 then run the command again",
                survey.unmarked().join(", ")
            ),
            Err(error) => {
                return Err(error.context("cannot confirm the new level: run the command again"));
            }
        }
    }
}
