//! The `podCertificate` source of projected volumes. Each source has a task that gets its certificate and renews it.
//!
//! The task stores the result in the pod's record, so a restarted agent needs neither the API server nor the signer.
//! [`key`] generates keys, and [`request`] exchanges them for certificates.

mod key;
mod request;

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use client::EventType;
use k8s_openapi::api::core::v1::{Pod, PodCertificateProjection};
use node_base::context::Context;
use node_base::spec::PodExt;
use seams::{Backoff, lock};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::Volumes;
use super::projection::MAX_WAIT;
use super::state::PodState;
use crate::clock::uptime;
pub(super) use request::Requester;

/// Each costs a key generation, a task and an object in the API.
const MAX_POD_CERTIFICATES: usize = 64;
/// A signer that responds within this time causes no `FailedMount` event.
const FIRST_WAIT: Duration = Duration::from_secs(5);
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// The kubelet gives up instead, so a signer's brief fault lets the certificates of running pods expire.
const REJECTED_RENEWAL_DELAY: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 300 });
/// A renewal that takes longer is reported, as by the kubelet.
const OVERDUE_SECONDS: i64 = 600;

/// Why a source has no new certificate.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum CertificateError {
    #[error("credential bundle is not issued yet")]
    Pending,
    #[error("a pod can have at most {MAX_POD_CERTIFICATES} podCertificate sources")]
    TooMany,
    #[error("cannot generate a key of type {0:?}")]
    Key(String),
    #[error("{0}")]
    Api(String),
    #[error("PodCertificateRequest {0} was deleted, or its signer issued no certificate")]
    Abandoned(String),
    /// `condition` is `Denied` or `Failed`.
    #[error(
        "PodCertificateRequest {request} is {condition}: reason={reason:?} message={message:?}"
    )]
    Rejected {
        request: String,
        condition: String,
        reason: String,
        message: String,
    },
}

/// A private key and its certificate chain, in PEM.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Credential {
    key: String,
    chain: String,
    /// Seconds since the epoch.
    pub(super) renew_at: i64,
    /// The same moment as an uptime. As for tokens, the earlier clock counts.
    pub(super) renew_at_uptime: Duration,
    /// Seconds since the epoch.
    pub(super) expires_at: i64,
}

/// A source's latest credential, or why it has none yet.
pub(super) type Latest = Result<Credential, CertificateError>;

impl Credential {
    /// The paths and contents of a source's files.
    pub(super) fn files(self, source: &PodCertificateProjection) -> Vec<(&str, String)> {
        let files = [
            (
                &source.credential_bundle_path,
                self.key.clone() + &self.chain,
            ),
            (&source.key_path, self.key),
            (&source.certificate_chain_path, self.chain),
        ];
        let named = files
            .into_iter()
            .filter_map(|(path, text)| Some((path.as_deref()?, text)));
        named.filter(|(path, _)| !path.is_empty()).collect()
    }
}

impl Volumes {
    /// Starts the task of a volume's source, unless it is running.
    pub(super) fn track_certificate(
        &self,
        state: &Arc<PodState>,
        volume: &str,
        index: usize,
        source: &PodCertificateProjection,
    ) -> Result<watch::Receiver<Latest>, CertificateError> {
        let id = format!("{volume}/{index}");
        let mut tracked = lock(&state.certificates);
        if let Some(latest) = tracked.get(&id) {
            return Ok(latest.clone());
        }
        if tracked.len() == MAX_POD_CERTIFICATES {
            return Err(CertificateError::TooMany);
        }
        let saved = lock(&state.record).certificates.get(&id).cloned();
        let (sender, latest) = watch::channel(saved.ok_or(CertificateError::Pending));
        tracked.insert(id.clone(), latest.clone());
        let renewer = Renewer {
            ctx: self.ctx.clone(),
            requester: self.requester.clone(),
            state: state.clone(),
            source: source.clone(),
            latest: sender,
            id,
        };
        let run = state
            .closed
            .clone()
            .run_until_cancelled_owned(Box::pin(renewer.run()));
        self.ctx.tasks.spawn("pod certificate", run);
        Ok(latest)
    }
}

/// Waits briefly for the outcome of the first request.
pub(super) async fn current(mut latest: watch::Receiver<Latest>) -> Latest {
    let outcome = latest.wait_for(|latest| !matches!(latest, Err(CertificateError::Pending)));
    drop(timeout(FIRST_WAIT, outcome).await);
    latest.borrow().clone()
}

/// The task of one source.
struct Renewer {
    ctx: Context,
    requester: Arc<Requester>,
    state: Arc<PodState>,
    source: PodCertificateProjection,
    latest: watch::Sender<Latest>,
    /// The source's key in the record.
    id: String,
}

impl Renewer {
    async fn run(self) {
        loop {
            let old = self.latest.borrow().clone().ok();
            if let Some(old) = &old {
                let by_uptime = old.renew_at_uptime.saturating_sub(uptime());
                _ = timeout(by_uptime, self.sleep_until(old.renew_at)).await;
            }
            let pod = self.state.pod();
            let mut obtain = std::pin::pin!(self.obtain(&pod));
            let new = tokio::select! {
                new = &mut obtain => new,
                () = self.report_delay(&pod, old) => obtain.await,
            };
            lock(&self.state.record)
                .certificates
                .insert(self.id.clone(), new.clone());
            if let Err(error) = self.state.save().await {
                tracing::warn!(pod = %client::Key::of(&*pod), %error, "cannot save a pod certificate");
            }
            self.latest.send_modify(|latest| *latest = Ok(new));
            self.state.changed.notify_one();
        }
    }

    /// Retries until a certificate is issued. It never returns if the signer rejects the first one.
    async fn obtain(&self, pod: &Pod) -> Credential {
        let mut backoff = RETRY;
        let mut key = None;
        loop {
            let error = match self.requester.request(pod, &self.source, &mut key).await {
                Ok(credential) => return credential,
                Err(error) => error,
            };
            tracing::warn!(pod = %client::Key::of(pod), %error, "cannot get a pod certificate");
            self.latest.send_modify(|latest| {
                if let Err(shown) = latest {
                    *shown = error.clone();
                }
            });
            if let CertificateError::Rejected { condition, .. } = &error {
                self.warn(pod, condition, error.to_string());
                if self.latest.borrow().is_err() {
                    return pending().await;
                }
                sleep(REJECTED_RENEWAL_DELAY).await;
            }
            sleep(backoff.next(&*self.ctx.seams.rng)).await;
        }
    }

    async fn report_delay(&self, pod: &Pod, old: Option<Credential>) {
        let Some(old) = old else {
            return;
        };
        self.sleep_until(old.expires_at.min(old.renew_at + OVERDUE_SECONDS))
            .await;
        self.warn(
            pod,
            "CertificateOverdueForRefresh",
            "PodCertificate refresh overdue".into(),
        );
        self.sleep_until(old.expires_at).await;
        self.warn(pod, "CertificateExpired", "PodCertificate expired".into());
    }

    /// Follows the wall clock, by which certificates expire.
    async fn sleep_until(&self, epoch_seconds: i64) {
        while let Ok(left @ 1..) = u64::try_from(epoch_seconds - self.ctx.now().as_second()) {
            sleep(Duration::from_secs(left).min(MAX_WAIT)).await;
        }
    }

    fn warn(&self, pod: &Pod, reason: &str, message: String) {
        let recorder = &self.ctx.recorder;
        recorder.event(&pod.reference(), EventType::Warning, reason, message);
    }
}
