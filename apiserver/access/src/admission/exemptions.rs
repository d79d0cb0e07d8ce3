//! The writes that no webhook or policy sees, so that a broken one cannot lock a cluster out.

use api::bootstrap_token::SECRET_PREFIX;
use api::minor::Minor;
use apiserver_protocol::user::{KEY_ROTATION, MASTERS};

use super::Request;
use super::configuration::GROUP;
use crate::authorization::rbac;

/// The API server's own user.
const API_SERVER: &str = "system:apiserver";
/// The components that hold a Lease in `kube-system`.
const LEASE_HOLDERS: [&str; 5] = [
    API_SERVER,
    "system:kube-controller-manager",
    "system:kube-scheduler",
    "system:cloud-controller-manager",
    "trireme-manifests",
];

/// The control plane's Leases and the endpoints of the API are exempt so that failover never waits for a pod.
/// Neither does the revocation of authorities and bootstrap tokens.
pub(super) fn is_exempt(request: &Request<'_>, minor: Minor) -> bool {
    let (info, user) = (request.info, &*request.user.name);
    match (&*info.group, &*info.resource, &*info.namespace) {
        ("authentication.k8s.io" | "authorization.k8s.io", ..) => {
            api::gates::is_on("ExcludeAdmissionWebhookVirtualResources", minor)
        }
        ("", "configmaps", "kube-system" | "kube-public")
        | ("", "secrets", _)
        | (rbac::GROUP, "roles" | "rolebindings", "kube-system")
            if user == KEY_ROTATION =>
        {
            request.user.is_in(MASTERS)
        }
        ("", "secrets", "kube-system") => {
            info.verb == "delete"
                && info.name.starts_with(SECRET_PREFIX)
                && request.user.is_in(MASTERS)
        }
        ("coordination.k8s.io", "leases", "kube-system") => LEASE_HOLDERS.contains(&user),
        ("", "endpoints", "default") | ("discovery.k8s.io", "endpointslices", "default") => {
            user == API_SERVER && info.name == "kubernetes"
        }
        _ => false,
    }
}

/// Whether the request writes admission configuration, which no stored webhook sees.
pub(super) fn is_configuration(request: &Request<'_>) -> bool {
    request.info.group == GROUP
}

/// Whether it writes a policy or binding. No stored policy sees those either, so they can always be repaired.
pub(super) fn is_policy(request: &Request<'_>) -> bool {
    is_configuration(request) && !request.info.resource.ends_with("webhookconfigurations")
}
