//! The parts of the Node and its Lease that real and hollow nodes have in common.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta, OwnerReference};

/// The features that nodes declare. `ExtendWebSocketsToKubelet` is left out, so that API servers
/// translate WebSocket streams themselves.
pub(crate) const FEATURES: [&str; 3] = [
    "InPlacePodLevelResourcesVerticalScaling",
    "InPlacePodVerticalScalingInitContainers",
    "RestartAllContainersOnContainerExits",
];

/// The annotation that leaves attaching volumes to the controller.
pub(crate) const MANAGED_ATTACH: &str = "volumes.kubernetes.io/controller-managed-attach-detach";

pub(crate) const LEASE_NAMESPACE: &str = "kube-node-lease";

/// The conditions `MemoryPressure`, `DiskPressure` and `PIDPressure`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Pressure {
    pub(crate) memory: bool,
    pub(crate) disk: bool,
    pub(crate) pid: bool,
}

/// A condition that a node reports, without its times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Condition<'a> {
    pub(crate) kind: &'static str,
    pub(crate) status: &'static str,
    pub(crate) reason: &'static str,
    pub(crate) message: &'a str,
}

/// The conditions of a node, which is ready unless there is an `error`.
pub(crate) fn conditions(pressure: Pressure, error: Option<&str>) -> [Condition<'_>; 4] {
    let condition = |kind, is_true, if_true, if_false| {
        let (status, (reason, message)) = match is_true {
            true => ("True", if_true),
            false => ("False", if_false),
        };
        Condition {
            kind,
            status,
            reason,
            message,
        }
    };
    [
        condition(
            "MemoryPressure",
            pressure.memory,
            (
                "KubeletHasInsufficientMemory",
                "kubelet has insufficient memory available",
            ),
            (
                "KubeletHasSufficientMemory",
                "kubelet has sufficient memory available",
            ),
        ),
        condition(
            "DiskPressure",
            pressure.disk,
            ("KubeletHasDiskPressure", "kubelet has disk pressure"),
            ("KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
        ),
        condition(
            "PIDPressure",
            pressure.pid,
            (
                "KubeletHasInsufficientPID",
                "kubelet has insufficient PID available",
            ),
            (
                "KubeletHasSufficientPID",
                "kubelet has sufficient PID available",
            ),
        ),
        condition(
            "Ready",
            error.is_none(),
            ("KubeletReady", "kubelet is posting ready status"),
            ("KubeletNotReady", error.unwrap_or_default()),
        ),
    ]
}

/// The architecture, as Go names it.
pub(crate) fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "aarch64" => "arm64",
        "x86_64" => "amd64",
        other => other,
    }
}

/// Makes a Node the owner of an object.
pub(crate) fn node_owner(name: &str, uid: &str) -> OwnerReference {
    OwnerReference {
        api_version: "v1".into(),
        kind: "Node".into(),
        name: name.into(),
        uid: uid.into(),
        ..Default::default()
    }
}

/// A node's Lease, renewed `now`. `version` is the resourceVersion of the Lease that it replaces.
pub(crate) fn lease(
    name: &str,
    node_uid: &str,
    duration: Duration,
    version: Option<String>,
    now: Timestamp,
) -> Lease {
    Lease {
        metadata: ObjectMeta {
            name: Some(name.into()),
            namespace: Some(LEASE_NAMESPACE.into()),
            resource_version: version,
            owner_references: Some(vec![node_owner(name, node_uid)]),
            ..Default::default()
        },
        spec: Some(LeaseSpec {
            holder_identity: Some(name.into()),
            lease_duration_seconds: Some(duration.as_secs().try_into().unwrap_or(i32::MAX)),
            renew_time: Some(MicroTime(now)),
            ..Default::default()
        }),
    }
}
