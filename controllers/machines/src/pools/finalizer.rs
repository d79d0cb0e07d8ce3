//! Holds a deleted pool until its machines are gone, unless the deletion was not aimed at them.
//!
//! The garbage collector removes the finalizer `orphan` at once, so it cannot be relied on. Each pool therefore owns an
//! empty ConfigMap, whose missing owner reference is the lasting trace of `--cascade=orphan`.

use client::{View, errors};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::json;

use super::record::NAMESPACE;
use super::resource::{DEFINITION, Definition, NodePool};
use super::{Error, POOL_LABEL, Pools};

pub(super) const FINALIZER: &str = "trireme.io/machines";

fn marker_name(pool: &NodePool) -> String {
    format!("trireme-node-pool-{}", pool.uid())
}

impl Pools {
    /// A pool that is created from an exported manifest has the finalizer already, but no marker.
    pub(super) async fn ensure_finalizer(&self, pool: &NodePool) -> Result<(), Error> {
        let name = marker_name(pool);
        if self.cached_records.get(NAMESPACE, &name).is_none() {
            let mut marker = ConfigMap::default();
            marker.metadata.name = Some(name);
            marker.metadata.labels =
                Some([(POOL_LABEL.to_string(), pool.name().to_string())].into());
            marker.metadata.owner_references =
                kube::Resource::owner_ref(pool, &()).map(|owner| vec![owner]);
            // An update could restore an owner reference that the garbage collector has removed.
            match self.markers().create(&PostParams::default(), &marker).await {
                Err(error) if !errors::is_already_exists(&error) => return Err(error.into()),
                _ => {}
            }
        }
        match pool.has_finalizer(FINALIZER) {
            true => Ok(()),
            false => self.set_finalizer(pool, true).await,
        }
    }

    pub(super) async fn remove_finalizer(&self, pool: &NodePool) -> Result<(), Error> {
        self.set_finalizer(pool, false).await?;
        errors::if_found(
            self.markers()
                .delete(&marker_name(pool), &DeleteParams::default())
                .await,
        )?;
        Ok(())
    }

    /// Whether a deleted pool leaves its machines behind.
    pub(super) async fn orphans_machines(&self, pool: &NodePool) -> Result<bool, Error> {
        let definition = self.api::<Definition>().get(DEFINITION).await?;
        let marker = self.markers().get_opt(&marker_name(pool)).await?;
        let is_orphan = |marker: ConfigMap| {
            marker
                .metadata
                .owner_references
                .unwrap_or_default()
                .is_empty()
        };
        Ok(
            definition.is_deleted()
                || pool.has_finalizer("orphan")
                || marker.is_some_and(is_orphan),
        )
    }

    async fn set_finalizer(&self, pool: &NodePool, is_set: bool) -> Result<(), Error> {
        let mut finalizers = pool.metadata.finalizers.clone().unwrap_or_default();
        finalizers.retain(|one| one != FINALIZER);
        finalizers.extend(is_set.then(|| FINALIZER.to_string()));
        let patch = json!({"metadata": {"resourceVersion": pool.metadata.resource_version, "finalizers": finalizers}});
        self.api::<NodePool>()
            .patch(pool.name(), &PatchParams::default(), &Patch::Merge(patch))
            .await?;
        Ok(())
    }

    fn markers(&self) -> Api<ConfigMap> {
        Api::namespaced(self.context.client.clone(), NAMESPACE)
    }
}
