//! The objects that the planner looks at, and their stored form.

use anyhow::{Context, Result, anyhow};
use apiserver_storage::{Object, object};
use serde_json::Value;

/// A kind of object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A ClusterRoleBinding.
    ClusterBinding,
    /// A ClusterRole.
    ClusterRole,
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
    /// A RoleBinding.
    Binding,
    /// A Role.
    Role,
    /// A Secret.
    Secret,
    /// A ServiceAccount.
    Account,
    /// A StatefulSet.
    StatefulSet,
}

impl Kind {
    /// The prefixes of their keys. The planner relies on their order: Jobs precede pods, and namespaces precede claims,
    /// which precede volumes.
    pub const PREFIXES: [(&str, Kind); 14] = [
        ("/registry/clusterrolebindings/", Kind::ClusterBinding),
        ("/registry/clusterroles/", Kind::ClusterRole),
        ("/registry/cronjobs/", Kind::CronJob),
        ("/registry/jobs/", Kind::Job),
        ("/registry/minions/", Kind::Node),
        ("/registry/namespaces/", Kind::Namespace),
        ("/registry/persistentvolumeclaims/", Kind::Claim),
        ("/registry/persistentvolumes/", Kind::Volume),
        ("/registry/pods/", Kind::Pod),
        ("/registry/rolebindings/", Kind::Binding),
        ("/registry/roles/", Kind::Role),
        ("/registry/secrets/", Kind::Secret),
        ("/registry/serviceaccounts/", Kind::Account),
        ("/registry/statefulsets/", Kind::StatefulSet),
    ];

    /// The kind at a key, and the object's name for messages.
    pub fn of(key: &str) -> Option<(Kind, &str)> {
        let mut prefixes = Self::PREFIXES.into_iter();
        prefixes.find_map(|(prefix, kind)| Some((kind, key.strip_prefix(prefix)?)))
    }

    /// Whether it grants access. Such objects are left to [`crate::access`].
    pub fn is_credential(self) -> bool {
        matches!(
            self,
            Kind::ClusterBinding
                | Kind::ClusterRole
                | Kind::Binding
                | Kind::Role
                | Kind::Secret
                | Kind::Account
        )
    }

    /// Whether [`crate::access`] must see it. A Namespace has a Pod Security level.
    pub fn affects_access(self) -> bool {
        self.is_credential() || self == Kind::Namespace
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
        const RBAC: &str = "rbac.authorization.k8s.io";
        let schema = match self {
            Kind::ClusterBinding => api::schema::kind(RBAC, "v1", "ClusterRoleBinding"),
            Kind::ClusterRole => api::schema::kind(RBAC, "v1", "ClusterRole"),
            Kind::Binding => api::schema::kind(RBAC, "v1", "RoleBinding"),
            Kind::Role => api::schema::kind(RBAC, "v1", "Role"),
            Kind::Secret => api::schema::kind("", "v1", "Secret"),
            Kind::Account => api::schema::kind("", "v1", "ServiceAccount"),
            Kind::StatefulSet => api::schema::kind("apps", "v1", "StatefulSet"),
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
