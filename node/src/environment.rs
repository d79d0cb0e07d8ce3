//! A container's environment: `envFrom`, then `env`, then service links where a name is still unset.

mod conceal;
mod env_file;
mod expansion;
mod service_links;

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use client::View;
use k8s_openapi::api::core::v1::{
    ConfigMap, Container, EnvFromSource, EnvVarSource, FileKeySelector, Pod, Secret,
};
use node_base::context::{Amounts, Context};

use crate::downward::{self, DownwardError};
use crate::objects::{Data, ObjectError, Objects, require};
use crate::volumes::Volumes;
pub(crate) use conceal::{conceal, conceal_start};
pub(crate) use expansion::{Budget, TooLarge, by_name};
use service_links::ServiceLinks;

/// What a variable takes in the agent and the runtime besides its name and value.
const VARIABLE_OVERHEAD_BYTES: usize = 64;

/// The cause of a `CreateContainerConfigError`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EnvError {
    #[error("services have not yet been read at least once, cannot construct envvars")]
    ServicesUnknown,
    #[error(transparent)]
    Object(#[from] ObjectError),
    #[error(transparent)]
    Downward(#[from] DownwardError),
    #[error("couldn't find key {key} in {kind} {object}")]
    MissingKey {
        key: String,
        kind: &'static str,
        object: String,
    },
    #[error("key {key} in Secret {object} is not valid UTF-8")]
    NotText { key: String, object: String },
    #[error("cannot find the volume {0:?} referenced by FileKeyRef")]
    MissingVolume(String),
    #[error("couldn't parse env file: {0}")]
    File(io::Error),
    #[error("environment variable key {key:?} not found in file {path:?}")]
    MissingFileKey { key: String, path: PathBuf },
    #[error(transparent)]
    TooLarge(#[from] TooLarge),
}

/// The variables defined so far. A value that is replaced stays spent, which also bounds the work.
struct Variables {
    values: BTreeMap<String, String>,
    budget: Budget,
    config_maps: Snapshots<ConfigMap>,
    secrets: Snapshots<Secret>,
}

/// The objects of one kind that were read for a container, so that a user name and its password are of one version.
/// Those beyond the budget are read again for each reference.
struct Snapshots<K> {
    by_name: BTreeMap<String, Option<Arc<K>>>,
    budget: Budget,
}

impl<K: Data> Snapshots<K> {
    fn new(pod: &Pod) -> Self {
        Self {
            by_name: BTreeMap::new(),
            budget: Budget::new(pod, K::KIND),
        }
    }

    async fn get(
        &mut self,
        name: &str,
        read: impl Future<Output = Result<Option<Arc<K>>, ObjectError>>,
    ) -> Result<Option<Arc<K>>, ObjectError> {
        if let Some(found) = self.by_name.get(name) {
            return Ok(found.clone());
        }
        let found = read.await?;
        let bytes = found.as_deref().map_or(0, K::bytes);
        if self.budget.spend(bytes).is_ok() {
            self.by_name.insert(name.into(), found.clone());
        }
        Ok(found)
    }
}

impl Variables {
    fn set(&mut self, name: String, value: String) -> Result<(), EnvError> {
        self.budget.spend(value.len())?;
        self.insert(name, value)
    }

    /// For a value that has been spent.
    fn insert(&mut self, name: String, value: String) -> Result<(), EnvError> {
        self.budget.spend(name.len() + VARIABLE_OVERHEAD_BYTES)?;
        self.values.insert(name, value);
        Ok(())
    }
}

/// Resolves containers' variables. Clones are cheap.
#[derive(Clone)]
pub(crate) struct Environment {
    ctx: Context,
    objects: Objects,
    volumes: Volumes,
    allocatable: Arc<Amounts>,
    links: ServiceLinks,
}

impl Environment {
    pub(crate) fn new(
        ctx: &Context,
        objects: Objects,
        volumes: Volumes,
        allocatable: Amounts,
    ) -> Self {
        Self {
            ctx: ctx.clone(),
            objects,
            volumes,
            allocatable: Arc::new(allocatable),
            links: ServiceLinks::start(ctx),
        }
    }

    /// The variables of a container, sorted by name. The pod's volumes must be set up.
    pub(crate) async fn variables(
        &self,
        pod: &Pod,
        container: &Container,
        pod_ips: &[IpAddr],
    ) -> Result<Vec<(String, String)>, EnvError> {
        self.objects.register(pod);
        let links = self.links.variables(pod).await?;
        let mut variables = Variables {
            values: BTreeMap::new(),
            budget: Budget::new(pod, "the environment"),
            config_maps: Snapshots::new(pod),
            secrets: Snapshots::new(pod),
        };
        for source in container.env_from.iter().flatten() {
            self.import(pod, source, &mut variables).await?;
        }
        for variable in container.env.iter().flatten() {
            let literal = variable.value.as_deref().unwrap_or_default();
            match &variable.value_from {
                Some(source) if literal.is_empty() => {
                    let value = self.resolve(pod, container, pod_ips, source, &mut variables);
                    if let Some(value) = value.await? {
                        variables.set(variable.name.clone(), value)?;
                    }
                }
                _ => {
                    let value = variables.budget.expand(literal, |name| {
                        let value = variables.values.get(name).or_else(|| links.get(name));
                        value.map(String::as_str)
                    })?;
                    variables.insert(variable.name.clone(), value)?;
                }
            }
        }
        for (name, value) in links {
            if !variables.values.contains_key(&name) {
                variables.set(name, value)?;
            }
        }
        Ok(variables.values.into_iter().collect())
    }

    /// Adds the variables of one `envFrom` entry.
    async fn import(
        &self,
        pod: &Pod,
        source: &EnvFromSource,
        variables: &mut Variables,
    ) -> Result<(), EnvError> {
        let prefix = source.prefix.as_deref().unwrap_or_default();
        if let Some(from) = &source.config_map_ref
            && let Some(config_map) = self
                .config_map(pod, &from.name, from.optional, variables)
                .await?
        {
            for (key, value) in config_map.data.iter().flatten() {
                variables.set(format!("{prefix}{key}"), value.clone())?;
            }
        }
        if let Some(from) = &source.secret_ref
            && let Some(secret) = self
                .secret(pod, &from.name, from.optional, variables)
                .await?
        {
            for (key, value) in secret.data.iter().flatten() {
                variables.set(format!("{prefix}{key}"), text(&secret, key, &value.0)?)?;
            }
        }
        Ok(())
    }

    /// The value of a `valueFrom`; `None` if it is optional and absent.
    async fn resolve(
        &self,
        pod: &Pod,
        container: &Container,
        pod_ips: &[IpAddr],
        source: &EnvVarSource,
        variables: &mut Variables,
    ) -> Result<Option<String>, EnvError> {
        let missing = |kind, name: &str, key: &str, optional| match optional {
            Some(true) => Ok(None),
            _ => Err(EnvError::MissingKey {
                key: key.into(),
                kind,
                object: format!("{}/{name}", pod.namespace()),
            }),
        };
        if let Some(from) = &source.field_ref {
            let value = downward::field(pod, &from.field_path, &self.ctx.node_ips(), pod_ips)?;
            Ok(Some(value))
        } else if let Some(from) = &source.resource_field_ref {
            let value = downward::resource(pod, Some(container), from, &self.allocatable)?;
            Ok(Some(value))
        } else if let Some(from) = &source.config_map_key_ref {
            let config_map = self
                .config_map(pod, &from.name, from.optional, variables)
                .await?;
            match config_map.and_then(|one| one.data.as_ref()?.get(&from.key).cloned()) {
                Some(value) => Ok(Some(value)),
                None => missing("ConfigMap", &from.name, &from.key, from.optional),
            }
        } else if let Some(from) = &source.secret_key_ref {
            let secret = self
                .secret(pod, &from.name, from.optional, variables)
                .await?;
            let value = secret.and_then(|secret| {
                let value = secret.data.as_ref()?.get(&from.key)?;
                Some(text(&secret, &from.key, &value.0))
            });
            match value {
                Some(value) => value.map(Some),
                None => missing("Secret", &from.name, &from.key, from.optional),
            }
        } else if let Some(from) = &source.file_key_ref {
            self.file_value(pod, from).await
        } else {
            Ok(Some(String::new()))
        }
    }

    async fn file_value(
        &self,
        pod: &Pod,
        from: &FileKeySelector,
    ) -> Result<Option<String>, EnvError> {
        let Some(volume) = self
            .volumes
            .local_paths(pod.uid())
            .remove(&from.volume_name)
        else {
            return Err(EnvError::MissingVolume(from.volume_name.clone()));
        };
        let path = volume.join(&from.path);
        let (file, key) = (from.path.clone(), from.key.clone());
        let read = move || env_file::read(&volume, &file, &key);
        let value = self.ctx.tasks.blocking(read).await;
        // As upstream, an empty value counts as missing.
        match value.map_err(EnvError::File)?.filter(|one| !one.is_empty()) {
            None if from.optional != Some(true) => Err(EnvError::MissingFileKey {
                key: from.key.clone(),
                path,
            }),
            value => Ok(value),
        }
    }

    async fn config_map(
        &self,
        pod: &Pod,
        name: &str,
        optional: Option<bool>,
        variables: &mut Variables,
    ) -> Result<Option<Arc<ConfigMap>>, ObjectError> {
        let read = self.objects.config_map(pod.namespace(), name);
        let found = variables.config_maps.get(name, read).await?;
        require(found, name, optional == Some(true))
    }

    async fn secret(
        &self,
        pod: &Pod,
        name: &str,
        optional: Option<bool>,
        variables: &mut Variables,
    ) -> Result<Option<Arc<Secret>>, ObjectError> {
        let read = self.objects.secret(pod.namespace(), name);
        let found = variables.secrets.get(name, read).await?;
        require(found, name, optional == Some(true))
    }
}

fn text(secret: &Secret, key: &str, value: &[u8]) -> Result<String, EnvError> {
    String::from_utf8(value.into()).map_err(|_| EnvError::NotText {
        key: key.into(),
        object: client::Key::of(secret).to_string(),
    })
}

#[cfg(test)]
mod tests;
