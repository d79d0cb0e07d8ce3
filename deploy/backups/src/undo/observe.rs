//! Collects the planner's input from a backup and the running cluster. It only reads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Result, bail};
use apiserver_storage::keys::ROOT;
use client::errors::chain;
use futures::{StreamExt, TryStreamExt};
use serde_json::Value;

use super::kinds::{DEFINITION, Id, Kind, NAMESPACE, VOLUME};
use super::live::{self, CONCURRENCY, Live};
use super::plan::{Facts, Object};
use super::snapshot::Backup;
use super::summary::{self, Detail, Summary};
use super::{Reporter, history, is_terminating, items, text};
use crate::access::Later;
use crate::fate::{Volume, local_path_node};

/// One namespace, in a backup and in the cluster.
pub struct Scope<'a> {
    /// The source.
    pub backup: &'a Backup,
    /// The destination.
    pub live: &'a Live,
    /// Its name in both.
    pub namespace: &'a str,
    /// Receives progress and warnings.
    pub reporter: &'a dyn Reporter,
}

/// How the cluster serves an object.
pub(super) struct Route {
    /// In the version to write.
    pub(super) kind: Arc<Kind>,
    /// Whether its status is restored through the subresource.
    pub(super) restores_status: bool,
}

impl Route {
    /// For a custom object of `version`, given the cluster's CRD. The error is for users.
    pub(super) fn custom(
        kind: &Kind,
        version: &str,
        definition: Option<&Value>,
    ) -> Result<Route, String> {
        let name = kind.plural();
        let Some(definition) = definition.filter(|one| !is_terminating(one)) else {
            return Err(format!("the CRD {name} is missing: install it first"));
        };
        let spec = &definition["spec"];
        if (spec["scope"] == "Namespaced") != kind.resource.namespaced {
            return Err(format!("the CRD {name} has another scope now"));
        }
        let served = || {
            items(&spec["versions"])
                .iter()
                .filter(|one| one["served"] == true)
        };
        // Without a webhook, the versions differ in name only.
        let equivalent = served().max_by_key(|one| one["storage"] == true);
        let equivalent = equivalent.filter(|_| spec["conversion"]["strategy"] != "Webhook");
        let Some(chosen) = served().find(|one| one["name"] == version).or(equivalent) else {
            return Err(format!(
                "the CRD {name} does not serve the stored version {version:?}"
            ));
        };
        let mut kind = kind.clone();
        kind.resource.version = text(&chosen["name"]).into();
        Ok(Route {
            kind: Arc::new(kind),
            restores_status: chosen["subresources"]["status"].is_object(),
        })
    }
}

