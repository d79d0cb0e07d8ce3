//! `trireme upgrade finalize`: raises the format level. That keeps older releases out, makes masters enforce Pod
//! Security, and switches all API servers to the newest minor unless one is held at the older one.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use api::minor::Minor;
use raft_store::Store;
use raft_store::pb::mvccpb::KeyValue;
use raft_store::release::{self, CONFINED, NEWEST, OLDEST};
use services::upgrade::Record;
use services::{pod_security, store_key};
use tokio::time::{Instant, sleep};

use crate::base::client::Client;
use crate::base::output::say;
use crate::base::this_master::ThisMaster;
use crate::commands::survey::{ApiServers, Candidates, Survey, lowest_target};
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
        // A user with connection flags may be unable to read this master's settings.
        let own = super::own_master(client).await.ok().flatten();
        let mut members = Candidates::read(client).await?;
        members.are_masters |= own.is_some();
        let minor = target(&client.store, level, own.as_ref(), &members, ignored).await?;
        if level < CONFINED && members.are_masters {
            label_namespaces(&client.store).await?;
        }
        // Both may have waited.
        check_no_rollout(client).await?;
        raise(&client.store, stored, minor).await?;
    }
    let survey = wait_until_marked(client).await?;
    let (level, newest) = (survey.level, Minor::NEWEST);
    let served = match survey.minor() {
        Some(minor) if minor < newest => format!(
            "The cluster is held at Kubernetes {minor}. For {newest}, remove emulated-version and finalize again."
        ),
        Some(_) => format!("The cluster now serves Kubernetes {newest}."),
        None => format!("Trireme's API servers will serve Kubernetes {newest} from this store."),
    };
    say(&format!(
        "the upgrade is finalized: the cluster has format level {level}, and older releases no longer start\n{served}"
    ));
    Ok(())
}

/// The newest minor that all API servers can serve. Fails unless its level is above the cluster's.
async fn target(
    store: &dyn Store,
    level: u32,
    own: Option<&ThisMaster>,
    members: &Candidates,
    ignored: &[String],
) -> Result<Minor> {
    let blockers = match own.and_then(own_pin) {
        Some(pin) => vec![pin],
        None => ApiServers::live_blockers(store, members, ignored, Minor::NEWEST).await?,
    };
    let lowest = lowest_target(level);
    if blockers.is_empty() || lowest == Minor::NEWEST {
        return check(blockers).map(|()| Minor::NEWEST);
    }
    check(ApiServers::live_blockers(store, members, ignored, lowest).await?)?;
    // Another blocker may have ended during the second check, and must not hold the cluster.
    let servers = ApiServers::read(store).await?;
    if own.and_then(own_pin).is_some() || servers.has_pinned() {
        return Ok(lowest);
    }
    Ok(Minor::NEWEST)
}

async fn label_namespaces(store: &dyn Store) -> Result<()> {
    let labelled = pod_security::request_labels(store).await.context(
        "cannot label the namespaces that Pod Security would affect, so the upgrade is not finalized",
    )?;
    if labelled > 0 {
        say(&format!(
            "Pod Security stays off in the namespaces whose pods it would reject ({labelled}): `trireme status` names them."
        ));
    }
    Ok(())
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

async fn raise(store: &dyn Store, stored: Option<KeyValue>, minor: Minor) -> Result<()> {
    let (old, new) = (stored.map(|stored| stored.value), minor.level());
    let is_written = store_key::swap_value(store, release::KEY, old, new.to_string().into_bytes())
        .await
        .context("cannot tell whether the format level was raised: run the command again")?;
    // Another `finalize` may have come first.
    ensure!(
        is_written || release::level(store).await? >= new,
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
                "the cluster has format level {}, but {} did not confirm it: start it with this release, \
                 then run the command again",
                survey.level,
                survey.unmarked().join(", ")
            ),
            Err(error) => {
                return Err(error.context("cannot confirm the new level: run the command again"));
            }
        }
    }
}
