//! The struct types of Kubernetes' variables.

use api::structural::Schema;

use crate::declared::Declared;
use crate::types::{Type, TypeName};

impl Type {
    /// The type of a built-in kind, under a name for messages.
    pub fn of_built_in(of: &api::schema::Type, name: &str) -> Self {
        Declared::of_struct(of, TypeName::new(None, name), &mut Vec::new()).of
    }

    /// The type of a custom kind, under a name for messages; none if its schema has no CEL type.
    pub fn of_custom(schema: &Schema, name: &str) -> Option<Self> {
        Declared::of_schema(
            schema,
            true,
            TypeName::new(None, name),
            api::minor::Minor::NEWEST,
        )
        .map(|declared| declared.of)
    }

    /// A struct type with string fields and others.
    pub fn record<const N: usize>(name: &str, strings: &[&str], others: [(&str, Self); N]) -> Self {
        let strings = strings.iter().map(|name| (*name, Self::String));
        Self::object(name, strings.chain(others))
    }

    /// `kubernetes.UserInfo`
    pub fn user_info() -> Self {
        let strings = Self::list(Self::String);
        let extra = Self::map(Self::String, strings.clone());
        Self::record(
            "kubernetes.UserInfo",
            &["username", "uid"],
            [("groups", strings), ("extra", extra)],
        )
    }
}

/// The type of `request` in admission.
pub(crate) fn request() -> Type {
    let kind = Type::record(
        "kubernetes.GroupVersionKind",
        &["group", "version", "kind"],
        [],
    );
    let resource = Type::record(
        "kubernetes.GroupVersionResource",
        &["group", "version", "resource"],
        [],
    );
    Type::record(
        "kubernetes.AdmissionRequest",
        &[
            "subResource",
            "requestSubResource",
            "name",
            "namespace",
            "operation",
        ],
        [
            ("kind", kind.clone()),
            ("requestKind", kind),
            ("resource", resource.clone()),
            ("requestResource", resource),
            ("userInfo", Type::user_info()),
            ("dryRun", Type::Bool),
            ("options", Type::Dyn),
        ],
    )
}

/// The type of `namespaceObject`.
pub(crate) fn namespace() -> Type {
    let finalizers = ("finalizers", Type::list(Type::String));
    let metadata = Type::record(
        "kubernetes.NamespaceMetadata",
        &[
            "name",
            "generateName",
            "namespace",
            "UID",
            "resourceVersion",
        ],
        [
            ("labels", Type::map(Type::String, Type::String)),
            ("annotations", Type::map(Type::String, Type::String)),
            ("creationTimestamp", Type::Timestamp),
            ("deletionTimestamp", Type::Timestamp),
            ("deletionGracePeriodSeconds", Type::Int),
            ("generation", Type::Int),
            finalizers.clone(),
        ],
    );
    let condition = Type::record(
        "kubernetes.NamespaceCondition",
        &["type", "status", "reason", "message"],
        [("lastTransitionTime", Type::Timestamp)],
    );
    let spec = Type::record("kubernetes.NamespaceSpec", &[], [finalizers]);
    let status = Type::record(
        "kubernetes.NamespaceStatus",
        &["phase"],
        [("conditions", Type::list(condition))],
    );
    Type::record(
        "kubernetes.Namespace",
        &[],
        [("metadata", metadata), ("spec", spec), ("status", status)],
    )
}
