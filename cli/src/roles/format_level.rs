//! Running processes follow the format level: a member marks its data directory, and a process that does not know the
//! level, or may not serve its Kubernetes minor, stops.

use std::time::Duration;

use anyhow::Result;
use api::minor::Minor;
use raft_store::Store;
use raft_store::member::{FailureKind, Member};
use raft_store::release::{self, Subject, level_in};
use seams::{Duty, Evidence};
use services::store_key;
use tokio::time::sleep;

use crate::base::exit::Stopped;

/// A member reads its own state. `upgrade finalize` waits for this.
const MEMBER_INTERVAL: Duration = Duration::from_secs(1);
/// A standalone API server reads over the network.
const REMOTE_INTERVAL: Duration = Duration::from_secs(10);

/// Makes a member report this program's version and follow the level, until it stops.
pub(crate) fn start(member: &Member) {
    member.set_version(crate::embedded::version());
    let own = member.clone();
    let duty = Duty::new("format-level", "follow the cluster's format level");
    member
        .tasks()
        .keep(duty, move |_, evidence| follow(own.clone(), evidence));
}

async fn follow(member: Member, evidence: Evidence) {
    loop {
        _ = evidence.attempt(adopt(&member)).await;
        sleep(member.seams().clock.until_tick(MEMBER_INTERVAL)).await;
    }
}

async fn adopt(member: &Member) -> Result<()> {
    // The data of a quarantined member is wrong.
    if member.is_quarantined() {
        return Ok(());
    }
    let level = level_in(
        &member
            .mvcc()
            .range(&store_key::local_read(release::KEY))?
            .kvs,
    )?;
    if level > member.directory_level() {
        let own = member.clone();
        let adopted = member.tasks().blocking(move || own.adopt_level(level));
        adopted.await?;
    }
    Ok(())
}

/// Returns once the store has a level that this program does not know, or a minor above `newest`.
pub(crate) async fn unserved_level(store: &dyn Store, newest: Minor) -> Stopped {
    let interval = match newest < Minor::NEWEST {
        true => MEMBER_INTERVAL,
        false => REMOTE_INTERVAL,
    };
    loop {
        // The API server reports a store that fails.
        if let Ok(response) = store.range(store_key::local_read(release::KEY)).await
            && let Ok(level) = level_in(&response.kvs)
            && let Err(stopped) = check_known(level).and_then(|()| check_minor(level, newest))
        {
            return stopped;
        }
        sleep(interval).await;
    }
}

/// Rejects an `emulated-version` below the minor of this level.
pub(crate) fn check_minor(level: u32, newest: Minor) -> Result<(), Stopped> {
    let served = Minor::of_level(level);
    if served <= newest {
        return Ok(());
    }
    Err(Stopped {
        kind: FailureKind::Settings,
        needs_restart: false,
        reason: format!(
            "the cluster serves Kubernetes {served}, and emulated-version is {newest}: remove that setting"
        ),
    })
}

/// Keeps a master with an `emulated-version` out of a newer cluster, where it would get a vote and then stop.
pub(crate) fn join_limit(newest: Minor) -> Option<(u32, String)> {
    let message = format!(
        "the cluster serves a newer Kubernetes than emulated-version {newest}, so this master was not added. The \
         setting may come from an old token: remove it from server.yaml, and start again"
    );
    (newest < Minor::NEWEST).then_some((newest.level(), message))
}

/// Rejects a level that is newer than this program.
pub(crate) fn check_known(level: u32) -> Result<(), Stopped> {
    release::check_readable(Subject::Cluster, level).map_err(|error| Stopped {
        kind: FailureKind::Directory,
        needs_restart: false,
        reason: error.to_string(),
    })
}
