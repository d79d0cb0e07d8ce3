//! `trireme backup restore --namespace`: the checks, the plan, the confirmation and the result.

use anyhow::{Context, Result, ensure};
use backups::undo::{Live, Plan, Scope, check_cluster, namespace_filter, volumes_warning};

use super::Stderr;
use super::source::Reader;
use crate::base::access::{self, Cluster};
use crate::base::output::{complain, confirm, say};
use crate::base::this_master::ThisMaster;
use crate::cli::RestoreArguments;
use crate::commands::backup::input::Selection;

/// Runs the command. It restores what it can, and fails if anything is left.
pub(crate) async fn run(arguments: &RestoreArguments) -> Result<()> {
    let flags = &arguments.undo;
    let namespace = flags.namespace.as_deref().context("pass --namespace")?;
    let cluster = cluster(arguments).await?;
    let live = Live(cluster.client()?);
    if let Some(warning) = volumes_warning(&live, namespace).await? {
        complain(&warning);
    }
    let reader = Reader {
        selection: Selection::of(arguments),
        secret_file: arguments.secret_file.as_deref(),
        encryption_file: flags.encryption_provider_config.as_deref(),
    };
    let backup = reader.read(namespace_filter(namespace)?).await?;
    let scope = Scope {
        backup: &backup,
        live: &live,
        namespace,
        reporter: &Stderr,
    };
    if !flags.other_cluster {
        check_cluster(&scope, cluster.server()).await?;
    }
    let plan = Plan::new(&scope, &flags.exclude, flags.overwrite, arguments.regrant).await?;
    say(&format!(
        "Plan for namespace {namespace} as of {}, into {}:\n\n{}\n",
        backup.point,
        cluster.server(),
        plan.describe()
    ));
    let writes = plan.writes;
    let mut left = plan.blocked;
    if !flags.overwrite && plan.kept > 0 {
        say("To replace objects that differ, add --overwrite.");
    }
    if arguments.archive.at.is_none() && backup.archive.is_some() {
        say(
            "This is the latest point in the archive. To undo a mistake, pass a time before it with --at.",
        );
    }
    if flags.dry_run {
        say("Dry run: nothing was changed.");
        return Ok(());
    }
    if writes > 0 {
        if !arguments.yes {
            confirm("restore")?;
        }
        let failures = plan.apply(&scope).await?;
        for (id, why) in &failures {
            complain(&format!("cannot restore {id}: {why}"));
        }
        say(&format!(
            "Restored {} of {} objects.",
            writes - failures.len(),
            writes + left
        ));
        left += failures.len();
    } else if left == 0 {
        say("Nothing to restore from this point.");
    }
    ensure!(
        left == 0,
        "{left} of the objects could not be restored. Remove the causes above, or leave objects out with --exclude, \
         and run this again"
    );
    Ok(())
}

/// On a master, only a flag selects another cluster than its own.
async fn cluster(arguments: &RestoreArguments) -> Result<Cluster> {
    let (file, context) = (
        arguments.machine.kubeconfig.as_deref(),
        arguments.undo.context.as_deref(),
    );
    if let (None, None) = (file, context)
        && let Some(master) = ThisMaster::find_in(&arguments.machine.dir)?
    {
        return master.cluster().await;
    }
    Cluster::open(&access::kubeconfig(file)?, context).await
}
