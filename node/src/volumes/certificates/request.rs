//! One PodCertificateRequest, from its key to the signer's response.

use std::sync::Arc;
use std::time::Duration;

use client::{Selection, View};
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{
    PodCertificateRequest, PodCertificateRequestSpec, PodCertificateRequestStatus,
};
use k8s_openapi::api::core::v1::{Node, Pod, PodCertificateProjection, ServiceAccount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta, OwnerReference};
use kube::Api;
use kube::api::PostParams;
use node_base::context::Context;
use node_base::spec::PodExt;
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;

use super::key::Key;
use super::{CertificateError, Credential};
use crate::clock::uptime;
use crate::keyed_semaphore::KeyedSemaphore;
use crate::volumes::Cause;
use crate::volumes::lazy_watch::LazyWatch;
use crate::volumes::requests::fetch;
use crate::volumes::trust_bundles::pem_blocks;

/// The cleaner normally deletes a request earlier.
const SIGNER_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// An informer's revision advances without a notification.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The requests that one namespace creates at a time.
const MAX_CREATIONS: usize = 4;
/// Spreads the renewals of pods that started together. `beginRefreshAt` is at least 10 minutes before the expiry.
const JITTER_SECONDS: u64 = 300;
/// Keeps a node whose clock is far ahead from renewing in a loop.
const MIN_AGE_SECONDS: i64 = 60;

/// Requests the certificates of all pods.
pub(in crate::volumes) struct Requester {
    ctx: Context,
    watch: LazyWatch<PodCertificateRequest>,
    /// An RSA key takes seconds of CPU outside the pod's cgroup, so the node generates one at a time.
    generator: Arc<Semaphore>,
    /// Namespaces take turns at the generator.
    turns: KeyedSemaphore,
    creations: KeyedSemaphore,
}

impl Requester {
    pub(in crate::volumes) fn new(ctx: &Context) -> Self {
        let own = Selection {
            fields: Some(format!("spec.nodeName={}", ctx.config.name)),
            ..Selection::default()
        };
        Self {
            ctx: ctx.clone(),
            watch: LazyWatch::new(ctx, own),
            generator: Arc::new(Semaphore::new(1)),
            turns: KeyedSemaphore::default(),
            creations: KeyedSemaphore::default(),
        }
    }

    /// `key` keeps the generated key for the next attempt.
    pub(super) async fn request(
        &self,
        pod: &Pod,
        source: &PodCertificateProjection,
        key: &mut Option<Key>,
    ) -> Result<Credential, CertificateError> {
        let key = match key {
            Some(key) => key,
            None => key.insert(self.generate(pod, source.key_type.clone()).await?),
        };
        let created = self.create(pod, source, key).await;
        let created = created.map_err(|error| CertificateError::Api(error.to_string()))?;
        let request = client::Key::of(&created).to_string();
        let Ok(Some((condition, status))) = timeout(SIGNER_TIMEOUT, self.response(&created)).await
        else {
            return Err(CertificateError::Abandoned(request));
        };
        if condition.type_ != "Issued" {
            return Err(CertificateError::Rejected {
                request,
                condition: condition.type_,
                reason: condition.reason,
                message: condition.message,
            });
        }
        self.credential(key, status)
            .ok_or(CertificateError::Abandoned(request))
    }

    async fn generate(&self, pod: &Pod, key_type: String) -> Result<Key, CertificateError> {
        let mut permit = None;
        if key_type.starts_with("RSA") {
            let _turn = self.turns.acquire(pod.namespace(), 1).await;
            permit = self.generator.clone().acquire_owned().await.ok();
        }
        let generate = move || {
            // The work goes on when its pod is deleted.
            let _permit = permit;
            Key::generate(&key_type).ok_or(CertificateError::Key(key_type))
        };
        self.ctx.tasks.blocking(generate).await
    }

