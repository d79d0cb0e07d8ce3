//! Container images: pull policies, credentials, back-off and garbage collection.
//!
//! `reference`, `credentials`, `access`, `backoff` and `usage` hold the rules; `pull` and `gc` call
//! the runtime; `providers` runs the credential providers.

mod access;
mod backoff;
mod credentials;
mod gc;
mod providers;
mod pull;
#[cfg(test)]
mod tests;
mod usage;

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::image::Reference;
use api::values::go::quote;
use client::EventType;
use k8s_openapi::api::core::v1::{ObjectReference, Pod, Secret};
use node_base::checkpoint::Checkpoint;
use node_base::context::Context;
use node_base::pod_table::PodTable;
use seams::lock;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use crate::keyed_semaphore::KeyedSemaphore;
use crate::runtime::{Capabilities, Runtime, cri};
use access::PullRecords;
use backoff::PullBackoff;
use providers::Providers;
pub use providers::{CredentialProviders, CredentialProvidersError};
use usage::Usage;

/// A slow registry holds a slot for up to an hour. Even two namespaces leave slots for others.
const MAX_NAMESPACE_PULLS: usize = 5;
/// Of one namespace, so that a hung registry leaves it slots for the others.
const MAX_REGISTRY_PULLS: usize = 3;
/// The delay after errors that have no back-off: a retry costs one local call at most.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// An image that a container or an image volume needs.
pub(crate) struct ImageRequest<'a> {
    pub(crate) pod: &'a Pod,
    /// The subject of events.
    pub(crate) subject: ObjectReference,
    pub(crate) image: &'a str,
    /// `Always`, `IfNotPresent` or `Never`.
    pub(crate) policy: &'a str,
    /// The pod's image pull Secrets.
    pub(crate) secrets: &'a [Arc<Secret>],
    pub(crate) sandbox: &'a cri::PodSandboxConfig,
    /// The pod's runtime handler.
    pub(crate) handler: &'a str,
}

impl ImageRequest<'_> {
    fn spec(&self, image: &str) -> cri::ImageSpec {
        cri::ImageSpec {
            image: image.into(),
            annotations: self.pod.metadata.annotations.clone().unwrap_or_default(),
            user_specified_image: self.image.into(),
            runtime_handler: self.handler.into(),
            ..Default::default()
        }
    }
}

/// Why an image is not available: the reason and message of a waiting container.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct ImageError {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    /// The time after which another call can have a different result.
    pub(crate) retry_after: Duration,
}

/// The image manager. Clones share its state.
#[derive(Clone)]
pub(crate) struct Images {
    ctx: Context,
    runtime: Arc<dyn Runtime>,
    capabilities: Arc<Capabilities>,
    pods: PodTable,
    state: Arc<State>,
}

struct State {
    docker_configs: Vec<PathBuf>,
    providers: Providers,
    slots: Semaphore,
    namespace_slots: KeyedSemaphore,
    /// By namespace and registry.
    registry_slots: KeyedSemaphore,
    /// By namespace and image.
    replica_locks: KeyedSemaphore,
    image_locks: KeyedSemaphore,
    backoff: Mutex<PullBackoff>,
    usage: Mutex<Usage>,
    records: Checkpoint<PullRecords>,
    /// A pull is about to record an intent.
    new_intent: Notify,
}

impl State {
    fn new(
        ctx: &Context,
        docker_configs: Vec<PathBuf>,
        providers: CredentialProviders,
    ) -> Arc<Self> {
        Arc::new(Self {
            docker_configs,
            providers: Providers::new(ctx, providers),
            slots: Semaphore::new(ctx.config.max_parallel_pulls as usize),
            namespace_slots: KeyedSemaphore::default(),
            registry_slots: KeyedSemaphore::default(),
            replica_locks: KeyedSemaphore::default(),
            image_locks: KeyedSemaphore::default(),
            backoff: Mutex::default(),
            usage: Mutex::new(Usage::new(&ctx.config)),
            new_intent: Notify::new(),
            records: Checkpoint::new(ctx, "image-pulls"),
        })
    }
}

