//! Which requests may be approved, and what must be allowed for it.

use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
};
use k8s_openapi::api::certificates::v1::{
    CertificateSigningRequest, CertificateSigningRequestCondition,
};
use x509::Request;

use crate::certificates::request;
use crate::certificates::{
    APPROVED, DENIED, KUBE_APISERVER_CLIENT_KUBELET, NODE_SERVING_APPROVED, has_condition,
    is_node_serving, issued,
};

/// The reason of an automatic denial.
const AMBIGUOUS: &str = "AmbiguousRequest";

/// A kind of request that is approved if its author has a permission.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Recogniser {
    /// The subresource of certificatesigningrequests that its author must be allowed to create.
    pub(super) permission: &'static str,
    /// What the approval says.
    pub(super) message: &'static str,
}

/// A node that renews its own certificate.
const SELF_NODE_CLIENT: Recogniser = Recogniser {
    permission: "selfnodeclient",
    message: "Auto approving self kubelet client certificate after SubjectAccessReview.",
};

/// Somebody who may ask for any node, such as a bootstrap token.
const NODE_CLIENT: Recogniser = Recogniser {
    permission: "nodeclient",
    message: "Auto approving kubelet client certificate after SubjectAccessReview.",
};

/// The recognisers whose permission is asked for, in turn; none where there is nothing to decide.
pub(super) fn recognise(
    csr: &CertificateSigningRequest,
) -> Result<&'static [Recogniser], x509::Error> {
    const BOTH: &[Recogniser] = &[SELF_NODE_CLIENT, NODE_CLIENT];
    if is_decided(csr) || csr.spec.signer_name != KUBE_APISERVER_CLIENT_KUBELET {
        return Ok(&[]);
    }
    let request = Request::from_pem(&csr.spec.request.0)?;
    let usages = csr.spec.usages.as_deref().unwrap_or_default();
    if request::check_kubelet_client(&request, usages).is_err() {
        return Ok(&[]);
    }
    let is_self = csr.spec.username.as_deref().unwrap_or_default() == request.subject.common_name();
    Ok(if is_self { BOTH } else { &BOTH[1..] })
}

fn is_decided(csr: &CertificateSigningRequest) -> bool {
    issued(csr).is_some() || has_condition(csr, APPROVED) || has_condition(csr, DENIED)
}

/// Whether this is a pending request of a node agent for a serving certificate in its own name.
pub(super) fn is_own_serving_request(csr: &CertificateSigningRequest) -> bool {
    let mut groups = csr.spec.groups.iter().flatten();
    if is_decided(csr) || !is_node_serving(csr) || !groups.any(|group| group == "system:nodes") {
        return false;
    }
    let usages = csr.spec.usages.as_deref().unwrap_or_default();
    Request::from_pem(&csr.spec.request.0).is_ok_and(|request| {
        request::check_kubelet_serving(&request, usages).is_ok()
            && csr.spec.username.as_deref() == Some(request.subject.common_name())
    })
}

/// The question whether the author of a request has the permission.
pub(super) fn review(
    csr: &CertificateSigningRequest,
    recogniser: &Recogniser,
) -> SubjectAccessReview {
    SubjectAccessReview {
        spec: SubjectAccessReviewSpec {
            user: csr.spec.username.clone(),
            uid: csr.spec.uid.clone(),
            groups: csr.spec.groups.clone(),
            extra: csr.spec.extra.clone(),
            resource_attributes: Some(ResourceAttributes {
                group: Some("certificates.k8s.io".into()),
                version: Some("*".into()),
                resource: Some("certificatesigningrequests".into()),
                subresource: Some(recogniser.permission.into()),
                verb: Some("create".into()),
                ..ResourceAttributes::default()
            }),
            ..SubjectAccessReviewSpec::default()
        },
        ..SubjectAccessReview::default()
    }
}

/// The request with its approval, or its denial if it is ambiguous.
pub(super) fn decided(
    csr: &CertificateSigningRequest,
    recogniser: &Recogniser,
) -> CertificateSigningRequest {
    with_decision(csr, "AutoApproved", recogniser.message)
}