    async fn create(
        &self,
        pod: &Pod,
        source: &PodCertificateProjection,
        key: &Key,
    ) -> Result<PodCertificateRequest, Cause> {
        let _permit = self.creations.acquire(pod.namespace(), MAX_CREATIONS).await;
        let ctx = &self.ctx;
        let accounts = Api::<ServiceAccount>::namespaced(ctx.client.clone(), pod.namespace());
        let name = pod
            .pod_spec()
            .service_account_name
            .as_deref()
            .unwrap_or("default");
        let account = fetch(ctx, "service account", || accounts.get(name)).await?;
        let nodes = Api::<Node>::all(ctx.client.clone());
        let node = fetch(ctx, "node", || nodes.get(&ctx.config.name)).await?;
        let request = PodCertificateRequest {
            metadata: ObjectMeta {
                generate_name: Some("req-".into()),
                owner_references: Some(vec![OwnerReference {
                    api_version: "v1".into(),
                    kind: "Pod".into(),
                    name: pod.name().into(),
                    uid: pod.uid().into(),
                    ..Default::default()
                }]),
                ..Default::default()
            },
            spec: PodCertificateRequestSpec {
                signer_name: source.signer_name.clone(),
                pod_name: pod.name().into(),
                pod_uid: pod.uid().into(),
                service_account_name: name.into(),
                service_account_uid: account.uid().into(),
                node_name: node.name().into(),
                node_uid: node.uid().into(),
                max_expiration_seconds: source.max_expiration_seconds,
                stub_pkc_s10_request: ByteString(key.stub_request.clone()),
                unverified_user_annotations: source.user_annotations.clone(),
            },
            status: None,
        };
        let requests = Api::namespaced(ctx.client.clone(), pod.namespace());
        let params = PostParams::default();
        fetch(ctx, "pod certificate", || {
            requests.create(&params, &request)
        })
        .await
    }

    /// Waits for the request's terminal condition. `None` if the request is deleted first.
    async fn response(
        &self,
        created: &PodCertificateRequest,
    ) -> Option<(Condition, PodCertificateRequestStatus)> {
        let watch = self.watch.open();
        let changed = Arc::new(Notify::new());
        let notifier = changed.clone();
        let uid = created.uid().to_string();
        let _subscription = watch.informer.on_change(move |old, new| {
            if new.or(old).is_some_and(|request| request.uid() == uid) {
                notifier.notify_one();
            }
        });
        loop {
            let is_caught_up = watch.informer.revision() >= created.version();
            let seen = watch.informer.get(created.namespace(), created.name());
            let seen = seen.filter(|seen| seen.uid() == created.uid());
            if seen.is_none() && is_caught_up {
                return None;
            }
            let status = seen
                .and_then(|seen| seen.status.clone())
                .unwrap_or_default();
            let terminal = status
                .conditions
                .iter()
                .flatten()
                .find(|one| matches!(&*one.type_, "Issued" | "Denied" | "Failed"))
                .cloned();
            if let Some(condition) = terminal {
                return Some((condition, status));
            }
            _ = timeout(RECHECK_INTERVAL, changed.notified()).await;
        }
    }

    fn credential(&self, key: &Key, status: PodCertificateRequestStatus) -> Option<Credential> {
        let now = self.ctx.now().as_second();
        let not_before = status.not_before?.0.as_second();
        let refresh_at = status.begin_refresh_at?.0.as_second();
        let jitter = self.ctx.seams.rng.below(JITTER_SECONDS).cast_signed();
        let age = renewal_age(now, not_before, refresh_at) + jitter;
        Some(Credential {
            key: key.pem.clone(),
            chain: pem_blocks(&status.certificate_chain?).collect(),
            renew_at: now + age,
            renew_at_uptime: uptime() + Duration::from_secs(age.unsigned_abs()),
            expires_at: status.not_after?.0.as_second(),
        })
    }
}

/// The seconds until a new certificate is renewed. A slow local clock does not extend them.
fn renewal_age(now: i64, not_before: i64, refresh_at: i64) -> i64 {
    (refresh_at - now.max(not_before)).max(MIN_AGE_SECONDS)
}

#[test]
fn a_wrong_clock_neither_delays_a_renewal_nor_repeats_it_at_once() {
    let ages = [0, 5100, 9000].map(|now| renewal_age(now, 5000, 8000));
    assert_eq!(ages, [3000, 2900, 60]);
}
