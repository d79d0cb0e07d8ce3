//! CertificateApproval, CertificateSigning and CertificateSubjectRestriction: who may decide about
//! requests to a signer, and what nobody may ask for. ClusterTrustBundleAttest and PodCertificateSigning: who may
//! publish a signer's trust anchors, and issue its pod certificates.

use api::doc::Doc;
use api::field::FieldError;
use api::status::{Qualified, Status};
use apiserver_protocol::error::Outcome;
use apiserver_protocol::user::MASTERS;
use apiserver_storage::Along;
use apiserver_strategies::kinds::certificates::parse_request;
use apiserver_strategies::validation::{At, same};

use super::escalation::is_only_garbage_collection;
use super::{Attempt, Operation, Plugin};
use crate::authorization::Attributes;

const GROUP: &str = "certificates.k8s.io";
const REQUESTS: (&str, &str) = (GROUP, "certificatesigningrequests");
/// Signs what clients of the API show.
const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";

pub(super) struct CertificateApproval;
pub(super) struct CertificateSigning;
pub(super) struct CertificateSubjectRestriction;
pub(super) struct ClusterTrustBundleAttest;
/// Upstream has this check in the kind's validation, so it cannot be disabled and answers 422.
pub(super) struct PodCertificateSigning;

impl Plugin for CertificateApproval {
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[REQUESTS]
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        _new: Option<&Doc>,
        old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        let is_it = attempt.resource() == REQUESTS && attempt.subresource() == "approval";
        match old.filter(|_| is_it) {
            Some(old) => require(attempt, "approve", At::root(old)).await,
            None => Ok(()),
        }
    }
}

impl Plugin for CertificateSigning {
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[REQUESTS]
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        let is_it = attempt.resource() == REQUESTS && attempt.subresource() == "status";
        let (Some(new), Some(old), true) = (new, old, is_it) else {
            return Ok(());
        };
        let (new, old) = (At::root(new), At::root(old));
        let is_same = |key| same(new.get("status").get(key), old.get("status").get(key));
        match is_same("certificate") && is_same("conditions") {
            true => Ok(()),
            false => require(attempt, "sign", old).await,
        }
    }
}

impl Plugin for CertificateSubjectRestriction {
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[REQUESTS]
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        _old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        let is_new =
            attempt.operation == Operation::Create && attempt.is_of(REQUESTS.0, REQUESTS.1);
        let Some(spec) = new.filter(|_| is_new).map(|new| At::root(new).get("spec")) else {
            return Ok(());
        };
        if spec.get("signerName").str() != CLIENT_SIGNER {
            return Ok(());
        }
        let request = parse_request(spec.get("request").str());
        let request =
            request.map_err(|why| attempt.forbidden(format!("failed to parse CSR: {why}")))?;
        if request.subject.organizations().contains(&MASTERS) {
            return Err(attempt.forbidden(format!(
                "use of {CLIENT_SIGNER} signer with system:masters group is not allowed"
            )));
        }
        Ok(())
    }
}

impl Plugin for ClusterTrustBundleAttest {
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[(GROUP, "clustertrustbundles")]
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        let Some(new) = new else {
            return Ok(());
        };
        // Validation has rejected a change of the signer.
        let signer = new.root().text(&["spec", "signerName"]);
        if signer.is_empty()
            || old.is_some_and(|old| is_only_garbage_collection(new, old))
            || is_permitted(attempt, "attest", signer).await
        {
            return Ok(());
        }
        Err(attempt.forbidden(format!(
            "user not permitted to attest for signerName {signer:?}"
        )))
    }
}

