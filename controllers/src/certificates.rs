//! CertificateSigningRequests: which are approved without a human, who signs them and when they go.
//!
//! - [`approving`]: nodes' client certificates, where a SubjectAccessReview allows it, and the
//!   serving certificates of Trireme's node agents.
//! - `node_serving_ca`: the separate authority of those serving certificates.
//! - [`signing`]: the four signers of the cluster.
//! - [`cleaner`]: requests that are done, or that nobody cared for.
//! - `request` and `authority`: the rules for kubelets' requests, and the making of certificates; pure.
//! - `pod_request_cleaner`: old PodCertificateRequests; `serving_bundle`: the API servers' ClusterTrustBundle.
//!
//! It leaves who may name which signer to the API server's admission. No signer of pod certificates is built in.

pub mod approving;
mod authority;
pub mod cleaner;
pub(crate) mod node_serving_ca;
mod pod_request_cleaner;
mod request;
mod serving_bundle;
pub mod signing;

pub use authority::{Authority, AuthorityError, ClientRequest, SignError};
pub use node_serving_ca::node_serving_authority;
pub(crate) use pod_request_cleaner::PodRequestCleaner;
pub(crate) use serving_bundle::ServingBundlePublisher;

use client::{Informer, Key, Queue, Subscription};
use k8s_openapi::api::certificates::v1::{
    CertificateSigningRequest, CertificateSigningRequestCondition,
};

use crate::context::Context;
use crate::controller::Error;
use crate::settings::Signer;

/// A request is approved.
const APPROVED: &str = "Approved";
/// A request is denied.
const DENIED: &str = "Denied";
/// A request cannot be signed.
const FAILED: &str = "Failed";

const KUBE_APISERVER_CLIENT: &str = "kubernetes.io/kube-apiserver-client";
const KUBE_APISERVER_CLIENT_KUBELET: &str = "kubernetes.io/kube-apiserver-client-kubelet";
const KUBELET_SERVING: &str = "kubernetes.io/kubelet-serving";
const LEGACY_UNKNOWN: &str = "kubernetes.io/legacy-unknown";

/// `true` on the serving request of a node agent.
const NODE_SERVING_ANNOTATION: &str = "trireme.io/node-serving";
/// The reason of its automatic approval.
const NODE_SERVING_APPROVED: &str = "AutoApprovedNodeServing";

/// Whether a request is for the node serving authority. The approval counts too: unlike the
/// annotation it cannot be removed, so the cluster's authority never signs unreviewed names.
fn is_node_serving(csr: &CertificateSigningRequest) -> bool {
    let annotation = csr.metadata.annotations.as_ref();
    let annotation = annotation.and_then(|all| all.get(NODE_SERVING_ANNOTATION));
    let mut reasons = conditions(csr).iter().map(|found| found.reason.as_deref());
    csr.spec.signer_name == KUBELET_SERVING
        && (annotation.is_some_and(|value| value == "true")
            || reasons.any(|why| why == Some(NODE_SERVING_APPROVED)))
}

/// Reads the certificate and the key of the cluster's authority. They are read for each use: they
/// may have been replaced, and uses are few.
async fn read_signer(context: &Context, signer: &Signer) -> Result<(Vec<u8>, Vec<u8>), Error> {
    let (disk, files) = (context.seams.disk.clone(), signer.clone());
    let read = context.tasks.blocking(move || {
        let certificate = disk.read_text(&files.certificate)?.into_bytes();
        Ok((certificate, disk.read_text(&files.key)?.into_bytes()))
    });
    let read: std::io::Result<_> = read.await;
    read.map_err(|why| Error::other(format!("cannot read the signing authority: {why}")))
}

/// Wakes every request that is there or changes.
fn wake(requests: &Informer<CertificateSigningRequest>, queue: &Queue<Key>) -> Subscription {
    requests.wake(queue, |_, new| new.map(|csr| Key::of(&**csr)))
}

fn conditions(csr: &CertificateSigningRequest) -> &[CertificateSigningRequestCondition] {
    let status = csr.status.as_ref();
    status
        .and_then(|status| status.conditions.as_deref())
        .unwrap_or_default()
}

fn has_condition(csr: &CertificateSigningRequest, kind: &str) -> bool {
    conditions(csr).iter().any(|found| found.type_ == kind)
}

/// Whether a condition is there and not false; an empty status is a true one, as it was before
/// conditions had one.
fn has_true_condition(csr: &CertificateSigningRequest, kind: &str) -> bool {
    let is_true =
        |found: &CertificateSigningRequestCondition| matches!(&*found.status, "" | "True");
    conditions(csr)
        .iter()
        .any(|found| found.type_ == kind && is_true(found))
}

/// The certificate, once it is issued.
fn issued(csr: &CertificateSigningRequest) -> Option<&[u8]> {
    let certificate = &csr.status.as_ref()?.certificate.as_ref()?.0;
    (!certificate.is_empty()).then_some(certificate)
}

#[cfg(test)]
mod tests;
