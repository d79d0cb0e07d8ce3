//! `trireme backup restore --namespace`: the checks, the plan, the confirmation and the result.

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::kinds::{DEFINITION, Kinds, NAMESPACE, VOLUME};
use super::live::Live;
use super::observe::Scope;
use super::plan::{self, Action, Facts};
use super::source::Reader;
use super::summary::is_terminating;
use super::{apply, history, report, text, volumes};
use crate::base::access::{self, Cluster};
use crate::base::output::{complain, confirm, say};
use crate::base::progress::Progress;
use crate::base::this_master::ThisMaster;
use crate::cli::RestoreArguments;
use crate::commands::backup::input::Selection;

/// Its UID identifies a cluster, also after a whole restore or a migration.
const SYSTEM_NAMESPACE: &str = "kube-system";

/// Runs the command. It restores what it can, and fails if anything is left.
pub(crate) async fn run(arguments: &RestoreArguments) -> Result<()> {
    let flags = &arguments.undo;
    let namespace = flags.namespace.as_deref().context("pass --namespace")?;
    let cluster = cluster(arguments).await?;
    let live = Live(cluster.client()?);
    warn_of_volumes_at_risk(&live, namespace).await?;
    let reader = Reader {
        selection: Selection::of(arguments),
        secret_file: arguments.secret_file.as_deref(),
        encryption_file: flags.encryption_provider_config.as_deref(),
    };
    let kinds = Kinds::built_in();
    let shared = [
        kinds.find(NAMESPACE)?,
        kinds.find(VOLUME)?,
        kinds.find(DEFINITION)?,
    ];
    let is_wanted = |key: &str| {
        key.rsplit('/').nth(1) == Some(namespace)
            || shared.iter().any(|kind| key.starts_with(&kind.prefix))
    };
    let backup = reader.read(is_wanted).await?;
    let scope = Scope {
        backup: &backup,
        live: &live,
        namespace,
    };
    if !flags.other_cluster {
        check_cluster(&scope, cluster.server()).await?;
    }
    check_namespace(&scope).await?;

    let progress = Progress::start("comparing with the cluster");
    let (mut facts, routes) = scope.observe().await?;
    drop(progress);
    exclude(&mut facts, &backup.snapshot.kinds, &flags.exclude)?;
    let steps = plan::plan(&facts, flags.overwrite);
    say(&format!(
        "Plan for namespace {namespace} as of {}, into {}:\n\n{}\n",
        backup.point,
        cluster.server(),
        report::describe(&facts, &steps)
    ));
    let count = |test: fn(&Action) -> bool| steps.iter().filter(|step| test(&step.action)).count();
    let (writes, mut left) = (
        count(Action::writes),
        count(|action| matches!(action, Action::Blocked(_))),
    );
    if !flags.overwrite && count(|action| *action == Action::Keep) > 0 {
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
        let failures = apply::apply(&scope, &facts, &routes, &steps).await?;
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

/// This comes before the backup is read, since the volumes last only as long as their pods.
async fn warn_of_volumes_at_risk(live: &Live, namespace: &str) -> Result<()> {
    let now = live
        .read(&format!("/api/v1/namespaces/{namespace}"))
        .await?;
    if !now.as_ref().is_some_and(is_terminating) {
        return Ok(());
    }
    let mut names = Vec::new();
    let add = |volume: Value| {
        if volumes::is_at_risk(&volume, namespace) {
            names.push(text(&volume["metadata"]["name"]).to_string());
        }
    };
    live.list("/api/v1/persistentvolumes", add).await?;
    if !names.is_empty() {
        complain(&format!(
            "warning: the deletion of namespace {namespace} is about to erase volumes, and no backup holds their \
             contents. To keep them, run this now:\n  {}",
            volumes::retain_command(&names.join(" "))
        ));
    }
    Ok(())
}

async fn check_cluster(scope: &Scope<'_>, server: &str) -> Result<()> {
    let kind = scope.backup.snapshot.kinds.find(NAMESPACE)?;
    let then = scope.stored(&kind, SYSTEM_NAMESPACE).await;
    let then =
        then.context("cannot identify the backup's cluster (--other-cluster skips this check)")?;
    let now = scope
        .current(NAMESPACE, SYSTEM_NAMESPACE)
        .await?
        .unwrap_or_default();
    ensure!(
        then["metadata"]["uid"] == now["metadata"]["uid"],
        "the backup is of another cluster than the one at {server}: check the source and the kubeconfig, or add \
         --other-cluster"
    );
    Ok(())
}

async fn check_namespace(scope: &Scope<'_>) -> Result<()> {
    let Scope {
        backup, namespace, ..
    } = *scope;
    let kind = backup.snapshot.kinds.find(NAMESPACE)?;
    let key = kind.key("", namespace);
    let existed = backup.snapshot.has(&key);
    if !existed || is_terminating(&scope.stored(&kind, namespace).await?) {
        let state = if existed {
            "was already being deleted"
        } else {
            "did not exist"
        };
        let advice = history::advice(backup, &kind, &key).await;
        bail!("namespace {namespace} {state} at {}{advice}", backup.point);
    }
    let now = scope.current(NAMESPACE, namespace).await?;
    ensure!(
        !now.as_ref().is_some_and(is_terminating),
        "namespace {namespace} is still Terminating, which cannot be reversed. Run this again when it is gone; \
         `trireme explain namespace {namespace}` shows what it waits for"
    );
    Ok(())
}

/// Applies `--exclude`. An unknown type or object is an error, since a typo would restore it.
pub(super) fn exclude(facts: &mut Facts, kinds: &Kinds, patterns: &[String]) -> Result<()> {
    for pattern in patterns {
        let (word, name) = match pattern.split_once('/') {
            Some((word, name)) => (word, Some(name)),
            None => (&**pattern, None),
        };
        let kind = match facts.objects.keys().any(|id| id.kind == word) {
            true => word.to_string(),
            false => kinds.find(word).context("invalid --exclude")?.name.clone(),
        };
        let mut is_known = name.is_none();
        for (id, object) in &mut facts.objects {
            if id.kind == kind && name.is_none_or(|name| name == id.name) {
                ensure!(
                    kind != NAMESPACE || object.now.is_some(),
                    "a missing namespace cannot be excluded"
                );
                (object.is_excluded, is_known) = (true, true);
            }
        }
        ensure!(
            is_known,
            "invalid --exclude: the backup has no {pattern:?} in this namespace"
        );
    }
    Ok(())
}
