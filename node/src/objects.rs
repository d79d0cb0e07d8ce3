//! The ConfigMaps and Secrets that pods reference.
//!
//! The Node authorizer allows reading them only by name, so each has its own watch, shared by the
//! pods that use it. Copies in `run_dir` serve a restart of the agent without the API server.
//! Large objects are not kept in memory: they are read when needed, once for all concurrent readers.

mod cache;
mod pacing;
mod references;
mod watched;

use std::sync::Arc;

use client::View;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use node_base::context::Context;

use cache::{Cache, MAX_POD_OBJECTS};
use references::References;
pub(crate) use watched::Data;

/// An object whose state is unknown, or a required one that is absent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ObjectError {
    #[error(
        "object {namespace:?}/{name:?} not registered; a pod can use at most {MAX_POD_OBJECTS} of a kind"
    )]
    Unregistered { namespace: String, name: String },
    #[error("failed to sync {kind} cache: timed out waiting for the condition")]
    SyncTimeout { kind: String },
    #[error("{kind} {name:?} cannot be decoded")]
    Unreadable { kind: String, name: String },
    /// A large object without a current copy.
    #[error("{0}")]
    Fetch(String),
    #[error("{kind} {name:?} not found")]
    NotFound { kind: String, name: String },
}

/// Turns the absence of an object into an error unless the reference to it is optional.
pub(crate) fn require<K: k8s_openapi::Resource>(
    object: Option<Arc<K>>,
    name: &str,
    is_optional: bool,
) -> Result<Option<Arc<K>>, ObjectError> {
    if object.is_none() && !is_optional {
        return Err(ObjectError::NotFound {
            kind: K::KIND.to_lowercase(),
            name: name.into(),
        });
    }
    Ok(object)
}

/// The caches of both kinds. Clones share them.
#[derive(Clone)]
pub(crate) struct Objects {
    config_maps: Arc<Cache<ConfigMap>>,
    secrets: Arc<Cache<Secret>>,
}

impl Objects {
    pub(crate) fn new(ctx: &Context) -> Self {
        Self {
            config_maps: Cache::start(ctx),
            secrets: Cache::start(ctx),
        }
    }

    /// Starts watching everything that the pod references. Idempotent.
    pub(crate) fn register(&self, pod: &Pod) {
        let references = References::of(pod);
        let (uid, namespace) = (pod.uid(), pod.namespace());
        let config_maps = references.config_maps;
        self.config_maps.register(uid, namespace, config_maps);
        self.secrets.register(uid, namespace, references.secrets);
    }

    /// Releases a pod's watches and removes its copies, also those of an earlier agent process.
    pub(crate) fn unregister(&self, uid: &str) {
        self.config_maps.unregister(uid);
        self.secrets.unregister(uid);
    }

    /// Calls `listener` with the UID of each pod that references a changed object. It must be quick.
    pub(crate) fn on_change(&self, listener: impl Fn(&str) + Clone + Send + Sync + 'static) {
        self.config_maps.on_change(listener.clone());
        self.secrets.on_change(listener);
    }

    /// `None` only if the Secret is known to be absent.
    pub(crate) async fn secret(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Secret>>, ObjectError> {
        self.secrets.get(namespace, name).await
    }

    /// `None` only if the ConfigMap is known to be absent.
    pub(crate) async fn config_map(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<ConfigMap>>, ObjectError> {
        self.config_maps.get(namespace, name).await
    }
}

#[cfg(test)]
pub(crate) mod tests;
