//! StorageVersionMigration: rewrites all objects of a resource in the current storage version and with the current
//! encryption key. [`rewrite`] sends the requests for one page, and [`plan`] computes the statuses.
//!
//! Only a complete pass by this process counts as success. Unlike upstream, it skips no object for having a recent
//! resourceVersion, since a write directly to the store raises that without converting anything. After a failover the
//! pass is repeated, which writes only the objects that are still stale.

mod plan;
mod rewrite;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use client::discovery::{Discovery, Resource};
use client::{Index, Informer, Queue, Subscription, View, errors};
use k8s_openapi::api::storagemigration::v1::StorageVersionMigration as Migration;
use kube::Api;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use seams::lock;
use tokio::time::Instant;

use self::plan::{Definition, Phase};
use crate::context::Context;
use crate::controller::{Again, Controller, Error};

pub(crate) const NAME: &str = "storage-version-migrator-controller";
/// How long a resource may be missing from discovery, as upstream: its CRD may be applied together with the migration.
const DISCOVERY_GRACE: Duration = Duration::from_secs(60);
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(5);
/// Each object of a page may wait for slow webhooks.
const PAGE_DEADLINE: Duration = Duration::from_secs(900);

/// Its keys are resources, such as `deployments.apps`, so the migrations of one resource run one at a time.
pub(crate) struct Migrator {
    context: Context,
    migrations: Informer<Migration>,
    unfinished: Index<Migration>,
    passes: Mutex<BTreeMap<String, Pass>>,
    _subscription: Subscription,
}

/// The progress of one migration. A sync advances it by a page.
#[derive(Clone, Default)]
struct Pass {
    migration_uid: String,
    migration_name: String,
    /// The outcome has been reported in the CRD.
    is_concluded: bool,
    /// The CRD as it was before the first page was listed.
    definition: Option<Definition>,
    /// Resolved again after an error.
    resource: Option<Resource>,
    missing_since: Option<Instant>,
    /// The resourceVersion of the first page.
    list_version: Option<String>,
    continue_token: Option<String>,
    migrated: usize,
}

#[async_trait]
impl Controller for Migrator {
    type Key = String;

    fn failure_wait() -> (Duration, Duration) {
        (Duration::from_millis(100), Duration::from_secs(30))
    }

    fn start(context: &Context, queue: &Queue<String>) -> Self {
        let migrations = context.informers.of::<Migration>();
        Self {
            context: context.clone(),
            unfinished: migrations.index("unfinished", |one| Vec::from_iter(plan::key(one))),
            passes: Mutex::default(),
            // Progress reports wake nothing: they would defeat the backoff.
            _subscription: migrations.wake(queue, |old, new| {
                let state = |one: &Arc<Migration>| Some((plan::key(one)?, one.uid().to_string()));
                let states = [old.and_then(state), new.and_then(state)];
                let is_changed = states[0] != states[1];
                states
                    .into_iter()
                    .flatten()
                    .filter_map(move |(key, _)| is_changed.then_some(key))
            }),
            migrations,
        }
    }

    fn deadline(&self) -> Duration {
        PAGE_DEADLINE
    }

    fn resync_keys(&self) -> Vec<String> {
        self.migrations
            .list()
            .iter()
            .filter_map(|one| plan::key(one))
            .collect()
    }

    fn urgent_keys(&self) -> Vec<String> {
        self.resync_keys()
    }

    async fn sync(&self, key: &String) -> Result<Again, Error> {
        let known = lock(&self.passes).get(key).cloned();
        let Some(migration) = self.current(key).await? else {
            if let Some(pass) = known.filter(|pass| !pass.is_concluded) {
                let phase = Phase::Failed("the migration was deleted".into());
                self.update_definition(key, &phase, &pass).await?;
            }
            lock(&self.passes).remove(key);
            return Ok(Again::Done);
        };
        let mut pass = known
            .filter(|pass| pass.migration_uid == migration.uid())
            .unwrap_or_default();
        pass.migration_uid = migration.uid().to_string();
        pass.migration_name = migration.name().to_string();
        let advanced = self.advance(key, &mut pass).await;
        let phase = match &advanced {
            Ok(phase) => phase.clone(),
            Err(error) => {
                pass.resource = None;
                Phase::Retrying(errors::message(error))
            }
        };
        lock(&self.passes).insert(key.clone(), pass.clone());
        if matches!(phase, Phase::Succeeded | Phase::Failed(_)) {
            // The CRD comes first, so that whoever waits for the migration finds `storedVersions` up to date.
            self.update_definition(key, &phase, &pass).await?;
            pass.is_concluded = true;
            lock(&self.passes).insert(key.clone(), pass.clone());
        }
        let updated = plan::with_status(&migration, &phase, &pass, self.context.now());
        if updated != migration {
            let api = Api::<Migration>::all(self.context.client.clone());
            let params = PostParams::default();
            errors::if_found(
                api.replace_status(migration.name(), &params, &updated)
                    .await,
            )?;
        }
        Ok(match advanced? {
            Phase::Starting => Again::After(DISCOVERY_INTERVAL),
            _ => Again::After(Duration::ZERO),
        })
    }
}

impl Migrator {
    /// The migration to work on, read from the API server: the cache may lack the last status.
    async fn current(&self, key: &str) -> kube::Result<Option<Migration>> {
        let Some(next) = plan::next(self.unfinished.get(key)) else {
            return Ok(None);
        };
        // Upstream's role may list, but not get.
        let params = ListParams::default().fields(&format!("metadata.name={}", next.name()));
        let found = client::live::list::<Migration>(&self.context.client, None, &params).await?;
        Ok(found
            .into_iter()
            .find(|one| plan::key(one).as_deref() == Some(key)))
    }

    async fn advance(&self, key: &str, pass: &mut Pass) -> kube::Result<Phase> {
        let client = &self.context.client;
        if let Some(resource) = pass.resource.clone() {
            return rewrite::next_page(client, &resource, pass).await;
        }
        let definition = self.update_definition(key, &Phase::Starting, pass).await?;
        let discovery = Discovery::fetch(client).await?;
        let Some(resource) = plan::resolve(&discovery, key, definition.as_ref()) else {
            let now = self.context.seams.clock.now();
            let since = *pass.missing_since.get_or_insert(now);
            return Ok(plan::missing(&discovery, key, now - since));
        };
        if !resource.allows(&["update", "patch", "list"]) {
            return Ok(Phase::Failed(format!(
                "{key} does not support update, patch and list"
            )));
        }
        if pass.continue_token.is_none() {
            pass.definition = definition;
        }
        pass.missing_since = None;
        pass.resource = Some(resource.clone());
        rewrite::next_page(client, resource, pass).await
    }

    /// Reports a phase in the resource's CRD, if it has one, and returns that.
    async fn update_definition(
        &self,
        key: &str,
        phase: &Phase,
        pass: &Pass,
    ) -> kube::Result<Option<Definition>> {
        let api = Api::<Definition>::all(self.context.client.clone());
        let Some(definition) = client::path::get_opt(&api, key).await? else {
            return Ok(None);
        };
        let patch = definition.status_patch(phase, pass, self.context.now());
        errors::if_found(
            api.patch_status(key, &PatchParams::default(), &Patch::Merge(patch))
                .await,
        )
    }
}
