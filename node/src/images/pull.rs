//! One image pull: back-off, queueing, the credentials in turn, and the record of which one worked.

use std::time::Duration;

use api::image::Reference;
use api::values::duration;
use api::values::go::quote;
use client::{EventType, View};
use seams::lock;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use tracing::warn;

use super::credentials::{Credential, Keyring, Owner};
use super::{ImageError, ImageRequest, Images, MAX_NAMESPACE_PULLS, MAX_REGISTRY_PULLS};
use crate::runtime::cri;

/// Frees the slot of a stalled pull; containerd 1.6 has no progress timeout of its own.
const PULL_TIMEOUT: Duration = Duration::from_secs(3600);
/// The time for which a failed pull is reported as such, before it becomes `ImagePullBackOff`.
const FAILURE_VISIBLE_FOR: Duration = Duration::from_secs(2);
/// Each credential costs a request to the registry while the pull holds a slot.
const MAX_POD_CREDENTIALS: usize = 32;
/// Errors that CRI defines. A runtime puts them first in its message, and they become the reason.
const CRI_REASONS: [&str; 2] = ["RegistryUnavailable", "SignatureValidationFailed"];

impl Images {
    pub(super) async fn pull(
        &self,
        request: &ImageRequest<'_>,
        reference: &Reference,
    ) -> Result<cri::Image, ImageError> {
        self.check_backoff(request)?;
        let (uid, name) = (request.pod.uid(), quote(request.image));
        self.event(
            request,
            EventType::Normal,
            "Pulling",
            format!("Pulling image {name}"),
        );

        let queued = self.now();
        // Before any lock or slot, so that a hung provider delays only its own images.
        let provided = self
            .state
            .providers
            .lookup(request.pod, &reference.repository)
            .await;
        let _turn = self.lock_image(request.pod.namespace(), reference).await;
        if let Some(image) = self.find_present(request, reference).await? {
            return Ok(image);
        }
        // The semaphore is never closed.
        let _slot = self.state.slots.acquire().await;
        let started = self.now();
        match self
            .pull_and_record(request, reference, provided.credentials)
            .await
        {
            Ok(image) => {
                lock(&self.state.backoff).reset(uid, request.image);
                let [pulling, total] = [started, queued].map(|since| in_millis(self.now() - since));
                let message = format!(
                    "Successfully pulled image {name} in {pulling} ({total} including waiting). \
                     Image size: {} bytes.",
                    image.size
                );
                self.event(request, EventType::Normal, "Pulled", message);
                Ok(image)
            }
            Err(message) => {
                let message = [vec![message], provided.failures].concat().join("; ");
                let event = format!("Failed to pull image {name}: {message}");
                self.event(request, EventType::Warning, "Failed", event);
                let known = CRI_REASONS.into_iter().find(|one| message.starts_with(one));
                let reason = known.unwrap_or("ErrImagePull");
                let cause = format!("{reason}: {message}");
                lock(&self.state.backoff).fail(uid, request.image, cause, self.now());
                Err(ImageError {
                    reason,
                    message,
                    retry_after: FAILURE_VISIBLE_FOR,
                })
            }
        }
    }

    fn check_backoff(&self, request: &ImageRequest<'_>) -> Result<(), ImageError> {
        let (uid, image) = (request.pod.uid(), request.image);
        let remaining = lock(&self.state.backoff).remaining(uid, image, self.now());
        let Some((retry_after, cause)) = remaining else {
            return Ok(());
        };
        let message = format!("Back-off pulling image {}", quote(image));
        self.event(request, EventType::Normal, "BackOff", message.clone());
        Err(ImageError {
            reason: "ImagePullBackOff",
            message: format!("{message}: {cause}"),
            retry_after,
        })
    }

    /// Serializes the pulls of one image, so that the replicas of a large one take a single slot.
    ///
    /// The namespace's slot comes before the image's lock, so that a namespace that waits for its own stalled pulls
    /// keeps nobody else from an image.
    async fn lock_image(
        &self,
        namespace: &str,
        reference: &Reference,
    ) -> [OwnedSemaphorePermit; 4] {
        let state = &self.state;
        let image = reference.normalized();
        let replicas = format!("{namespace}/{image}");
        let host = reference.repository.split('/').next().unwrap_or_default();
        let registry = format!("{namespace}/{host}");
        [
            state.replica_locks.acquire(&replicas, 1).await,
            state
                .registry_slots
                .acquire(&registry, MAX_REGISTRY_PULLS)
                .await,
            state
                .namespace_slots
                .acquire(namespace, MAX_NAMESPACE_PULLS)
                .await,
            state.image_locks.acquire(&image, 1).await,
        ]
    }

