//! The plugins that run: the defaults, changed by `enable-admission-plugins` and `disable-admission-plugins`.

use super::{
    DynPlugin, Plugin, always_pull_images, anti_affinity, extended_resource_toleration,
    external_ips,
};
use super::{
    certificates, claim_resize, claim_status_access, default_ingress_class, default_storage_class,
    limit_ranger,
};
use super::{kubernetes_service, marks, taint_nodes, tolerations, webhook};
use super::{
    namespace_lifecycle, network_policy_warning, node_declared_features, node_restriction,
};
use super::{
    owner_references, pod_node_selector, pod_resize, pod_security, pod_topology_labels, policy,
};
use super::{
    priority, privileged, resource_quota, runtime_class, service_account, storage_protection,
};

/// Changes to the default set of admission plugins. Names without a plugin have no effect.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// Plugins that run in addition to the defaults.
    pub enabled: Vec<String>,
    /// Default plugins that do not run.
    pub disabled: Vec<String>,
    /// Reject privileged containers (`allow-privileged=false`).
    pub rejects_privileged: bool,
    /// The masters give nodes their podCIDRs, so NodeRestriction lets no node choose its own.
    pub allocates_pod_ranges: bool,
    /// New external IPs of a Service need a permission of their own.
    pub restricts_external_ips: bool,
    /// The defaults and exemptions of PodSecurity.
    pub pod_security: pod_security::PodSecurityConfig,
    /// Webhooks and policies from files.
    pub manifests: Vec<super::ManifestDirectory>,
    /// The default tolerations of pods.
    pub toleration_seconds: tolerations::DefaultTolerationSeconds,
}

impl Selection {
    /// The names of the plugins that run, in order.
    pub fn names(&self) -> Vec<&'static str> {
        self.plugins().iter().map(|plugin| plugin.name()).collect()
    }

    pub(super) fn plugins(&self) -> Vec<Box<dyn DynPlugin>> {
        let lists =
            |names: &[String], plugin: &dyn Plugin| names.iter().any(|name| name == plugin.name());
        let on = |plugin: Box<dyn DynPlugin>| (!lists(&self.disabled, &*plugin)).then_some(plugin);
        let off = |plugin: Box<dyn DynPlugin>| lists(&self.enabled, &*plugin).then_some(plugin);
        let privileged: Box<dyn DynPlugin> = Box::new(privileged::RejectPrivileged);
        let external_ip_access: Box<dyn DynPlugin> = Box::new(external_ips::ExternalIPAccess);
        // Upstream's order.
        let plugins = [
            self.rejects_privileged.then_some(privileged),
            Some(Box::new(claim_status_access::ClaimStatusAccess)),
            Some(Box::new(certificates::PodCertificateSigning)),
            Some(Box::new(kubernetes_service::KubernetesServiceAccess)),
            on(Box::new(namespace_lifecycle::NamespaceLifecycle)),
            Some(Box::new(marks::ProtectedMarks)),
            off(Box::new(anti_affinity::LimitPodHardAntiAffinityTopology)),
            on(Box::<limit_ranger::LimitRanger>::default()),
            on(Box::new(service_account::ServiceAccount)),
            on(Box::new(node_restriction::NodeRestriction {
                allocates_pod_ranges: self.allocates_pod_ranges,
            })),
            on(Box::new(taint_nodes::TaintNodesByCondition)),
            off(Box::new(always_pull_images::AlwaysPullImages)),
            on(Box::new(pod_security::PodSecurity(
                self.pod_security.clone(),
            ))),
            off(Box::new(pod_node_selector::PodNodeSelector)),
            on(Box::new(priority::Priority)),
            on(Box::new(self.toleration_seconds)),
            off(Box::new(
                extended_resource_toleration::ExtendedResourceToleration,
            )),
            on(Box::new(default_storage_class::DefaultStorageClass)),
            on(Box::new(storage_protection::StorageObjectInUseProtection)),
            off(Box::new(
                owner_references::OwnerReferencesPermissionEnforcement,
            )),
            on(Box::new(claim_resize::PersistentVolumeClaimResize)),
            on(Box::new(runtime_class::RuntimeClass)),
            on(Box::new(certificates::CertificateApproval)),
            on(Box::new(certificates::CertificateSigning)),
            on(Box::new(certificates::ClusterTrustBundleAttest)),
            on(Box::new(certificates::CertificateSubjectRestriction)),
            on(Box::new(default_ingress_class::DefaultIngressClass)),
            off(Box::new(external_ips::DenyServiceExternalIPs)),
            self.restricts_external_ips.then_some(external_ip_access),
            on(Box::new(pod_topology_labels::PodTopologyLabels)),
            on(Box::new(
                node_declared_features::NodeDeclaredFeatureValidator,
            )),
            on(Box::new(pod_resize::PodResize)),
            on(Box::new(network_policy_warning::NetworkPolicyWarning)),
            on(Box::new(policy::PolicyParameterAccess)),
            on(Box::new(policy::MutatingAdmissionPolicy)),
            on(Box::new(webhook::MutatingAdmissionWebhook)),
            // After the webhooks, which must not change the record either.
            Some(Box::new(super::node_ownership::NodeOwnership)),
            on(Box::new(policy::ValidatingAdmissionPolicy)),
            on(Box::new(webhook::ValidatingAdmissionWebhook)),
            // Last, because it may hold the namespace's turn until the write is committed.
            on(Box::<resource_quota::ResourceQuota>::default()),
        ];
        plugins.into_iter().flatten().collect()
    }
}
