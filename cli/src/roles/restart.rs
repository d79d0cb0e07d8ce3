//! The restart of a master or store member whose cluster was restored in place, or whose log is damaged.
//!
//! The process executes itself again: no cache of the old data survives, and no service manager is needed.

use std::env;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use deploy::config::RESTART_VARIABLE;
use raft_store::member::Member;
use raft_store::member::history::in_place;
use seams::RealDisk;
use tokio::time::sleep;

use crate::base::exit::Stopped;
use crate::base::run::Signals;

/// `backup restore --in-place` waits for this.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Restart {
    data_dir: PathBuf,
    /// If this restore is still pending at the end, it has failed, and a restart would loop.
    pending_at_start: Option<PathBuf>,
}

impl Restart {
    pub(super) fn new(data_dir: &Path) -> Restart {
        Restart {
            data_dir: data_dir.into(),
            pending_at_start: pending(data_dir),
        }
    }

    /// Replaces this process if a restore was committed or the log found damaged, unless it was told to stop.
    pub(super) fn if_needed(self, done: Result<()>) -> Result<()> {
        let stopped = done
            .as_ref()
            .err()
            .and_then(|error| error.downcast_ref::<Stopped>());
        let needs_repair = stopped.is_some_and(|stopped| stopped.needs_restart);
        let pending = pending(&self.data_dir);
        let is_restored = pending.is_some() && pending != self.pending_at_start;
        if !(is_restored || needs_repair) || Signals::any_received() {
            return done;
        }
        Err(exec(None)).context("cannot restart: start this process again")
    }
}

/// Replaces this process with the same command line and this value of [`RESTART_VARIABLE`]. Returns only on failure.
pub(super) fn exec(state: Option<String>) -> std::io::Error {
    // After an upgrade of the file, only the link leads to this program.
    let program = env::current_exe().ok().filter(|path| path.exists());
    let mut command = Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()));
    let mut arguments = env::args_os();
    command.arg0(arguments.next().unwrap_or_default());
    command.env_remove(RESTART_VARIABLE);
    command.envs(state.map(|state| (RESTART_VARIABLE, state)));
    command.envs(local::network::restart_variable());
    command.args(arguments).exec()
}

/// Returns when a restore has been committed in the member's data directory.
pub(super) async fn requested(member: &Member) {
    loop {
        sleep(member.seams().clock.until_tick(POLL_INTERVAL)).await;
        let dir = member.config().data_dir.clone();
        if member
            .tasks()
            .blocking(move || pending(&dir))
            .await
            .is_some()
        {
            return tracing::warn!("restarting for a restore in place");
        }
    }
}

/// An unreadable journal is no reason to stop. The next start reports it.
fn pending(data_dir: &Path) -> Option<PathBuf> {
    in_place::pending(&RealDisk, data_dir).ok().flatten()
}
