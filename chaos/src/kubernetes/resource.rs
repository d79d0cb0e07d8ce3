//! API resources, and the metadata of their objects.

use serde_json::Value;

/// The annotation of the bookmark that ends the initial events of a watch.
pub(super) const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";

/// A resource of the API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Resource {
    /// The `apiVersion` of its objects: `v1`, `apps/v1`.
    pub api: &'static str,
    /// Its name in URLs and in the evidence.
    pub plural: &'static str,
    /// Whether its objects belong to namespaces.
    pub is_namespaced: bool,
}

impl Resource {
    /// A namespaced resource.
    pub const fn namespaced(api: &'static str, plural: &'static str) -> Resource {
        Resource {
            api,
            plural,
            is_namespaced: true,
        }
    }

    /// A cluster-scoped resource.
    pub const fn cluster(api: &'static str, plural: &'static str) -> Resource {
        Resource {
            api,
            plural,
            is_namespaced: false,
        }
    }

    /// The path of the collection in a namespace, or in all if that is empty.
    pub fn path(&self, namespace: &str) -> String {
        let Resource { api, plural, .. } = self;
        let root = if api.contains('/') { "apis" } else { "api" };
        match namespace {
            "" => format!("/{root}/{api}/{plural}"),
            _ => format!("/{root}/{api}/namespaces/{namespace}/{plural}"),
        }
    }
}

/// ConfigMaps.
pub const CONFIG_MAPS: Resource = Resource::namespaced("v1", "configmaps");
/// Secrets.
pub const SECRETS: Resource = Resource::namespaced("v1", "secrets");
/// Pods.
pub const PODS: Resource = Resource::namespaced("v1", "pods");
/// Nodes.
pub const NODES: Resource = Resource::cluster("v1", "nodes");
/// PersistentVolumes.
pub const PERSISTENT_VOLUMES: Resource = Resource::cluster("v1", "persistentvolumes");
/// PersistentVolumeClaims.
pub const CLAIMS: Resource = Resource::namespaced("v1", "persistentvolumeclaims");
/// Namespaces.
pub const NAMESPACES: Resource = Resource::cluster("v1", "namespaces");
/// ServiceAccounts.
pub const SERVICE_ACCOUNTS: Resource = Resource::namespaced("v1", "serviceaccounts");
/// ResourceQuotas.
pub const RESOURCE_QUOTAS: Resource = Resource::namespaced("v1", "resourcequotas");
/// Leases.
pub const LEASES: Resource = Resource::namespaced("coordination.k8s.io/v1", "leases");
/// ReplicaSets.
pub const REPLICA_SETS: Resource = Resource::namespaced("apps/v1", "replicasets");
/// Deployments.
pub const DEPLOYMENTS: Resource = Resource::namespaced("apps/v1", "deployments");
/// StatefulSets.
pub const STATEFUL_SETS: Resource = Resource::namespaced("apps/v1", "statefulsets");
/// Jobs.
pub const JOBS: Resource = Resource::namespaced("batch/v1", "jobs");
/// Roles.
pub const ROLES: Resource = Resource::namespaced("rbac.authorization.k8s.io/v1", "roles");
/// RoleBindings.
pub const ROLE_BINDINGS: Resource =
    Resource::namespaced("rbac.authorization.k8s.io/v1", "rolebindings");
/// CustomResourceDefinitions.
pub const CRDS: Resource =
    Resource::cluster("apiextensions.k8s.io/v1", "customresourcedefinitions");

fn metadata<'a>(object: &'a Value, field: &str) -> &'a str {
    object["metadata"][field].as_str().unwrap_or_default()
}

/// An object's name.
pub fn name(object: &Value) -> &str {
    metadata(object, "name")
}

/// An object's namespace; empty if it is cluster-scoped.
pub fn namespace(object: &Value) -> &str {
    metadata(object, "namespace")
}

/// An object's UID.
pub fn uid(object: &Value) -> &str {
    metadata(object, "uid")
}

/// The `resourceVersion` of an object or a list.
pub fn revision(object: &Value) -> Option<i64> {
    metadata(object, "resourceVersion").parse().ok()
}

/// The items of a list.
pub fn items(list: &Value) -> &[Value] {
    list["items"].as_array().map_or(&[], Vec::as_slice)
}