impl Images {
    /// Starts garbage collection.
    pub(crate) fn new(
        ctx: &Context,
        runtime: Arc<dyn Runtime>,
        capabilities: Arc<Capabilities>,
        pods: PodTable,
        providers: CredentialProviders,
    ) -> Self {
        let images = Self {
            ctx: ctx.clone(),
            runtime,
            capabilities,
            pods,
            state: State::new(
                ctx,
                credentials::node_config_paths(&ctx.config.root_dir),
                providers,
            ),
        };
        ctx.keep(gc::COLLECTION, |evidence| images.clone().run_gc(evidence));
        ctx.keep(gc::PRUNING, |evidence| {
            images.clone().prune_intents(evidence)
        });
        images
    }

    /// Returns the image, pulling it if the policy requires that. Dropping the future cancels the
    /// pull.
    pub(crate) async fn ensure(&self, request: ImageRequest<'_>) -> Result<cri::Image, ImageError> {
        let name = quote(request.image);
        let reference = Reference::parse(request.image).map_err(|error| {
            let message = format!(
                "Failed to apply default image tag {name}: couldn't parse image name {name}: {error}"
            );
            self.fail(&request, "InspectFailed", "InvalidImageName", message)
        })?;
        let image = match self.find_present(&request, &reference).await? {
            Some(image) => image,
            None if request.policy == "Never" => {
                let message =
                    format!("Container image {name} is not present with pull policy of Never");
                let reason = "ErrImageNeverPull";
                return Err(self.fail(&request, reason, reason, message));
            }
            None => {
                let span =
                    spans::Span::child("pull image").with("container.image.name", request.image);
                span.run(self.pull(&request, &reference)).await?
            }
        };
        lock(&self.state.usage).touch(&image.id, self.now());
        Ok(image)
    }

    /// Drops the back-off and the tokens of a pod that is gone.
    pub(crate) fn forget(&self, uid: &str) {
        lock(&self.state.backoff).forget(uid);
        self.state.providers.accounts.forget(uid);
    }

    /// The image, if it is on the node and the pod may use it without a pull.
    async fn find_present(
        &self,
        request: &ImageRequest<'_>,
        reference: &Reference,
    ) -> Result<Option<cri::Image>, ImageError> {
        if request.policy == "Always" && !reference.is_local_only() {
            return Ok(None);
        }
        let name = quote(request.image);
        let failed = |error: String| {
            let message = format!("Failed to inspect image {name}: {error}");
            self.fail(request, "InspectFailed", "ImageInspectError", message)
        };
        let spec = request.spec(&reference.with_default_tag);
        let status = self.runtime.image_status(spec).await;
        let Some(image) = status.map_err(|error| failed(error.to_string()))? else {
            return Ok(None);
        };
        let (found, repository) = (image.clone(), reference.repository.clone());
        let credentials = self.pod_credentials(request, reference);
        let records = &self.state.records;
        let access = records.update(move |records| {
            (
                records.allows(&found, &repository, &credentials),
                records.service_accounts(&found.id, &repository),
            )
        });
        let (mut is_allowed, accounts) = access.await.map_err(|error| failed(error.to_string()))?;
        if !is_allowed && !accounts.is_empty() {
            let own = self.state.providers.accounts.uid(request.pod).await;
            let own = own.map_err(|error| failed(error.to_string()))?;
            is_allowed = own.is_some_and(|uid| accounts.contains(&uid));
        }
        if !is_allowed {
            return Ok(None);
        }
        let message = format!(
            "Container image {name} already present on machine and can be accessed by the pod"
        );
        self.event(request, EventType::Normal, "Pulled", message);
        Ok(Some(image))
    }

    fn fail(
        &self,
        request: &ImageRequest<'_>,
        event: &str,
        reason: &'static str,
        message: String,
    ) -> ImageError {
        self.event(request, EventType::Warning, event, message.clone());
        ImageError {
            reason,
            message,
            retry_after: RETRY_DELAY,
        }
    }

    fn event(&self, request: &ImageRequest<'_>, kind: EventType, reason: &str, message: String) {
        let recorder = &self.ctx.recorder;
        recorder.event(&request.subject, kind, reason, message);
    }

    fn now(&self) -> Instant {
        self.ctx.seams.clock.now()
    }
}
