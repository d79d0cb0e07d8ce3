//! Which migration runs, through which API version, and the conditions of it and its CRD.

use std::sync::Arc;
use std::time::Duration;

use api::resources::group_version;
use client::View;
use client::discovery::{Discovery, Resource};
use jiff::Timestamp;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{DISCOVERY_GRACE, Migration, Pass};
use crate::status::{set_condition, time};

/// A webhook's error may be longer than validation allows a condition's message to be.
const MESSAGE_CHARS_MAX: usize = 2048;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Phase {
    /// The resource has not been found yet.
    Starting,
    /// With the number of remaining objects, if the server reports it.
    Running(Option<i64>),
    Retrying(String),
    Succeeded,
    Failed(String),
}

/// A CRD without its schemas.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Definition {
    metadata: ObjectMeta,
    spec: DefinitionSpec,
    status: Value,
}

client::view!(Definition, CustomResourceDefinition);

#[derive(Debug, Clone, Default, Deserialize)]
struct DefinitionSpec {
    versions: Vec<Version>,
}

#[derive(Debug, Clone, Deserialize)]
struct Version {
    name: String,
    storage: bool,
}

/// The resource of an unfinished migration, in the form of a CRD's name.
pub(super) fn key(migration: &Migration) -> Option<String> {
    let target = &migration.spec.as_ref()?.resource;
    let is_finished = is_true(migration, "Succeeded") || is_true(migration, "Failed");
    (!is_finished).then(|| match &*target.group {
        "" => target.resource.clone(),
        group => format!("{}.{group}", target.resource),
    })
}

/// The running migration, or else the oldest.
pub(super) fn next(unfinished: Vec<Arc<Migration>>) -> Option<Arc<Migration>> {
    unfinished.into_iter().min_by_key(|one| {
        let created = one.metadata.creation_timestamp.clone();
        (!is_true(one, "Running"), created, one.name().to_string())
    })
}

fn is_true(migration: &Migration, kind: &str) -> bool {
    let mut conditions = migration
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|one| one.type_ == kind && one.status == "True")
}

/// Prefers a CRD's storage version, since a round trip through another version may prune fields.
pub(super) fn resolve<'d>(
    discovery: &'d Discovery,
    key: &str,
    definition: Option<&Definition>,
) -> Option<&'d Resource> {
    let preferred = discovery
        .preferred
        .iter()
        .find(|one| one.qualified(&one.name) == key)?;
    let version = definition.and_then(Definition::storage_version);
    let stored = version.and_then(|version| {
        discovery.of_kind(&group_version(&preferred.group, version), &preferred.kind)
    });
    Some(stored.unwrap_or(preferred))
}

/// The phase of a migration whose resource is not in discovery. An unavailable aggregated server may still have it.
pub(super) fn missing(discovery: &Discovery, key: &str, elapsed: Duration) -> Phase {
    let group = key.split_once('.').map_or("", |(_, group)| group);
    match elapsed < DISCOVERY_GRACE || discovery.stale.iter().any(|(stale, _)| stale == group) {
        true => Phase::Starting,
        false => Phase::Failed("resource does not exist in discovery".into()),
    }
}

pub(super) fn with_status(
    migration: &Migration,
    phase: &Phase,
    pass: &Pass,
    now: Timestamp,
) -> Migration {
    let mut migration = migration.clone();
    let status = migration.status.get_or_insert_default();
    if status.resource_version.is_none() {
        // An aggregated server may have versions that validation rejects.
        let is_valid = |text: &String| {
            !text.starts_with('0') && text.bytes().all(|byte| byte.is_ascii_digit())
        };
        status.resource_version = pass.list_version.clone().filter(is_valid);
    }
    let mut set = |kind: &str, value: &str, reason: &str, message: &str| {
        let condition = Condition {
            type_: kind.into(),
            status: value.into(),
            reason: reason.into(),
            message: message.chars().take(MESSAGE_CHARS_MAX).collect(),
            last_transition_time: time(now),
            observed_generation: None,
        };
        set_condition(status.conditions.get_or_insert_default(), condition);
    };
    let done = pass.migrated;
    let progress = match phase {
        Phase::Starting => Some("Waiting for the resource to be served".into()),
        Phase::Running(None) => Some(format!("{done} objects migrated")),
        Phase::Running(Some(left)) => Some(format!("{done} objects migrated, {left} remaining")),
        Phase::Retrying(error) => Some(format!("{done} objects migrated, retrying after: {error}")),
        Phase::Succeeded | Phase::Failed(_) => None,
    };
    match progress {
        Some(progress) => set("Running", "True", "MigrationRunning", &progress),
        None => set("Running", "False", "MigrationCompleted", "Migration ended"),
    }
    match phase {
        Phase::Succeeded => set(
            "Succeeded",
            "True",
            "StorageVersionMigrationSucceeded",
            "Migration completed",
        ),
        Phase::Failed(error) => set("Failed", "True", "StorageVersionMigrationFailed", error),
        _ => {}
    }
    migration
}

impl Definition {
    fn storage_version(&self) -> Option<&str> {
        Some(&self.spec.versions.iter().find(|one| one.storage)?.name)
    }

    /// A merge patch for this revision of the CRD. It trims `storedVersions` only after a successful pass during which
    /// the spec did not change: the storage version may have been switched back and forth.
    pub(super) fn status_patch(&self, phase: &Phase, pass: &Pass, now: Timestamp) -> Value {
        let generation = self.metadata.generation;
        let is_unchanged = pass
            .definition
            .as_ref()
            .is_some_and(|old| old.uid() == self.uid() && old.metadata.generation == generation);
        let mut patch = json!({"metadata": {"resourceVersion": self.metadata.resource_version}});
        let (status, reason, outcome) = match phase {
            Phase::Succeeded if is_unchanged => {
                patch["status"]["storedVersions"] = json!([self.storage_version()]);
                (
                    "False",
                    "MigrationSucceeded",
                    "succeeded and updated storedVersions",
                )
            }
            Phase::Succeeded => (
                "False",
                "MigrationSucceeded",
                "succeeded, but kept storedVersions because the CRD changed meanwhile",
            ),
            Phase::Failed(_) => ("False", "MigrationFailed", "failed"),
            _ => ("True", "MigrationRunning", "is running"),
        };
        let mut new = json!({"type": "StorageMigrating", "status": status, "reason": reason, "observedGeneration": generation,
            "message": format!("Migration {} {outcome}", pass.migration_name), "lastTransitionTime": time(now)});
        // Not typed: the conditions of a CRD may lack fields that `Condition` requires.
        let mut conditions = client::dynamic::items(&self.status["conditions"]).to_vec();
        match conditions.iter_mut().find(|old| old["type"] == new["type"]) {
            Some(old) => {
                if old["status"] == status {
                    new["lastTransitionTime"] = old["lastTransitionTime"].take();
                }
                *old = new;
            }
            None => conditions.push(new),
        }
        patch["status"]["conditions"] = conditions.into();
        patch
    }
}
