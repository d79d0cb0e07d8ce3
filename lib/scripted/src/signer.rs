//! A certificate authority that responds to PodCertificateRequests. The caller reads and writes the API.

use std::error::Error;
use std::time::Duration;

use k8s_openapi::api::certificates::v1::PodCertificateRequest;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair,
    SubjectPublicKeyInfo, date_time_ymd,
};
use serde_json::{Value, json};

/// A signer of pod certificates.
pub struct Signer(CertifiedIssuer<'static, KeyPair>);

impl Signer {
    /// A signer with a new key.
    pub fn generate() -> Result<Self, rcgen::Error> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "signer");
        CertifiedIssuer::self_signed(params, KeyPair::generate()?).map(Self)
    }

    /// Its CA certificate, in PEM.
    pub fn anchor(&self) -> String {
        self.0.pem()
    }

    /// A merge patch of the status. The certificate has the pod's name and the longest lifetime allowed.
    pub fn issue(&self, request: &PodCertificateRequest) -> Result<Value, Box<dyn Error>> {
        let spec = &request.spec;
        let start = request
            .metadata
            .creation_timestamp
            .as_ref()
            .ok_or("no creationTimestamp")?;
        let seconds = spec
            .max_expiration_seconds
            .ok_or("no maxExpirationSeconds")?;
        let lifetime = Duration::from_secs(seconds.try_into()?);
        let mut params = CertificateParams::new([spec.pod_name.clone()])?;
        params.not_before = date_time_ymd(1970, 1, 1) + start.0.as_duration().unsigned_abs();
        params.not_after = params.not_before + lifetime;
        let stub = x509::Request::from_der(&spec.stub_pkc_s10_request.0)?;
        let key = SubjectPublicKeyInfo::from_der(&stub.public_key)?;
        Ok(json!({ "status": {
            "conditions": [{ "type": "Issued", "status": "True", "reason": "Signed", "lastTransitionTime": start }],
            "certificateChain": params.signed_by(&key, &self.0)?.pem(),
            "notBefore": start,
            "beginRefreshAt": Time(start.0 + lifetime / 2),
            "notAfter": Time(start.0 + lifetime),
        } }))
    }
}
