//! A pod's required host and runtime features. Runtimes ignore fields that they do not know, so a
//! pod that needs an unannounced feature is rejected rather than run with less isolation.

use k8s_openapi::api::core::v1::Pod;
use node_base::spec::PodExt;

use super::{NodeFacts, Rejection, sysctls};
use crate::pod::config::APPARMOR_ANNOTATION;
use crate::resources::amounts::all_containers;
use crate::runtime::Capabilities;

const OS: &str = "linux";

pub(super) fn check(pod: &Pod, facts: &NodeFacts<'_>) -> Result<(), Rejection> {
    sysctls::check(pod, &facts.config.allowed_unsafe_sysctls, facts.minor)?;
    let (spec, capabilities) = (pod.pod_spec(), facts.capabilities);
    let labels = pod.metadata.labels.as_ref();
    let os_label = labels.and_then(|labels| labels.get("kubernetes.io/os"));
    let context = spec.security_context.as_ref();
    let groups_policy = context.and_then(|one| one.supplemental_groups_policy.as_deref());
    let (reason, message) = if os_label.is_some_and(|os| os != OS) {
        (
            "PodOSSelectorNodeLabelDoesNotMatch",
            "Failed to admit pod as the `kubernetes.io/os` label doesn't match node label",
        )
    } else if spec.os.as_ref().is_some_and(|os| os.name != OS) {
        (
            "PodOSNotSupported",
            "Failed to admit pod as the OS field doesn't match node OS",
        )
    } else if groups_policy == Some("Strict") && !capabilities.features.supplemental_groups_policy {
        (
            "SupplementalGroupsPolicyNotSupported",
            "SupplementalGroupsPolicy=Strict is not supported in this node",
        )
    } else if !facts.has_apparmor && needs_apparmor(pod) {
        (
            "AppArmor",
            "Cannot enforce AppArmor: AppArmor is not enabled on the host",
        )
    } else {
        return check_any_handler(pod, capabilities);
    };
    Err(Rejection::new(reason, message))
}

/// The handler of a RuntimeClass is not known at admission; any that would do admits the pod.
fn check_any_handler(pod: &Pod, capabilities: &Capabilities) -> Result<(), Rejection> {
    let class = pod.pod_spec().runtime_class_name.as_deref();
    let mut handlers = capabilities.handlers.iter();
    if class.is_some_and(|class| !class.is_empty())
        && handlers.any(|handler| check_handler(pod, capabilities, &handler.name).is_ok())
    {
        return Ok(());
    }
    check_handler(pod, capabilities, "")
}

/// Checks the features that depend on the runtime handler. For a pod with a RuntimeClass, this must
/// pass before its sandbox is created.
pub(crate) fn check_handler(
    pod: &Pod,
    capabilities: &Capabilities,
    handler: &str,
) -> Result<(), Rejection> {
    let features = capabilities.handler(handler);
    let has_own_users = pod.pod_spec().host_users == Some(false);
    let mut mounts = all_containers(pod).flat_map(|one| one.volume_mounts.iter().flatten());
    let (reason, feature) = if has_own_users && !features.user_namespaces {
        (
            "UserNamespacesNotSupported",
            "user namespaces (hostUsers: false)",
        )
    } else if has_own_users
        && pod.is_host_network()
        && !capabilities.features.user_namespaces_host_network
    {
        (
            "UserNamespacesNotSupported",
            "user namespaces on the host network",
        )
    } else if !features.recursive_read_only_mounts
        && mounts.any(|mount| mount.recursive_read_only.as_deref() == Some("Enabled"))
    {
        (
            "RecursiveReadOnlyMountsNotSupported",
            "recursive read-only mounts (recursiveReadOnly: Enabled)",
        )
    } else {
        return Ok(());
    };
    let (name, version) = (&capabilities.name, &capabilities.version);
    let with_handler = match handler {
        "" => String::new(),
        handler => format!(" with handler {handler:?}"),
    };
    let message =
        format!("The container runtime {name} {version} does not support {feature}{with_handler}");
    Err(Rejection::new(reason, message))
}

fn needs_apparmor(pod: &Pod) -> bool {
    let context = pod.pod_spec().security_context.as_ref();
    let shared = context.and_then(|context| context.app_armor_profile.as_ref());
    let own = all_containers(pod)
        .filter_map(|one| one.security_context.as_ref()?.app_armor_profile.as_ref());
    let mut annotations = pod.metadata.annotations.iter().flatten();
    own.chain(shared)
        .any(|profile| profile.type_ != "Unconfined")
        || annotations
            .any(|(key, value)| key.starts_with(APPARMOR_ANNOTATION) && value != "unconfined")
}