    async fn pull_and_record(
        &self,
        request: &ImageRequest<'_>,
        reference: &Reference,
        provided: Vec<Credential>,
    ) -> Result<cri::Image, String> {
        let records = &self.state.records;
        let mut credentials = self.pod_credentials(request, reference);
        credentials.extend(self.node_credentials(reference).await);
        credentials.extend(provided);
        let may_be_private = credentials.iter().any(|one| one.owner != Owner::Node);
        if may_be_private {
            let present = self.runtime.list_images().await;
            let present = present.map_err(|error| error.to_string())?;
            let reference = reference.clone();
            self.state.new_intent.notify_one();
            let begun = records.update(move |records| records.begin_pull(&reference, &present));
            let begun = begun.await;
            begun.map_err(|error| format!("cannot record the pull: {error}"))?;
        }

        // Only a refused pull or a known image ID settles the intent.
        let pulled = self.try_credentials(request, reference, credentials);
        let pulled = timeout(PULL_TIMEOUT, pulled).await;
        let pulled = pulled.map_err(|_| format!("timed out after {}", in_millis(PULL_TIMEOUT)))?;
        let (result, grant) = match pulled {
            Ok((image_ref, credential)) => {
                let status = self.runtime.image_status(request.spec(&image_ref)).await;
                let image = status.map_err(|error| error.to_string())?;
                let image = image.ok_or("the image is not present after the pull")?;
                let grant = (image.id.clone(), credential);
                (Ok(image), Some(grant))
            }
            Err(message) => (Err(message), None),
        };
        let reference = reference.clone();
        let recorded = records.update(move |records| {
            if may_be_private {
                records.end_pull(&reference);
            }
            if let Some((id, credential)) = grant {
                records.grant(&id, &reference.repository, credential.as_ref());
            }
        });
        if let Err(error) = recorded.await {
            warn!(image = request.image, %error, "cannot record an image pull");
        }
        result
    }

    /// Returns the runtime's reference to the image and the credential that worked. The pull is
    /// anonymous only if there are no credentials.
    async fn try_credentials(
        &self,
        request: &ImageRequest<'_>,
        reference: &Reference,
        credentials: Vec<Credential>,
    ) -> Result<(String, Option<Credential>), String> {
        let anonymous = credentials.is_empty().then_some(None);
        let attempts: Vec<_> = credentials.into_iter().map(Some).chain(anonymous).collect();
        let mut errors = Vec::new();
        for credential in attempts {
            let pull = cri::PullImageRequest {
                image: Some(request.spec(&reference.with_default_tag)),
                auth: credential.as_ref().map(Credential::auth),
                sandbox_config: Some(request.sandbox.clone()),
            };
            let message = match self.runtime.pull_image(pull).await {
                Ok(image_ref) => return Ok((image_ref, credential)),
                Err(error) if error.code == tonic::Code::Unknown => error.message,
                Err(error) => error.to_string(),
            };
            if !errors.contains(&message) {
                errors.push(message);
            }
        }
        Err(errors.join(", "))
    }

    /// The matching credentials of the pod's Secrets. An invalid Secret is reported and skipped.
    pub(super) fn pod_credentials(
        &self,
        request: &ImageRequest<'_>,
        reference: &Reference,
    ) -> Vec<Credential> {
        let mut keyring = Keyring::default();
        for secret in request.secrets {
            if let Err(error) = keyring.add_secret(secret) {
                let name = quote(secret.name());
                let message = format!("Unable to use image pull secret {name}: {error}");
                let reason = "FailedToRetrieveImagePullSecret";
                self.event(request, EventType::Warning, reason, message);
            }
        }
        let mut credentials = keyring.lookup(&reference.repository);
        credentials.truncate(MAX_POD_CREDENTIALS);
        credentials
    }

    async fn node_credentials(&self, reference: &Reference) -> Vec<Credential> {
        let paths = self.state.docker_configs.clone();
        match self.ctx.tasks.blocking(move || Keyring::read(&paths)).await {
            Ok(keyring) => keyring.lookup(&reference.repository),
            Err(error) => {
                warn!(%error, "cannot read the node's registry credentials; pulling without them");
                Vec::new()
            }
        }
    }
}

/// A duration in Go's notation, truncated to milliseconds.
fn in_millis(time: Duration) -> String {
    duration::format(i64::try_from(time.as_millis() * 1_000_000).unwrap_or(i64::MAX))
}
