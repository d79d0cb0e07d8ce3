//! The objects of manifests in the cluster: applied, deleted, remembered.

use std::collections::{HashMap, HashSet};
use std::sync::Mutex;
use std::time::Duration;

use client::errors;
use kube::api::{Api, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, Preconditions};
use kube::core::GroupVersionKind;
use kube::discovery::{ApiResource, Scope, pinned_kind};
use kube::{Client, Error};
use seams::lock;
use serde_json::Value;
use tokio::time::timeout;

use super::copies::{LABEL, Record};
use super::files::Manifest;
use super::inventory::{Inventory, Item, NAME, NAMESPACE};

/// Whose fields these are.
const MANAGER: &str = "trireme-manifests";
/// What names no namespace is here.
const DEFAULT_NAMESPACE: &str = "default";
/// For one request.
const PATIENCE: Duration = Duration::from_secs(30);

/// The objects of a cluster, for one pass.
pub(super) struct Objects<'c> {
    client: &'c Client,
    /// The field manager of applied objects. Only objects that have it are deleted.
    manager: &'static str,
    /// How kinds are served, by their apiVersion and name.
    kinds: Mutex<HashMap<(String, String), (ApiResource, Scope)>>,
    /// The UIDs of the objects that were applied.
    applied: Mutex<HashSet<String>>,
}

impl<'c> Objects<'c> {
    pub(super) fn new(client: &'c Client) -> Self {
        Self::managed_by(client, MANAGER)
    }

    pub(super) fn managed_by(client: &'c Client, manager: &'static str) -> Self {
        Objects {
            client,
            manager,
            kinds: Mutex::default(),
            applied: Mutex::default(),
        }
    }

    /// Reads an object, whoever manages it.
    pub(super) async fn get(&self, item: &Item) -> Result<Option<DynamicObject>, String> {
        let api = self.of(item).await?;
        bounded(client::path::get_opt(&api, &item.name))
            .await
            .map_err(words)
    }

    /// Brings an object to what a file says, whoever changed it.
    pub(super) async fn apply(&self, manifest: &Manifest) -> Result<(), String> {
        let api = self.of(&manifest.item).await?;
        let params = PatchParams::apply(self.manager).force().validation_strict();
        let patch = Patch::Apply(&manifest.object);
        let name = client::path::checked(&manifest.item.name)
            .map_err(|error| client::errors::message(&error))?;
        let applied = bounded(api.patch(name, &params, &patch));
        let uid = applied.await.map_err(words)?.metadata.uid;
        lock(&self.applied).extend(uid);
        Ok(())
    }

    /// Deletes what was applied, unless it is gone, or is somebody else's by now.
    pub(super) async fn delete(&self, item: &Item) -> Result<(), String> {
        let Some((api, object)) = self.find(item).await? else {
            return Ok(());
        };
        let params = DeleteParams {
            preconditions: Some(Preconditions {
                uid: object.metadata.uid,
                resource_version: None,
            }),
            ..DeleteParams::background()
        };
        match bounded(api.delete(&item.name, &params)).await {
            Ok(_) => Ok(()),
            Err(Failure::Api(error)) if errors::is_not_found(&error) => Ok(()),
            Err(failure) => Err(words(failure)),
        }
    }

    /// Whether [`Self::delete`] would delete something.
    pub(super) async fn exists(&self, item: &Item) -> Result<bool, String> {
        Ok(self.find(item).await?.is_some())
    }

    async fn find(
        &self,
        item: &Item,
    ) -> Result<Option<(Api<DynamicObject>, DynamicObject)>, String> {
        let api = match self.of(item).await {
            Ok(api) => api,
            // With a definition its objects went.
            Err(Failure::NoKind(_)) => return Ok(None),
            Err(failure) => return Err(failure.into()),
        };
        let found = bounded(client::path::get_opt(&api, &item.name))
            .await
            .map_err(words)?;
        // A file may name it in another way: a cluster-scoped object with another namespace.
        let is_applied = |uid: &String| lock(&self.applied).contains(uid);
        let found = found.filter(|object| {
            is_managed_by(object, self.manager)
                && !object.metadata.uid.as_ref().is_some_and(is_applied)
        });
        Ok(found.map(|object| (api, object)))
    }

    /// A master's own record; `None` also if it is malformed, so that a new one replaces it.
    pub(super) async fn record(&self, name: &str) -> Result<Option<Record>, String> {
        let found = bounded(self.maps().get_opt(name)).await?;
        Ok(found.and_then(|object| Record::read(&object.data).ok()))
    }

    /// The ConfigMaps of all records, with their names.
    pub(super) async fn records(&self) -> Result<Vec<(String, Value)>, String> {
        let listed = bounded(self.maps().list(&ListParams::default().labels(LABEL))).await?;
        let named = |object: DynamicObject| (object.metadata.name.unwrap_or_default(), object.data);
        Ok(listed.into_iter().map(named).collect())
    }

