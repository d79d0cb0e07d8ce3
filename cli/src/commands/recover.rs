//! `trireme recover`: what is left after the loss of a quorum becomes a new cluster.

use std::io::{self, BufRead, IsTerminal, Write};
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use deploy::master::Shared;
use raft_store::backup::BackupError;
use raft_store::backup::recover::{Recovered, Shape, plan};
use raft_store::backup::restore::{DEFAULT_REVISION_BUMP, parse_initial_cluster};
use raft_store::backup::successor::Successor;
use seams::Seams;

use crate::base::output::{complain, say};
use crate::cli::RecoverArguments;
use crate::commands::backup::restore::owner_of_data;
use crate::commands::backup::restore::planning::{PlannedMembers, Planning};
use crate::commands::backup::{directories, explain_revision, progress, stopped_directories};

/// Shows where the members stand, asks, and acts.
pub(crate) async fn run(arguments: RecoverArguments) -> Result<()> {
    let seams = Seams::real();
    let files = stopped_directories(&seams);
    let shape = Shape {
        cluster: match &arguments.initial_cluster {
            Some(text) => parse_initial_cluster(text)?,
            None => Vec::new(),
        },
        token: arguments.initial_cluster_token,
        revision_bump: arguments.bump_revision.unwrap_or(DEFAULT_REVISION_BUMP),
    };
    let mut plan = plan(&arguments.dirs, &seams, &*files.format, &files).inspect_err(advise)?;
    if let Some(entry) = arguments.before_entry {
        plan.stop_before(entry)?;
    }
    say(&plan.to_string());
    let planning = planning(&arguments.dir, &arguments.dirs)?;
    if planning.is_some() {
        say(
            "Afterwards, unfinished Jobs and whatever else is irreversible wait for `trireme backup confirm`.",
        );
    }
    if arguments.dry_run {
        return Ok(());
    }
    if !arguments.yes && !agreed(io::stdin().lock(), io::stdin().is_terminal())? {
        bail!("nothing was done");
    }
    let dir = plan.candidates[plan.chosen].dir.clone();
    let by_clock = arguments.bump_revision.is_none();
    let successor = Successor {
        seams: &seams,
        format: &*files.format,
        states: &directories(&seams),
        by_clock,
    };
    let members = PlannedMembers(&files, planning.clone());
    let (done, first, unmarked) = successor
        .recover(plan, &shape, &members, &mut progress())
        .inspect_err(advise)?;
    planning.inspect(|planning| say(&format!("\n{}", planning.describe())));
    let Recovered {
        identity,
        revision,
        backup,
        summary,
        aside,
    } = done;
    say(&format!(
        "\n{} is member {} ({:016x}) of the new cluster {:016x} now, with {} keys, at revision {revision}.\n\
         The state that was taken over: {}\n\
         The old files: {}\n\
         On a master, start trireme-server; other masters join again after `trireme reset --force`.\n\
         Otherwise start it with `trireme store`; other members join with empty disks by --join{}.",
        dir.display(),
        identity.name,
        identity.member_id,
        identity.cluster_id,
        summary.keys,
        backup.display(),
        aside.display(),
        if shape.cluster.len() > 1 {
            ", or are restored from that file"
        } else {
            ""
        },
    ));
    explain_revision(first, by_clock);
    for error in unmarked {
        complain(&format!(
            "warning: do not start this old member again: {error}"
        ));
    }
    Ok(())
}

/// The database's own error names no way out.
fn advise(error: &BackupError) {
    if matches!(error, BackupError::Store { .. }) {
        complain(
            "note: if that member's database is damaged, first start it: it rebuilds the database from a complete log \
             or a sound peer. Otherwise leave it out, which loses any writes that only it has, or restore a backup",
        );
    }
}

/// The survivors may lack the latest writes. The keys of a standalone store are not ours to change.
fn planning(master_dir: &Path, data_dirs: &[PathBuf]) -> Result<Option<Planning>> {
    let Some(master) = owner_of_data(master_dir, data_dirs)? else {
        return Ok(None);
    };
    // The plan names the objects that are unreadable without the keys.
    let shared = Shared::read(&master.dir).unwrap_or_default();
    Planning::unobserved(shared.encryption()).map(Some)
}

/// Only a person at a terminal can agree by typing.
fn agreed(mut input: impl BufRead, is_terminal: bool) -> Result<bool> {
    if !is_terminal {
        bail!("cannot prompt without a terminal: review the plan above, then add --yes");
    }
    let _ = write!(io::stderr(), "\nType `recover` to continue: ");
    let mut line = String::new();
    input.read_line(&mut line)?;
    Ok(line.trim() == "recover")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_word_at_a_terminal_agrees() {
        assert!(agreed("recover\n".as_bytes(), true).unwrap());
        assert!(!agreed("y\n".as_bytes(), true).unwrap());
        assert!(!agreed("".as_bytes(), true).unwrap());
        assert!(
            agreed("recover\n".as_bytes(), false)
                .unwrap_err()
                .to_string()
                .contains("--yes")
        );
    }
}
