//! The serving certificate, with the test as approver and signer.

use apiserver::testing::{eventually, until};
use apiserver_protocol::user::{MASTERS, User};
use client::View;
use client::transport::transport;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::Api;
use kube::api::{Patch, PatchParams};
use rcgen::CertificateSigningRequestParams;
use serde_json::json;

use super::fixture::{Credentials, Fixture, authority};
use crate::server::renewal::VERIFIED_ANNOTATION;

const SELF_SIGNED: &str = "system:node:node-1";

impl Fixture {
    fn requests(&self) -> Api<CertificateSigningRequest> {
        let admin = transport(self.api.service(User::new("admin", &[MASTERS])));
        Api::all(kube::Client::new(admin, "default"))
    }

    async fn request_list(&self) -> Vec<CertificateSigningRequest> {
        let list = self.requests().list(&Default::default()).await;
        list.unwrap().items
    }

    async fn open_request(&self) -> CertificateSigningRequest {
        let is_open = |request: &CertificateSigningRequest| {
            let status = request.status.as_ref();
            status.is_none_or(|status| status.conditions.is_none())
        };
        let find = || async { self.request_list().await.into_iter().find(is_open) };
        eventually("a request is open", find).await
    }

    async fn decide(&self, name: &str, decision: &str) {
        let conditions = json!([{ "type": decision, "status": "True" }]);
        let patch = Patch::Merge(json!({ "status": { "conditions": conditions } }));
        let (requests, params) = (self.requests(), PatchParams::default());
        let patched = requests.patch_subresource("approval", name, &params, &patch);
        let _: CertificateSigningRequest = patched.await.unwrap();
    }

    /// Signs the open request with a lifetime in years, and waits until the result is served.
    async fn issue(&self, issuer: &str, (from, to): (i32, i32)) {
        let request = self.open_request().await;
        let pem = str::from_utf8(&request.spec.request.0).unwrap();
        let mut parsed = CertificateSigningRequestParams::from_pem(pem).unwrap();
        parsed.params.not_before = rcgen::date_time_ymd(from, 1, 1);
        parsed.params.not_after = rcgen::date_time_ymd(to, 1, 1);
        let certificate = parsed.signed_by(&authority(issuer)).unwrap().pem();
        self.decide(request.name(), "Approved").await;
        let status = json!({ "status": { "certificate": ByteString(certificate.into()) } });
        let (requests, params) = (self.requests(), PatchParams::default());
        let patch = Patch::Merge(status);
        let patched = requests.patch_status(request.name(), &params, &patch).await;
        patched.unwrap();
        let is_served = || async { self.served().await == (issuer.into(), "true".into()) };
        until("the issued certificate is served", is_served).await;
    }

    /// The issuer of the served certificate, and the annotation from just before.
    async fn served(&self) -> (String, String) {
        let annotation = self.annotations.borrow().get(VERIFIED_ANNOTATION).cloned();
        assert_ne!(annotation.as_deref(), Some(""), "it would be removed");
        let annotation = annotation.unwrap_or_default();
        let stream = self.connect(&Credentials::None, "h2").await.unwrap();
        let leaf = &stream.get_ref().1.peer_certificates().unwrap()[0];
        let (_, leaf) = x509_parser::parse_x509_certificate(leaf).unwrap();
        let issuer = leaf.issuer().iter_common_name().next().unwrap();
        let issuer = issuer.as_str().unwrap();
        assert!(issuer != SELF_SIGNED || annotation.is_empty());
        (issuer.into(), annotation)
    }
}

const LONG_LIFE: (i32, i32) = (2020, 4000);
const ALMOST_OVER: (i32, i32) = (1, 2200);

#[tokio::test]
async fn the_issued_certificate_replaces_the_self_signed_one_and_survives_a_restart() {
    let mut node = Fixture::start().await;
    assert_eq!(node.served().await, (SELF_SIGNED.into(), "".into()));
    let request = node.open_request().await;
    assert_eq!(request.spec.signer_name, "kubernetes.io/kubelet-serving");
    let annotations = request.metadata.annotations.unwrap();
    assert_eq!(annotations["trireme.io/node-serving"], "true");
    node.issue("first", LONG_LIFE).await;
    node.restart().await;
    assert_eq!(node.served().await, ("first".into(), "true".into()));

    node.config.client_ca = authority("another cluster").pem().into();
    node.restart().await;
    assert_eq!(node.served().await, (SELF_SIGNED.into(), "".into()));
}

#[tokio::test]
async fn a_new_address_or_old_age_renews_the_certificate() {
    let mut node = Fixture::start().await;
    node.issue("first", LONG_LIFE).await;
    node.config.node_ips.push("::1".parse().unwrap());
    node.restart().await;
    assert_eq!(node.served().await, ("first".into(), "true".into()));
    node.issue("second", ALMOST_OVER).await;
    node.restart().await;
    node.issue("third", LONG_LIFE).await;
    node.addresses.send_replace(vec![[192, 0, 2, 1].into()]);
    node.issue("fourth", LONG_LIFE).await;
}

#[tokio::test]
async fn rotated_keys_renew_the_certificate_and_replace_the_client_ca() {
    let node = Fixture::start().await;
    node.issue("first", LONG_LIFE).await;
    let rotated = authority("rotated");
    node.config.key_updates.set(node_base::config::ClusterKeys {
        client_ca: rotated.pem().into(),
        generation: "2".into(),
    });
    node.issue("second", LONG_LIFE).await;
    let generation = node.annotations.borrow()["trireme.io/serving-key-generation"].clone();
    assert_eq!(generation, "2");
    let new = Credentials::Certificate(&rotated, "system:masters");
    assert_eq!(node.get_as(&new, "/healthz").await.0, 200);
    let old = Credentials::Certificate(&node.client_ca, "system:masters");
    assert!(node.send(&old, http::Request::get("/pods")).await.is_err());
}

#[tokio::test]
async fn restarts_and_denials_add_no_requests() {
    let mut node = Fixture::start().await;
    let name = node.open_request().await.name().to_string();
    node.decide(&name, "Denied").await;
    node.restart().await;
    let requests = node.requests();
    requests.delete(&name, &Default::default()).await.unwrap();
    assert_eq!(node.open_request().await.name(), name);
    node.restart().await;
    node.issue("first", LONG_LIFE).await;
    assert_eq!(node.request_list().await.len(), 1);
}

#[tokio::test]
async fn a_certificate_that_is_not_yet_valid_is_renewed() {
    let mut node = Fixture::start().await;
    node.issue("future", (2200, 2201)).await;
    node.restart().await;
    node.issue("present", LONG_LIFE).await;
    assert_eq!(node.served().await, ("present".into(), "true".into()));
}