    pub(super) async fn write_record(&self, name: &str, record: &Record) -> Result<(), String> {
        let (params, object) = (PatchParams::apply(MANAGER).force(), record.object(name));
        bounded(self.maps().patch(name, &params, &Patch::Apply(&object))).await?;
        Ok(())
    }

    pub(super) async fn delete_record(&self, name: &str) -> Result<(), String> {
        bounded(self.maps().delete(name, &DeleteParams::default())).await?;
        Ok(())
    }

    /// What was applied before.
    pub(super) async fn inventory(&self) -> Result<Inventory, String> {
        let found = bounded(self.maps().get_opt(NAME)).await.map_err(words)?;
        match found {
            None => Ok(Inventory::default()),
            Some(object) => Inventory::read(&object.data),
        }
    }

    /// Writes it down.
    pub(super) async fn remember(&self, inventory: &Inventory) -> Result<(), String> {
        let params = PatchParams::apply(MANAGER).force();
        let (maps, object) = (self.maps(), inventory.object());
        let written = bounded(maps.patch(NAME, &params, &Patch::Apply(&object))).await;
        let failed = |failure| format!("cannot write the inventory: {}", words(failure));
        written.map(drop).map_err(failed)
    }

    fn maps(&self) -> Api<DynamicObject> {
        let kind = GroupVersionKind::gvk("", "v1", "ConfigMap");
        Api::namespaced_with(
            self.client.clone(),
            NAMESPACE,
            &ApiResource::from_gvk(&kind),
        )
    }

    /// Where objects of a kind are.
    async fn of(&self, item: &Item) -> Result<Api<DynamicObject>, Failure> {
        let (resource, scope) = self.kind(item).await?;
        let client = self.client.clone();
        Ok(match (scope, &*item.namespace) {
            (Scope::Cluster, _) => Api::all_with(client, &resource),
            (Scope::Namespaced, "") => Api::namespaced_with(client, DEFAULT_NAMESPACE, &resource),
            (Scope::Namespaced, namespace) => Api::namespaced_with(client, namespace, &resource),
        })
    }

    async fn kind(&self, item: &Item) -> Result<(ApiResource, Scope), Failure> {
        let key = (item.api_version.clone(), item.kind.clone());
        let known = lock(&self.kinds).get(&key).cloned();
        if let Some(known) = known {
            return Ok(known);
        }
        let (group, version) = key.0.rsplit_once('/').unwrap_or(("", &key.0));
        let kind = GroupVersionKind::gvk(group, version, &key.1);
        let found = match bounded(pinned_kind(self.client, &kind)).await {
            Ok((resource, capabilities)) => (resource, capabilities.scope),
            Err(Failure::Api(error)) if is_unknown(&error) => {
                return Err(Failure::NoKind(format!(
                    "{} of {} is not served",
                    key.1, key.0
                )));
            }
            Err(failure) => return Err(failure),
        };
        let mut kinds = lock(&self.kinds);
        kinds.insert(key, found.clone());
        Ok(found)
    }
}

/// Why a request failed.
pub(super) enum Failure {
    Api(Error),
    NoKind(String),
    Late,
}

impl From<Failure> for String {
    fn from(failure: Failure) -> String {
        words(failure)
    }
}

pub(super) async fn bounded<T>(
    request: impl Future<Output = Result<T, Error>>,
) -> Result<T, Failure> {
    let answer = timeout(PATIENCE, request).await;
    answer.map_err(|_| Failure::Late)?.map_err(Failure::Api)
}

fn words(failure: Failure) -> String {
    match failure {
        Failure::Api(error) => errors::message(&error),
        Failure::NoKind(why) => why,
        Failure::Late => format!("no answer within {} s", PATIENCE.as_secs()),
    }
}

fn is_unknown(error: &Error) -> bool {
    errors::is_not_found(error) || matches!(error, Error::Discovery(_))
}

/// Whether an object has fields of this field manager.
pub(super) fn is_managed_by(object: &DynamicObject, manager: &str) -> bool {
    let managers = object.metadata.managed_fields.iter().flatten();
    let mut names = managers.filter_map(|entry| entry.manager.as_deref());
    names.any(|name| name == manager)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_what_a_manifest_made_is_deleted() {
        let by = |manager: &str| -> DynamicObject {
            let fields = json!([{"manager": manager, "operation": "Apply"}]);
            let metadata = json!({"name": "a", "managedFields": fields});
            let object: Value = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata});
            client::from_value(object).unwrap()
        };
        assert!(is_managed_by(&by(MANAGER), MANAGER));
        assert!(!is_managed_by(&by("kubectl"), MANAGER));
    }
}
