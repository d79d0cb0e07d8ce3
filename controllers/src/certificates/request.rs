//! Whether a request is one that a kubelet makes.

use thiserror::Error;
use x509::Request;

/// Why a request is not one of a kubelet. The texts are those of the condition that says so.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub(super) enum NotKubelet {
    #[error("subject organization is not system:nodes")]
    Organization,
    #[error("subject common name does not begin with system:node:")]
    CommonName,
    #[error("DNS or IP subjectAltName is required")]
    NoNames,
    #[error("DNS subjectAltNames are not allowed")]
    DnsNames,
    #[error("Email subjectAltNames are not allowed")]
    EmailAddresses,
    #[error("IP subjectAltNames are not allowed")]
    IpAddresses,
    #[error("URI subjectAltNames are not allowed")]
    Uris,
    #[error("usages did not match [client auth digital signature key encipherment]")]
    ClientUsages,
    #[error("usages did not match [digital signature key encipherment server auth]")]
    ServerUsages,
}

/// Whether this asks for the certificate with which a kubelet serves.
pub(super) fn check_kubelet_serving(
    request: &Request,
    usages: &[String],
) -> Result<(), NotKubelet> {
    let refuse = |when: bool, why: NotKubelet| if when { Err(why) } else { Ok(()) };
    refuse(
        request.subject.organizations() != ["system:nodes"],
        NotKubelet::Organization,
    )?;
    let is_nameless = request.dns_names.is_empty() && request.ip_addresses.is_empty();
    refuse(is_nameless, NotKubelet::NoNames)?;
    refuse(
        !request.email_addresses.is_empty(),
        NotKubelet::EmailAddresses,
    )?;
    refuse(!request.uris.is_empty(), NotKubelet::Uris)?;
    refuse(
        !are_kubelet_usages(usages, "server auth"),
        NotKubelet::ServerUsages,
    )?;
    refuse(
        api::user_name::node(request.subject.common_name()).is_none(),
        NotKubelet::CommonName,
    )
}

/// Whether this asks for the certificate with which a kubelet connects.
pub(super) fn check_kubelet_client(request: &Request, usages: &[String]) -> Result<(), NotKubelet> {
    let refuse = |when: bool, why: NotKubelet| if when { Err(why) } else { Ok(()) };
    refuse(
        request.subject.organizations() != ["system:nodes"],
        NotKubelet::Organization,
    )?;
    refuse(!request.dns_names.is_empty(), NotKubelet::DnsNames)?;
    refuse(
        !request.email_addresses.is_empty(),
        NotKubelet::EmailAddresses,
    )?;
    refuse(!request.ip_addresses.is_empty(), NotKubelet::IpAddresses)?;
    refuse(!request.uris.is_empty(), NotKubelet::Uris)?;
    refuse(
        api::user_name::node(request.subject.common_name()).is_none(),
        NotKubelet::CommonName,
    )?;
    refuse(
        !are_kubelet_usages(usages, "client auth"),
        NotKubelet::ClientUsages,
    )
}

/// A signature and the purpose; key encipherment is for RSA keys and optional.
fn are_kubelet_usages(usages: &[String], purpose: &str) -> bool {
    let has = |usage: &str| usages.iter().any(|found| found == usage);
    let is_known = |usage: &String| usage == purpose || SIGNATURE_USAGES.contains(&usage.as_str());
    has("digital signature") && has(purpose) && usages.iter().all(is_known)
}

const SIGNATURE_USAGES: [&str; 2] = ["digital signature", "key encipherment"];
