//! The loss of a quorum for good, with a restore or `trireme recover`. Only these faults lose acknowledged writes.

use anyhow::{Context, Result};
use futures::future::try_join_all;
use serde_json::{Value, json};

use super::{Fault, Injection};
use crate::kubernetes::cluster::{Host, retry};

/// Takes a backup, lets the cluster go on, destroys all members, and restores the backup on the founder.
pub(super) async fn restore(injection: Injection<'_>) -> Result<Value> {
    let (cluster, founder) = (injection.cluster, injection.cluster.founder());
    let path = |name| cluster.scratch(name).display().to_string();
    let (backup, secret) = (path("backup"), path("backup.secret"));
    let dir = format!("--dir={}", founder.etc().display());
    let mut save = vec!["backup".to_owned(), "save".into(), backup.clone(), dir];
    save.extend(founder.store_flags());
    retry("a backup", || async {
        cluster.applied_revision(founder).await?;
        founder.trireme(&save).await
    })
    .await?;
    std::fs::copy(founder.etc().join("pki/backup.secret"), &secret)?;
    let status = founder
        .trireme(&["backup", "status", "-o", "json", &backup])
        .await?;
    let kept = serde_json::from_str::<Value>(&status)?["revision"].as_i64();
    let kept = kept.context("the backup has no revision")?;
    injection.hold().await;

    let members = cluster.members();
    let down = try_join_all(members.iter().map(|host| host.kill())).await?;
    record_loss(&injection, Fault::Restore, kept)?;
    try_join_all(members.iter().map(|host| host.reset())).await?;
    drop(down);
    let restore = ["backup", "restore", &backup, "--secret-file", &secret];
    cluster
        .set_up_member(founder, restore.map(String::from).into())
        .await?;
    std::fs::remove_file(backup)?;
    cluster.wait_member(founder).await?;
    confirm(founder).await?;
    cluster.join_members().await?;
    Ok(json!({"kept_revision": kept}))
}

/// One master falls behind, all others are lost, and the cluster is rebuilt from that one.
pub(super) async fn recover(injection: Injection<'_>) -> Result<Value> {
    let (cluster, survivor) = (injection.cluster, injection.host()?);
    let lost = injection.other_members();
    let kept = retry("the survivor to catch up", || {
        cluster.applied_revision(survivor)
    })
    .await?;
    let paused = survivor.service().pause();
    injection.hold().await;

    let down = try_join_all(lost.iter().map(|host| host.kill())).await?;
    let survivor_down = survivor.kill().await?;
    drop(paused);
    record_loss(&injection, Fault::Recover, kept)?;
    let data = survivor.data().display().to_string();
    let dir = format!("--dir={}", survivor.etc().display());
    survivor.trireme(&["recover", &data, &dir, "--yes"]).await?;
    drop(survivor_down);
    cluster.wait_member(survivor).await?;
    confirm(survivor).await?;
    for (host, down) in lost.into_iter().zip(down) {
        cluster.rejoin(host, down).await?;
    }
    Ok(json!({"kept_revision": kept}))
}

/// The workloads' Jobs must go on.
async fn confirm(master: &Host) -> Result<()> {
    let dir = format!("--dir={}", master.etc().display());
    let words = ["backup", "confirm", "--yes", &dir];
    retry("the confirmation", || master.trireme(&words))
        .await
        .map(drop)
}

/// Records, while all members are down, that writes after a revision may be lost.
fn record_loss(injection: &Injection<'_>, fault: Fault, kept_revision: i64) -> Result<()> {
    let loss = json!({"fault": fault.name(), "kept_revision": kept_revision});
    injection.recorder.note("operator", "data-loss", loss);
    injection.cluster.api()?.mark_restore(injection.recorder);
    Ok(())
}
