//! The node's part of a volume expansion: `NodeExpandVolume`, and its outcome in the claim's status.
//!
//! The volume's worker runs it after a publish and then periodically, since nodes may not watch claims.

mod plan;

use client::{EventType, View};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{Patch, PatchParams};
use kube::{Api, Resource};
use node_base::context::Context;
use node_base::spec::PodExt;
use tonic::Code;

use super::client::is_final;
use super::proto::{CapacityRange, NodeExpandVolumeRequest, node_rpc};
use super::published::Published;
use super::{secrets, source};
use crate::grpc::CallError;
use crate::volumes::{Cause, requests};
use plan::{Report, State, Step};

/// The in-memory expansion state of one volume. Losing it only repeats a call.
#[derive(Default)]
pub(super) struct Expansion {
    size_bytes: Option<i64>,
    /// The driver has returned a final error since the last success.
    has_failed: bool,
    /// The driver has refused to expand the volume while it is in use.
    awaits_mount: bool,
}

impl Expansion {
    /// Expands the volume if its claim asks for that. With `is_mounting`, the caller reports the error.
    pub(super) async fn run(
        &mut self,
        ctx: &Context,
        volume: &Published,
        is_mounting: bool,
    ) -> Result<(), Cause> {
        self.awaits_mount &= !is_mounting;
        let is_possible =
            !self.awaits_mount && volume.client.supports(node_rpc::Type::ExpandVolume);
        let Some(name) = volume.claim.as_ref().filter(|_| is_possible) else {
            return Ok(());
        };
        let mut subject = Subject::fetch(ctx, volume, name).await?;
        let spec = subject.persistent.spec.as_ref();
        if spec.and_then(|one| one.claim_ref.as_ref()?.uid.as_deref()) != Some(subject.claim.uid())
        {
            return Err(Cause::Invalid(format!(
                "PV {} is not bound to PVC {name}",
                volume.volume_name
            )));
        }
        let capacity = plan::capacity(&subject.claim);
        let known = self.size_bytes.or(capacity.filter(|_| is_mounting));
        let Some(step) = plan::next(&subject.claim, &subject.persistent, known) else {
            self.size_bytes = known.or(capacity);
            return Ok(());
        };
        if volume.is_read_only {
            if is_mounting {
                subject.warn("FileSystemResizeFailed", "the pod's volume is read-only");
            }
            return Ok(());
        }
        let result = self.expand(&mut subject, &step).await;
        if !is_mounting && let Err(error) = &result {
            subject.warn("VolumeResizeFailed", &error.to_string());
        }
        result
    }

    async fn expand(&mut self, subject: &mut Subject<'_>, step: &Step) -> Result<(), Cause> {
        let size_bytes = plan::bytes(&step.size);
        let request = subject.request(size_bytes).await?;
        if step.state == State::Pending {
            subject.report(Report::Started).await?;
        }
        if let Err(error) = subject.volume.client.expand(request).await {
            return self.fail(subject, step, error).await;
        }
        (self.size_bytes, self.has_failed) = (Some(size_bytes), false);
        if step.state != State::Reported {
            subject.report(Report::Finished(&step.size)).await?;
        }
        let node = &subject.ctx.config.name;
        subject.event(
            EventType::Normal,
            "FileSystemResizeSuccessful",
            "succeeded",
            node,
        );
        Ok(())
    }

    async fn fail(
        &mut self,
        subject: &mut Subject<'_>,
        step: &Step,
        error: CallError,
    ) -> Result<(), Cause> {
        let message = &error.to_string();
        if is_final(&error) && matches!(step.state, State::Pending | State::InProgress) {
            // The resizer takes up a changed request only once the current one is infeasible.
            let is_outdated = plan::requested(&subject.claim) != Some(plan::bytes(&step.size));
            let is_infeasible = (self.has_failed && is_outdated)
                || matches!(
                    error.code,
                    Code::InvalidArgument | Code::OutOfRange | Code::NotFound
                );
            self.has_failed = true;
            if let Err(error) = subject
                .report(Report::Failed {
                    message,
                    is_infeasible,
                })
                .await
            {
                tracing::warn!(volume = subject.volume.volume_name, %error, "cannot report a failed expansion");
            }
        }
        if error.code != Code::FailedPrecondition {
            return Err(Cause::Invalid(message.clone()));
        }
        // The driver does not expand a volume in use. The pod can run with the old size.
        self.awaits_mount = true;
        subject.warn("VolumeResizeFailed", message);
        Ok(())
    }
}

/// A published volume with its current API objects.
struct Subject<'a> {
    ctx: &'a Context,
    volume: &'a Published,
    claims: Api<PersistentVolumeClaim>,
    claim: PersistentVolumeClaim,
    persistent: PersistentVolume,
}

impl<'a> Subject<'a> {
    async fn fetch(ctx: &'a Context, volume: &'a Published, claim: &str) -> Result<Self, Cause> {
        let claims =
            Api::<PersistentVolumeClaim>::namespaced(ctx.client.clone(), volume.pod.namespace());
        let volumes = Api::<PersistentVolume>::all(ctx.client.clone());
        // In this order: a grown PV beside an older claim would look like the work of an older resizer.
        let persistent = requests::fetch(ctx, "PV", || volumes.get(&volume.volume_name)).await?;
        let claim = requests::fetch(ctx, "PVC", || claims.get(claim)).await?;
        Ok(Self {
            ctx,
            volume,
            claims,
            claim,
            persistent,
        })
    }

    async fn request(&self, required_bytes: i64) -> Result<NodeExpandVolumeRequest, Cause> {
        let spec = source::translate(self.persistent.clone())?.spec;
        let secret = spec.and_then(|spec| spec.csi?.node_expand_secret_ref);
        let secrets = secrets::read(self.ctx, secret.as_ref()).await?;
        let staging = self.volume.staging_path.clone().unwrap_or_default();
        Ok(NodeExpandVolumeRequest {
            volume_id: self.volume.handle.clone(),
            volume_path: self.volume.path.to_string_lossy().into(),
            capacity_range: Some(CapacityRange {
                required_bytes,
                limit_bytes: 0,
            }),
            staging_target_path: staging.to_string_lossy().into(),
            volume_capability: Some(self.volume.capability.clone()),
            secrets,
        })
    }

    async fn report(&mut self, report: Report<'_>) -> Result<(), Cause> {
        let patch = Patch::Merge(plan::patch(&self.claim, &report, self.ctx.now()));
        let options = PatchParams::default();
        let write = || {
            self.claims
                .patch_status(self.claim.name(), &options, &patch)
        };
        let written = requests::fetch(self.ctx, "PVC", write).await;
        self.claim = written.map_err(|cause| match cause {
            Cause::Api { message, .. } => {
                Cause::Invalid(format!("cannot update the PVC's status: {message}"))
            }
            other => other,
        })?;
        Ok(())
    }

    fn warn(&self, reason: &str, cause: &str) {
        self.event(EventType::Warning, reason, "failed", &format!(": {cause}"));
    }

    fn event(&self, kind: EventType, reason: &str, outcome: &str, detail: &str) {
        let name = &self.volume.volume_name;
        let message =
            format!("MountVolume.NodeExpandVolume {outcome} for volume {name:?} {detail}");
        for object in [self.volume.pod.reference(), self.claim.object_ref(&())] {
            self.ctx
                .recorder
                .event(&object, kind, reason, message.clone());
        }
    }
}

#[cfg(test)]
mod tests;
