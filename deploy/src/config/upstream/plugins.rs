//! `enable-admission-plugins` and `disable-admission-plugins`: upstream's plugins, by how they are supported.

use super::{Problem, problem};

const ENABLE: &str = "enable-admission-plugins";
const DISABLE: &str = "disable-admission-plugins";

pub(super) const IMPLEMENTED: &str = "AlwaysPullImages CertificateApproval CertificateSigning ClusterTrustBundleAttest \
    CertificateSubjectRestriction DefaultIngressClass DefaultStorageClass DefaultTolerationSeconds \
    DenyServiceExternalIPs ExtendedResourceToleration LimitPodHardAntiAffinityTopology LimitRanger \
    MutatingAdmissionPolicy MutatingAdmissionWebhook NamespaceLifecycle NodeDeclaredFeatureValidator NodeRestriction \
    OwnerReferencesPermissionEnforcement PersistentVolumeClaimResize PodNodeSelector PodResizeValidator PodSecurity \
    PodTopologyLabels Priority ResourceQuota RuntimeClass ServiceAccount StorageObjectInUseProtection \
    TaintNodesByCondition ValidatingAdmissionPolicy ValidatingAdmissionWebhook";

/// Plugins that do nothing upstream either, with the default feature gates.
const INERT: &str = "AlwaysAdmit JobValidation PodGroupProtection PodGroupWorkloadExists";

/// Plugins that cannot be enabled, with the alternative.
const UNSUPPORTED: [(&str, &str); 6] = [
    ("AlwaysDeny", "use a ValidatingAdmissionPolicy"),
    ("EventRateLimit", "limit Events with a FlowSchema"),
    ("ImagePolicyWebhook", "use a validating admission webhook"),
    (
        "NamespaceAutoProvision",
        "create namespaces before their objects",
    ),
    (
        "NamespaceExists",
        "use NamespaceLifecycle, which is enabled by default",
    ),
    (
        "PodTolerationRestriction",
        "use a ValidatingAdmissionPolicy and a MutatingAdmissionPolicy",
    ),
];

fn lists(list: &str, name: &str) -> bool {
    list.split_whitespace().any(|known| known == name)
}

fn alternative(name: &str) -> Option<&'static str> {
    UNSUPPORTED
        .iter()
        .find(|(known, _)| *known == name)
        .map(|(_, alternative)| *alternative)
}

pub(super) fn problems(enabled: &[String], disabled: &[String]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (key, names) in [(ENABLE, enabled), (DISABLE, disabled)] {
        for name in names
            .iter()
            .filter(|name| !lists(IMPLEMENTED, name) && !lists(INERT, name))
        {
            match alternative(name) {
                None => problems.push(problem(key, format!("{key} plugin {name:?} is unknown"))),
                Some(alternative) if key == ENABLE => {
                    problems.push(problem(
                        key,
                        format!("{name} is not supported: {alternative}"),
                    ));
                }
                Some(_) => {}
            }
        }
    }
    let mut both: Vec<&str> = enabled
        .iter()
        .filter(|name| disabled.contains(name))
        .map(String::as_str)
        .collect();
    both.sort_unstable();
    both.dedup();
    if !both.is_empty() {
        problems.push(problem(
            ENABLE,
            format!("[{}] in {ENABLE} and {DISABLE} overlapped", both.join(" ")),
        ));
    }
    problems
}

pub(super) fn notices(enabled: &[String]) -> impl Iterator<Item = String> {
    let inert = enabled.iter().filter(|name| lists(INERT, name));
    inert.map(|name| format!("{ENABLE}: {name} has no effect"))
}
