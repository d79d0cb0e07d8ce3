//! The upgrade to the next Kubernetes minor, with leaders killed between its steps and during the switch.
//!
//! The cluster's setup has upgraded the masters once. A cluster switches only once, so later strikes only kill leaders.

use std::time::Duration;

use anyhow::{Context, Result};
use api::minor::Minor;
use serde_json::Value;
use tokio::time::sleep;

use super::Injection;
use crate::kubernetes::checkers::skew::{FINALIZED, FINALIZING};
use crate::kubernetes::cluster::{Cluster, retry};

/// About the time from the start of `upgrade finalize` to its write, so that the leader dies on either side of it.
const MEAN_KILL_DELAY: Duration = Duration::from_millis(200);

pub(super) async fn run(mut injection: Injection<'_>) -> Result<Value> {
    let cluster = injection.cluster;
    let plan = cluster.plan();
    let status: Value = serde_json::from_str(&upgrade(cluster, &["status", "-o=json"]).await?)?;
    if status["formatLevel"] != Minor::NEWEST.level() {
        let old = plan.old_release().context("there is no old binary")?;
        for binary in [old, &plan.binary] {
            for (index, master) in cluster.masters().into_iter().enumerate() {
                cluster.switch_release(master, binary).await?;
                injection.hold().await;
                if index == 0 {
                    kill(&injection, cluster.leaders().await.store).await?;
                }
            }
        }
    }
    let leader = cluster.leaders().await.store;
    let delay = injection.dice.exponential(MEAN_KILL_DELAY);
    let finalize = async {
        injection.recorder.nemesis(FINALIZING, Value::Null);
        upgrade(cluster, &["finalize"]).await?;
        injection.recorder.nemesis(FINALIZED, Value::Null);
        Ok(())
    };
    tokio::try_join!(finalize, async {
        sleep(delay).await;
        kill(&injection, leader).await
    })?;
    kill(&injection, cluster.leaders().await.controllers).await?;
    Ok(Value::Null)
}

/// Repeats a subcommand of `trireme upgrade` until it succeeds.
async fn upgrade(cluster: &Cluster, words: &[&str]) -> Result<String> {
    let founder = cluster.founder();
    let flags = founder.store_flags();
    let command = [&["upgrade"], words, &flags.each_ref().map(String::as_str)].concat();
    retry(words[0], || founder.trireme(&command)).await
}

/// Kills a leader, or the founder if none is known, and lets the cluster recover.
async fn kill(injection: &Injection<'_>, leader: Option<String>) -> Result<()> {
    let cluster = injection.cluster;
    let mut masters = cluster.masters().into_iter();
    let host = masters.find(|master| Some(&master.name) == leader.as_ref());
    let host = host.unwrap_or(cluster.founder());
    let down = host.kill().await?;
    injection.hold().await;
    drop(down);
    cluster.wait_member(host).await?;
    injection.hold().await;
    Ok(())
}
