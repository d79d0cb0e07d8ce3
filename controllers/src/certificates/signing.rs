//! Signs approved requests with the cluster's authority, or with the node serving authority.

mod plan;

use async_trait::async_trait;
use client::{Informer, Key, Queue, Subscription};
use jiff::SignedDuration;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::api::{Api, PostParams};
use x509::Request;

use super::authority::{Authority, Terms};
use super::node_serving_ca;
use crate::context::Context;
use crate::controller::{Again, Controller, Error, keys_of};
use crate::settings::Signer;

/// The controller.
pub struct Signing {
    context: Context,
    requests: Informer<CertificateSigningRequest>,
    _subscription: Subscription,
}

#[async_trait]
impl Controller for Signing {
    type Key = Key;

    fn start(context: &Context, queue: &Queue<Key>) -> Self {
        let requests = context.informers.of::<CertificateSigningRequest>();
        Self {
            context: context.clone(),
            _subscription: super::wake(&requests, queue),
            requests,
        }
    }

    async fn sync(&self, key: &Key) -> Result<Again, Error> {
        let Some(signer) = &self.context.settings.signer else {
            return Ok(Again::Done);
        };
        let Some(csr) = self.requests.get("", &key.name) else {
            return Ok(Again::Done);
        };
        let changed = match plan::decide(&csr) {
            plan::Decision::Nothing => return Ok(Again::Done),
            plan::Decision::Fail(why) => plan::failed(&csr, why, self.context.now()),
            plan::Decision::Sign(request) => self.sign(signer, &csr, &request).await?,
        };
        let requests: Api<CertificateSigningRequest> = Api::all(self.context.client.clone());
        requests
            .replace_status(&key.name, &PostParams::default(), &changed)
            .await?;
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<Key> {
        keys_of(&self.requests)
    }
}

impl Signing {
    async fn sign(
        &self,
        signer: &Signer,
        csr: &CertificateSigningRequest,
        request: &Request,
    ) -> Result<CertificateSigningRequest, Error> {
        let authority = self.authority(signer, csr).await?;
        let longest = SignedDuration::try_from(signer.life).unwrap_or(SignedDuration::MAX);
        let mut serial = [0; 16];
        self.context.seams.rng.fill(&mut serial);
        let terms = Terms {
            life: plan::life(csr.spec.expiration_seconds, longest),
            usages: csr.spec.usages.as_deref().unwrap_or_default(),
            now: self.context.now(),
            serial,
        };
        let certificate = authority
            .sign(request, &terms)
            .map_err(|why| Error::other(format!("error auto signing csr: {why}")))?;
        let mut csr = csr.clone();
        let status = csr.status.get_or_insert_default();
        status.certificate = Some(ByteString(certificate.into_bytes()));
        Ok(csr)
    }

    async fn authority(
        &self,
        signer: &Signer,
        csr: &CertificateSigningRequest,
    ) -> Result<Authority, Error> {
        let (mut certificate, mut key) = super::read_signer(&self.context, signer).await?;
        if super::is_node_serving(csr) {
            let derived = node_serving_ca::derive(&key)?;
            (certificate, key) = (derived.certificate.into_bytes(), derived.key.into_bytes());
        }
        Authority::from_pem(&certificate, &key).map_err(|why| {
            let file = signer.certificate.display();
            Error::other(format!("error reading CA cert file {file}: {why}"))
        })
    }
}