/// The serving request of a node agent with its approval, or its denial if it is ambiguous.
pub(super) fn decided_serving(csr: &CertificateSigningRequest) -> CertificateSigningRequest {
    let message =
        "Auto approving the node's own serving certificate for the node serving authority.";
    with_decision(csr, NODE_SERVING_APPROVED, message)
}

fn with_decision(
    csr: &CertificateSigningRequest,
    reason: &str,
    message: &str,
) -> CertificateSigningRequest {
    let (kind, reason, message) = match Request::from_pem(&csr.spec.request.0) {
        Ok(Request {
            ambiguity: None, ..
        }) => (APPROVED, reason, message.to_string()),
        Ok(Request {
            ambiguity: Some(why),
            ..
        }) => (DENIED, AMBIGUOUS, why.to_string()),
        Err(why) => (DENIED, AMBIGUOUS, why.to_string()),
    };
    let mut csr = csr.clone();
    let status = csr.status.get_or_insert_default();
    let conditions = status.conditions.get_or_insert_default();
    conditions.push(CertificateSigningRequestCondition {
        type_: kind.into(),
        status: "True".into(),
        reason: Some(reason.into()),
        message: Some(message),
        ..CertificateSigningRequestCondition::default()
    });
    csr
}

/// Why a request that was recognised is not approved.
pub(super) fn refused(name: &str, tried: &[Recogniser]) -> String {
    let tried: Vec<&str> = tried.iter().map(|one| one.permission).collect();
    let tried = tried.join(" ");
    format!("recognized csr {name:?} as [{tried}] but subject access review was not approved")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::tests::{NODE_USAGES, csr, pkcs10, serving_csr};

    #[test]
    fn nodes_are_recognised_by_what_they_ask_for() {
        let request = pkcs10("system:node:n", "system:nodes", &[]);
        let mut node = csr(KUBE_APISERVER_CLIENT_KUBELET, &NODE_USAGES, &request);
        node.spec.username = Some("system:bootstrap:abcdef".into());
        assert_eq!(recognise(&node).unwrap(), &[NODE_CLIENT]);
        node.spec.username = Some("system:node:n".into());
        assert_eq!(recognise(&node).unwrap(), &[SELF_NODE_CLIENT, NODE_CLIENT]);
        assert_eq!(
            refused("x", recognise(&node).unwrap()),
            "recognized csr \"x\" as [selfnodeclient nodeclient] but subject access review was not approved"
        );
        let serving = csr("kubernetes.io/kubelet-serving", &NODE_USAGES, &request);
        assert_eq!(recognise(&serving).unwrap(), &[]);
        assert_eq!(recognise(&decided(&node, &NODE_CLIENT)).unwrap(), &[]);
        let garbage = csr(KUBE_APISERVER_CLIENT_KUBELET, &NODE_USAGES, "x");
        assert!(recognise(&garbage).is_err());
    }

    #[test]
    fn only_a_node_s_own_annotated_serving_request_is_approved() {
        let mut own = serving_csr("n");
        own.spec.username = Some("system:node:n".into());
        own.spec.groups = Some(vec!["system:nodes".into()]);
        assert!(is_own_serving_request(&own));
        let changes: [fn(&mut CertificateSigningRequest); 5] = [
            |csr| csr.spec.username = Some("system:node:m".into()),
            |csr| csr.spec.groups = None,
            |csr| csr.metadata.annotations = None,
            |csr| csr.spec.signer_name = "kubernetes.io/legacy-unknown".into(),
            |csr| {
                csr.spec
                    .usages
                    .get_or_insert_default()
                    .push("client auth".into())
            },
        ];
        for (index, change) in changes.iter().enumerate() {
            let mut changed = own.clone();
            change(&mut changed);
            assert!(!is_own_serving_request(&changed), "change {index}");
        }
        let mut approved = decided_serving(&own);
        assert!(!is_own_serving_request(&approved));
        approved.metadata.annotations = None;
        assert!(is_node_serving(&approved));
    }
}