impl Scope<'_> {
    /// The facts, and the routes of the objects that can be written. `later` gets the cluster's credentials.
    pub(super) async fn observe(&self, later: &mut Later) -> Result<(Facts, BTreeMap<Id, Route>)> {
        let snapshot = &self.backup.snapshot;
        let (mut facts, mut routes) = (Facts::default(), BTreeMap::new());
        for kind in &snapshot.kinds.0 {
            let prefix = kind.key(self.namespace, "");
            let names = match &*kind.name {
                NAMESPACE => vec![self.namespace],
                name if name == "event" || !kind.resource.namespaced => continue,
                _ => Vec::from_iter(snapshot.keys(&prefix).map(|key| &key[prefix.len()..])),
            };
            let definition = match kind.is_custom && !names.is_empty() {
                true => self.current(DEFINITION, &kind.plural()).await?,
                false => None,
            };
            let objects = futures::stream::iter(names)
                .map(|name| self.object(kind, name, definition.as_ref()));
            let mut objects = objects.buffered(CONCURRENCY);
            while let Some((id, object, route, now)) = objects.try_next().await? {
                if let Some(now) = now {
                    later.add(&kind.key(self.namespace, &id.name), &now);
                }
                routes.extend(route.map(|route| (id.clone(), route)));
                facts.objects.insert(id, object);
            }
        }
        self.add_unknown_kinds(&mut facts);
        self.add_other_owners(&mut facts).await?;
        self.add_outcomes(&mut facts).await?;
        if facts.objects.keys().any(|id| id.kind == "service") {
            let add = |service| facts.addresses.extend(summary::addresses(&service));
            self.live.list("/api/v1/services", add).await?;
        }
        Ok((facts, routes))
    }

    /// An object as the cluster has it now.
    pub(super) async fn current(&self, kind: &str, name: &str) -> Result<Option<Value>> {
        self.live
            .read(
                &self
                    .backup
                    .snapshot
                    .kinds
                    .find(kind)?
                    .path(self.namespace, name),
            )
            .await
    }

    /// An object as the backup has it.
    pub(super) async fn stored(&self, kind: &Kind, name: &str) -> Result<Value> {
        self.backup
            .snapshot
            .get(kind, &kind.key(self.namespace, name))
            .await
    }

    /// A PersistentVolume as the backup has it; null if it does not.
    pub(super) async fn stored_volume(&self, name: &str) -> Result<Value> {
        let volumes = self.backup.snapshot.kinds.find(VOLUME)?;
        Ok(self.stored(&volumes, name).await.unwrap_or_default())
    }

    /// The state of the volume that a claim of the backup names.
    pub(super) async fn volume(&self, name: &str, claim: &str, claim_uid: &str) -> Result<Volume> {
        let then = self.stored_volume(name).await?;
        let now = self.current(VOLUME, name).await?;
        let state = Volume::of(self.namespace, claim, &then, now.as_ref());
        // A tenant can write any volume's name into a claim, but not the claim's UID into a volume.
        let was_bound = then["spec"]["claimRef"]["uid"] == claim_uid;
        let Some(node) = local_path_node(&then).filter(|_| was_bound) else {
            return Ok(state);
        };
        let keeper = self.live.keeper(node).await?;
        Ok(state.on_node(&then, now.as_ref(), keeper.as_ref()))
    }

    async fn object(
        &self,
        kind: &Arc<Kind>,
        name: &str,
        definition: Option<&Value>,
    ) -> Result<(Id, Object, Option<Route>, Option<Value>)> {
        let id = Id::new(&kind.name, name);
        let mut object = Object {
            is_custom: kind.is_custom,
            ..Object::default()
        };
        let mut version = kind.resource.version.clone();
        match self.stored(kind, name).await {
            Ok(stored) => {
                object.then = Summary::of(&kind.name, &stored);
                version = text(&stored["apiVersion"]).rsplit('/').take(1).collect();
            }
            Err(error) => object.obstacle = Some(chain(&*error)),
        }
        let route = match kind.is_custom {
            true => Route::custom(kind, &version, definition),
            false => Ok(Route {
                kind: kind.clone(),
                restores_status: matches!(&*kind.name, "job.batch" | "statefulset.apps"),
            }),
        };
        let mut current = None;
        match &route {
            Err(why) => object.obstacle = Some(why.clone()),
            Ok(route) => match self.live.get(&route.kind.path(self.namespace, name)).await {
                Ok(now) => current = now,
                Err(error) if live::is_outage(&error) => {
                    bail!("cannot get {id}: {}", live::message(&error))
                }
                Err(error) => object.obstacle = Some(live::message(&error)),
            },
        }
        object.now = current.as_ref().map(|now| Summary::of(&kind.name, now));
        if let Detail::Claim { volume } = &object.then.detail
            && !volume.is_empty()
        {
            object.volume = Some(self.volume(volume, name, &object.then.uid).await?);
        }
        Ok((id, object, route.ok(), current))
    }

    /// Adds the keys that belong to no known kind, such as those of an unreadable CRD.
    fn add_unknown_kinds(&self, facts: &mut Facts) {
        let (snapshot, separator) = (&self.backup.snapshot, format!("/{}/", self.namespace));
        for key in snapshot.keys(ROOT) {
            if let Some((path, name)) = key[ROOT.len()..].rsplit_once(&separator)
                && !snapshot
                    .kinds
                    .0
                    .iter()
                    .any(|kind| key.starts_with(&kind.prefix))
            {
                let kind = Vec::from_iter(path.rsplit('/'))
                    .join(".")
                    .escape_debug()
                    .to_string();
                let obstacle = Some("the backup has no readable definition of its type".into());
                facts.objects.insert(
                    Id::new(&kind, name),
                    Object {
                        obstacle,
                        ..Object::default()
                    },
                );
            }
        }
    }

    async fn add_other_owners(&self, facts: &mut Facts) -> Result<()> {
        let owners = facts
            .objects
            .values()
            .flat_map(|object| &object.then.owners)
            .map(|owner| &owner.id);
        for id in BTreeSet::from_iter(owners.filter(|id| !facts.objects.contains_key(id))) {
            let Ok(mut kind) = self.backup.snapshot.kinds.find(&id.kind) else {
                continue;
            };
            if kind.is_custom {
                let definition = self
                    .current(DEFINITION, &kind.plural())
                    .await?
                    .unwrap_or_default();
                let mut versions = items(&definition["spec"]["versions"]).iter();
                if let Some(served) = versions.find(|one| one["served"] == true) {
                    Arc::make_mut(&mut kind).resource.version = text(&served["name"]).into();
                }
            }
            let owner = self.live.read(&kind.path(self.namespace, &id.name)).await?;
            if let Some(owner) = owner.filter(|owner| !is_terminating(owner)) {
                facts
                    .other_owners
                    .insert(id.clone(), text(&owner["metadata"]["uid"]).into());
            }
        }
        Ok(())
    }

    async fn add_outcomes(&self, facts: &mut Facts) -> Result<()> {
        let (mut running, mut objects) = (BTreeMap::new(), Vec::new());
        for (id, object) in &mut facts.objects {
            let is_missing = object.now.as_ref().is_none_or(|now| now.is_pending);
            if is_missing && matches!(object.then.detail, Detail::Task { is_finished: false }) {
                let kind = self.backup.snapshot.kinds.find(&id.kind)?;
                let key = kind.key(self.namespace, &id.name);
                let status = self.stored(&kind, &id.name).await?["status"].take();
                running.insert(key.clone(), (kind, history::Task::new(status)));
                objects.push((key, object));
            }
        }
        let mut outcomes = history::outcomes(self.backup, self.namespace, running).await?;
        for (key, object) in objects {
            object.outcome = outcomes.remove(&key).unwrap_or_default();
        }
        Ok(())
    }
}
