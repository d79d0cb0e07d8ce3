//! `trireme upgrade finalize` has the masters label the namespaces that Pod Security would affect.
//!
//! The command may have access to the store alone, and only a master knows its admission configuration. So the request
//! and its answer are one key. Every master works on a request, which is idempotent, and the first answer counts.
//!
//! A restore in place of data from before `finalize` leaves a request too, for which the masters also raise the level.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use api::minor::Minor;
use apiserver::controllers::bootstrap::pod_security::label_namespaces;
use apiserver::instance::Api;
use raft_store::member::Member;
use raft_store::{Store, release};
use seams::{Duty, Evidence};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::store_key;

/// The key of the request and its answer.
pub const KEY: &str = "/trireme/pod-security";
/// The request of a restore.
pub const RESTORED: &str = r#""restored""#;
/// Between attempts that read all pods.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// A master reads its own member's state.
const MASTER_INTERVAL: Duration = Duration::from_secs(1);
const COMMAND_INTERVAL: Duration = Duration::from_millis(100);
/// For a master to read all pods and templates of the largest cluster twice.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);

/// The value of [`KEY`].
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Labelling {
    Requested,
    Restored,
    /// With the number of labelled namespaces.
    Done(usize),
    Failed(String),
}

/// Has a master label the namespaces, and returns how many have the label.
///
/// # Errors
///
/// If the store or the master fails, or no master answers in time.
pub async fn request_labels(store: &dyn Store) -> Result<usize> {
    let request = store_key::put(KEY.into(), serde_json::to_vec(&Labelling::Requested)?);
    store.put(request, Default::default()).await?;
    let answer = timeout(ANSWER_TIMEOUT, wait_for_answer(store)).await;
    answer.context("no master has answered: see `trireme status`")?
}

async fn wait_for_answer(store: &dyn Store) -> Result<usize> {
    loop {
        let stored = store_key::read(store, KEY).await?;
        let stored = stored.context("the request was deleted")?;
        match serde_json::from_slice(&stored.value)? {
            Labelling::Requested | Labelling::Restored => sleep(COMMAND_INTERVAL).await,
            Labelling::Done(count) => return Ok(count),
            Labelling::Failed(why) => bail!("{why}"),
        }
    }
}

/// Answers requests until the API server stops.
pub fn start(api: &Arc<Api>, member: &Member) {
    let member = member.clone();
    let goal = "label the namespaces that Pod Security would affect";
    let duty = Duty::new("pod-security", goal).timeout(ANSWER_TIMEOUT);
    api.keep(duty, move |api, evidence| {
        follow(api, member.clone(), evidence)
    });
}

async fn follow(api: Arc<Api>, member: Member, evidence: Evidence) {
    loop {
        if evidence.attempt(answer(&api, &member)).await.is_err() {
            sleep(RETRY_INTERVAL).await;
        }
        sleep(api.seams.clock.until_tick(MASTER_INTERVAL)).await;
    }
}

async fn answer(api: &Arc<Api>, member: &Member) -> Result<()> {
    let mut response = member.mvcc().range(&store_key::local_read(KEY))?;
    let Some(request) = response.kvs.pop() else {
        return Ok(());
    };
    let answer = match serde_json::from_slice(&request.value)? {
        Labelling::Done(_) | Labelling::Failed(_) => return Ok(()),
        Labelling::Requested => match label_namespaces(api).await {
            Ok(count) => Labelling::Done(count),
            Err(status) => Labelling::Failed(status.to_string()),
        },
        Labelling::Restored => {
            let count = label_namespaces(api).await;
            let count = count.map_err(|status| anyhow!("{status}"))?;
            confine(member).await?;
            Labelling::Done(count)
        }
    };
    let value = serde_json::to_vec(&answer)?;
    store_key::swap(member, KEY, request.mod_revision, Some(value)).await?;
    Ok(())
}

/// Raises the level to the one of the same minor that confines tenants.
async fn confine(store: &dyn Store) -> Result<()> {
    let stored = store_key::read(store, release::KEY).await?;
    let old = stored.map(|stored| stored.value);
    let level = old.as_deref().map(release::parse_level).transpose()?;
    let level = level.unwrap_or(release::OLDEST);
    if level < release::CONFINED {
        let new = Minor::of_level(level).level().to_string();
        // It loses only to another master or to `finalize`.
        store_key::swap_value(store, release::KEY, old, new.into_bytes()).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_values_keep_their_format() {
        for (text, value) in [
            (r#""requested""#, Labelling::Requested),
            (RESTORED, Labelling::Restored),
            (r#"{"done":2}"#, Labelling::Done(2)),
            (r#"{"failed":"why"}"#, Labelling::Failed("why".into())),
        ] {
            assert_eq!(serde_json::to_string(&value).unwrap(), text);
        }
    }
}
