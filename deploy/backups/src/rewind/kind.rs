//! The objects that the planner looks at, and their stored form.

use anyhow::{Context, Result, anyhow};
use apiserver::storage::{Object, object};
use serde_json::Value;

pub(super) const BOOTSTRAP_TOKENS: &str = "/registry/secrets/kube-system/bootstrap-token-";

/// A kind of object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// It grants access. Only its key is compared.
    Credential,
    /// A CronJob.
    CronJob,
    /// A Job.
    Job,
    /// A Node.
    Node,
    /// A Namespace.
    Namespace,
    /// A PersistentVolumeClaim.
    Claim,
    /// A PersistentVolume.
    Volume,
    /// A Pod.
    Pod,
}

impl Kind {
    /// The prefixes of their keys. The planner relies on their order: Jobs precede pods, and namespaces precede claims,
    /// which precede volumes.
    pub const PREFIXES: [(&str, Kind); 11] = [
        ("/registry/clusterrolebindings/", Kind::Credential),
        ("/registry/cronjobs/", Kind::CronJob),
        ("/registry/jobs/", Kind::Job),
        ("/registry/minions/", Kind::Node),
        ("/registry/namespaces/", Kind::Namespace),
        ("/registry/persistentvolumeclaims/", Kind::Claim),
        ("/registry/persistentvolumes/", Kind::Volume),
        ("/registry/pods/", Kind::Pod),
        ("/registry/rolebindings/", Kind::Credential),
        (BOOTSTRAP_TOKENS, Kind::Credential),
        ("/registry/serviceaccounts/", Kind::Credential),
    ];

    /// The kind at a key, and the object's name for messages.
    pub fn of(key: &str) -> Option<(Kind, &str)> {
        Self::PREFIXES.iter().find_map(|&(prefix, kind)| {
            let name = key.strip_prefix(prefix)?;
            match kind {
                Kind::Credential => Some((kind, key.strip_prefix("/registry/")?)),
                _ => Some((kind, name)),
            }
        })
    }

    /// Decodes a stored value that is not encrypted.
    pub fn decode(self, value: &[u8]) -> Result<Value> {
        Ok(serde_json::from_slice(&self.parse(value)?.json())?)
    }

    /// The value to store.
    pub fn encode(self, object: &Value) -> Result<Vec<u8>> {
        let parsed = self.parse(&serde_json::to_vec(object)?)?;
        Ok(object::to_stored(&mut parsed.doc()))
    }

    fn parse(self, value: &[u8]) -> Result<Object> {
        let schema = match self {
            Kind::Credential => None,
            Kind::CronJob => api::schema::kind("batch", "v1", "CronJob"),
            Kind::Job => api::schema::kind("batch", "v1", "Job"),
            Kind::Node => api::schema::kind("", "v1", "Node"),
            Kind::Namespace => api::schema::kind("", "v1", "Namespace"),
            Kind::Claim => api::schema::kind("", "v1", "PersistentVolumeClaim"),
            Kind::Volume => api::schema::kind("", "v1", "PersistentVolume"),
            Kind::Pod => api::schema::kind("", "v1", "Pod"),
        };
        Object::from_stored(1, value, schema.context("it has no schema")?)
            .map_err(|why| anyhow!(why))
    }
}
