//! `trireme region takeover --accept-data-loss`: makes this master's data a new cluster, which the other members follow.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use deploy::backup::WithoutFormerMasters;
use deploy::master::CONFIG_FILE;
use raft_store::backup::restore::Restored;
use raft_store::member::history::in_place::Recovery;
use seams::Seams;

use crate::base::client::Client;
use crate::base::output::say;
use crate::base::this_master::ThisMaster;
use crate::cli::MACHINE_DIR;
use crate::commands::backup::restore::followers::Followers;
use crate::commands::backup::restore::in_place::{open, warn_of_upgrade};
use crate::commands::backup::restore::planning::Planning;
use crate::commands::backup::{directories, progress, stopped_directories};

/// Beyond the master's own limit for draining, which it may use up without a quorum.
const STOP_MARGIN: Duration = Duration::from_secs(30);
const FAILED: &str = "the recovery failed, and this master keeps its data";

/// Recovers the cluster from this master, which must be the member `member_id`. `config` is its directory, or the
/// configuration file in that.
pub(super) async fn in_place(config: Option<&Path>, member_id: u64, seams: &Seams) -> Result<()> {
    let elsewhere =
        || format!("run this on the master with the newest log, member {member_id:016x}");
    let dir = match config {
        Some(file) if file.ends_with(CONFIG_FILE) => seams::disk::parent(file),
        Some(dir) => dir.to_owned(),
        None => PathBuf::from(MACHINE_DIR),
    };
    let master = ThisMaster::open(&dir).with_context(elsewhere)?;
    let name = &master.config.store.name;
    let restore = open(&master, seams)?;
    ensure!(
        restore.member_id == member_id,
        "{name} is member {:016x}: {}. Nothing was changed",
        restore.member_id,
        elsewhere()
    );
    let client = Client::new(&master.connection())?.impatient()?;
    let (followers, ()) = tokio::join!(
        Followers::find(&restore.peer_urls, &client),
        warn_of_upgrade(&client)
    );
    let members = restore.member_urls.clone();
    let planning = Planning::without_holds(members.clone())?;

    say(&format!(
        "Restarting {name} as the first member of a new cluster."
    ));
    let drain =
        master.config.store.shutdown_timeout.0 + master.config.api.shutdown_delay_duration.0;
    let recovery = restore
        .stop_member(drain + STOP_MARGIN)
        .await
        .context(FAILED)?;
    let was_running = recovery.was_running;
    let (restored, aside) = commit(recovery, &planning, seams).context(FAILED)?;
    let cluster_id = restored.identity.cluster_id;
    say(&format!(
        "Recovered {} keys as cluster {cluster_id:016x}, at revision {}. The old data moves to {}.",
        restored.totals.keys,
        restored.revision,
        aside.display()
    ));
    if !was_running {
        say("Start this master now. The others follow when they reach it.");
        return Ok(());
    }
    followers.wait(&master, &client, cluster_id).await?;
    say(&format!("{name} serves again."));
    for url in members {
        say(&match followers.running.contains(&url) {
            true => format!("The member at {url} has set its data aside and rejoined."),
            false => {
                format!("The member at {url} will set its data aside and rejoin when it returns.")
            }
        });
    }
    Ok(())
}

/// The master starts when this returns, whatever the result.
fn commit(recovery: Recovery, planning: &Planning, seams: &Seams) -> Result<(Restored, PathBuf)> {
    let mut state = recovery.read(&stopped_directories(seams))?;
    let mut source = WithoutFormerMasters(&mut *state);
    let mut source = planning.apply(&mut source);
    Ok(recovery.commit(&mut source, &directories(seams), &mut progress())?)
}