impl Plugin for PodCertificateSigning {
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[(GROUP, "podcertificaterequests")]
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        let (Some(new), Some(old)) = (new.map(At::root), old.map(At::root)) else {
            return Ok(());
        };
        let signer = old.path(&["spec", "signerName"]).str();
        if same(new.get("status"), old.get("status")) || is_permitted(attempt, "sign", signer).await
        {
            return Ok(());
        }
        let user = &attempt.request.user.name;
        let detail = format!(r#"User {user:?} is not permitted to "sign" for signer {signer:?}"#);
        let error = FieldError::forbidden("spec.signerName", detail);
        let kind = Qualified {
            group: GROUP,
            name: "PodCertificateRequest",
        };
        Err(Status::invalid(kind, &attempt.name, &[error]).into())
    }
}

/// Requires that the user may do something with the signer of a request.
async fn require(attempt: &Attempt<'_>, verb: &str, request: At<'_>) -> Outcome<()> {
    let signer = request.path(&["spec", "signerName"]).str();
    if is_permitted(attempt, verb, signer).await {
        return Ok(());
    }
    Err(attempt.forbidden(format!(
        "user not permitted to {verb} requests with signerName {signer:?}"
    )))
}

/// Whether the user may do something with a signer, or with all of its domain.
async fn is_permitted(attempt: &Attempt<'_>, verb: &str, signer: &str) -> bool {
    let domain = signer.split('/').next().unwrap_or_default();
    for name in [signer, &*format!("{domain}/*")] {
        let wanted = Attributes {
            name,
            ..Attributes::resource(attempt.request.user, verb, GROUP, "signers")
        };
        if attempt
            .server
            .authorizer
            .authorize(&wanted)
            .await
            .is_allowed()
        {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use apiserver::testing::Server;
    use apiserver_protocol::user::User;

    use super::*;

    fn request(common_name: &str, organization: impl Into<rcgen::DnValue>) -> String {
        let mut params = rcgen::CertificateParams::default();
        let name = &mut params.distinguished_name;
        name.push(rcgen::DnType::CommonName, common_name);
        name.push(rcgen::DnType::OrganizationName, organization);
        let key = rcgen::KeyPair::generate().unwrap();
        let pem = params.serialize_request(&key).unwrap().pem().unwrap();
        let mut text = String::new();
        api::values::base64::encode(pem.as_bytes(), &mut text);
        format!(
            r#"{{"metadata":{{"name":"r"}},"spec":{{"request":"{text}","signerName":"{CLIENT_SIGNER}","usages":["client auth"]}}}}"#
        )
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn signers_are_guarded() {
        let server = Server::start().await;
        let path = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
        let refused = server.create(path, &request("a", "system:masters")).await;
        let of = "certificatesigningrequests.certificates.k8s.io \"r\" is forbidden";
        let want =
            format!("{of}: use of {CLIENT_SIGNER} signer with system:masters group is not allowed");
        assert_eq!(refused.refusal(), (403, &*want));
        let legacy = rcgen::DnValue::TeletexString("system:masters".try_into().unwrap());
        let refused = server.create(path, &request("a", legacy)).await;
        assert_eq!(refused.refusal(), (403, &*want));
        server.create(path, &request("a", "devs")).await.ok();
        let approval =
            r#"{"status":{"conditions":[{"type":"Approved","status":"True","reason":"x"}]}}"#;
        let approval_path = format!("{path}/r/approval");
        let user = User::new("alice", &["devs"]);
        let refused = server
            .ask_as(&user, "PATCH", &approval_path, approval)
            .await;
        let want = format!(
            "{of}: user not permitted to approve requests with signerName \"{CLIENT_SIGNER}\""
        );
        assert_eq!(refused.refusal(), (403, &*want));
        server.ask("PATCH", &approval_path, approval).await.ok();
        let signed = r#"{"status":{"certificate":"YQ=="}}"#;
        let refused = server
            .ask_as(&user, "PATCH", &format!("{path}/r/status"), signed)
            .await;
        let want = format!(
            "{of}: user not permitted to sign requests with signerName \"{CLIENT_SIGNER}\""
        );
        assert!(matches!(refused.code, 403 | 422), "{}", refused.doc);
        if refused.code == 403 {
            assert_eq!(refused.refusal(), (403, &*want));
        }
    }
}
