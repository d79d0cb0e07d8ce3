//! The restore of one namespace: its checks, and the plan between them and the writes.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use api::minor::{Minor, major_and_minor};
use serde_json::Value;

use super::kinds::{DEFINITION, Id, Kinds, NAMESPACE, VOLUME};
use super::live::Live;
use super::observe::{Route, Scope};
use super::plan::{self, Action, Facts, Step};
use super::{apply, history, is_terminating, report, text, volumes};
use crate::access::Later;
use crate::fate::local_path_node;

/// Its UID identifies a cluster, also after a whole restore or a migration.
const SYSTEM_NAMESPACE: &str = "kube-system";

/// What a restore would do.
pub struct Plan {
    /// The number of objects to write.
    pub writes: usize,
    /// The number that cannot be restored.
    pub blocked: usize,
    /// The number that differ from the backup and stay.
    pub kept: usize,
    /// What was revoked since, for people.
    revoked: Option<String>,
    facts: Facts,
    routes: BTreeMap<Id, Route>,
    steps: Vec<Step>,
}

impl Plan {
    /// Compares the backup with the cluster, without writing. `excluded` holds `TYPE` or `TYPE/NAME`. With
    /// `regrants`, permissions that were removed since return.
    pub async fn new(
        scope: &Scope<'_>,
        excluded: &[String],
        overwrite: bool,
        regrants: bool,
    ) -> Result<Plan> {
        check_minor(scope).await?;
        check_namespace(scope).await?;
        let _progress = scope.reporter.start("comparing with the cluster");
        let mut later = Later::default();
        let (mut facts, routes) = scope.observe(&mut later).await?;
        exclude(&mut facts, &scope.backup.snapshot.kinds, excluded)?;
        let revoked = scope
            .hold_back(&mut facts, later, regrants, overwrite)
            .await?;
        let steps = plan::plan(&facts, overwrite);
        let count = |is: fn(&Action) -> bool| steps.iter().filter(|step| is(&step.action)).count();
        Ok(Plan {
            writes: count(Action::writes),
            blocked: count(|action| matches!(action, Action::Blocked(_))),
            kept: count(|action| *action == Action::Keep),
            revoked,
            facts,
            routes,
            steps,
        })
    }

    /// The plan as tables.
    pub fn describe(&self) -> String {
        let tables = report::describe(&self.facts, &self.steps);
        match &self.revoked {
            Some(revoked) => format!("{tables}\n\n{revoked}"),
            None => tables,
        }
    }

    /// Executes the plan, and returns the objects that failed, with the reasons. An outage of the API is an error.
    pub async fn apply(&self, scope: &Scope<'_>) -> Result<BTreeMap<Id, String>> {
        apply::apply(scope, &self.facts, &self.routes, &self.steps).await
    }
}

/// Selects the keys that the restore of a namespace needs.
pub fn namespace_filter(namespace: &str) -> Result<impl Fn(&str) -> bool> {
    let kinds = Kinds::built_in();
    let shared = [
        kinds.find(NAMESPACE)?,
        kinds.find(VOLUME)?,
        kinds.find(DEFINITION)?,
    ];
    Ok(move |key: &str| {
        key.rsplit('/').nth(1) == Some(namespace)
            || shared.iter().any(|kind| key.starts_with(&kind.prefix))
    })
}

/// A warning if the namespace's deletion is about to erase volumes.
/// This comes before the backup is read, since the volumes last only as long as their pods.
pub async fn volumes_warning(live: &Live, namespace: &str) -> Result<Option<String>> {
    let now = live
        .read(&format!("/api/v1/namespaces/{namespace}"))
        .await?;
    if !now.as_ref().is_some_and(is_terminating) {
        return Ok(None);
    }
    let mut doomed = Vec::new();
    let add = |volume: Value| {
        if volumes::is_at_risk(&volume, namespace) {
            let name = text(&volume["metadata"]["name"]).to_string();
            doomed.push((name, local_path_node(&volume).map(String::from)));
        }
    };
    live.list("/api/v1/persistentvolumes", add).await?;
    let mut names = Vec::new();
    for (name, node) in doomed {
        let keeper = match node {
            Some(node) => live.keeper(&node).await?,
            None => None,
        };
        if keeper.is_none_or(|keeper| keeper.list.is_none()) {
            names.push(name);
        }
    }
    Ok((!names.is_empty()).then(|| {
        format!(
            "warning: the deletion of namespace {namespace} is about to erase volumes, and no backup holds their \
             contents. To keep them, run this now:\n  {}",
            volumes::retain_command(&names.join(" "))
        )
    }))
}

/// Fails unless the backup is of the cluster at `server`.
pub async fn check_cluster(scope: &Scope<'_>, server: &str) -> Result<()> {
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

/// An API server drops the fields of a newer minor without an error.
async fn check_minor(scope: &Scope<'_>) -> Result<()> {
    let needed = scope.backup.minor;
    // That also stands for every earlier minor, so nothing follows from it.
    if needed == Minor::OLDEST {
        return Ok(());
    }
    let version = scope.live.read("/version").await?.unwrap_or_default();
    let served = ["emulationMinor", "minor"]
        .iter()
        .find_map(|field| major_and_minor(&format!("1.{}", text(&version[field]))));
    let (_, served) = served.context("the cluster does not report its Kubernetes version")?;
    ensure!(
        served >= needed.number().into(),
        "the backup is of Kubernetes {needed} and the cluster serves 1.{served}, so objects could lose fields. Nothing \
         was changed: run `trireme upgrade finalize` first, or review and apply the output of `trireme backup get`"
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
        let advice = history::advice(backup, &kind, &key, scope.reporter).await;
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
