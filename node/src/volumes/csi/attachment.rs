//! The node's half of the handshake with the attach/detach controller.
//!
//! The controller takes a volume out of `volumesAttached` before it detaches it, and does neither
//! while the volume is in `volumesInUse`. So a volume is safe to mount once a Node that is no older
//! than our write has it in both lists.

use std::collections::BTreeMap;
use std::time::Duration;

use client::View;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::{CSIDriverSpec, VolumeAttachment};
use kube::Api;
use node_base::context::Context;
use tokio::time::Instant;

use super::error::AttachError;
use super::source::VolumeId;
use crate::heartbeat::own_node;
use crate::volumes::{Cause, requests};

/// A slot may be about to become free, or the error may be from the volume's previous pod.
const LIMIT_GRACE: Duration = Duration::from_secs(15);

/// A volume's entry in `volumesInUse`.
pub(super) struct Handshake {
    volume: VolumeId,
    generation: u64,
    started: Instant,
}

pub(super) struct Attachment {
    pub(super) uid: String,
    pub(super) publish_context: BTreeMap<String, String>,
}

impl Handshake {
    pub(super) fn start(ctx: &Context, volume: &VolumeId) -> Self {
        Self {
            volume: volume.clone(),
            generation: ctx.volumes_in_use.set(&volume.unique_name(), true),
            started: Instant::now(),
        }
    }

    /// Does not wait for the attachment.
    pub(super) async fn verify(
        &self,
        ctx: &Context,
        settings: &CSIDriverSpec,
    ) -> Result<Attachment, AttachError> {
        let name = self.volume.attachment_name(&ctx.config.name);
        if self.is_listed_as_attached(ctx)? {
            return usable(fetch(ctx, &name).await?);
        }
        if settings.node_allocatable_update_period_seconds.is_some()
            && self.started.elapsed() >= LIMIT_GRACE
            && fetch(ctx, &name).await.is_ok_and(is_over_limit)
        {
            return Err(AttachError::LimitExceeded);
        }
        Err(AttachError::NotAttached(name))
    }

    fn is_listed_as_attached(&self, ctx: &Context) -> Result<bool, AttachError> {
        let report = ctx.volumes_in_use.reports().borrow().clone();
        let report = report.filter(|report| report.generation >= self.generation);
        let written = report.ok_or(AttachError::NotInUse)?.node;
        let watched = own_node(ctx).get("", &ctx.config.name);
        let newer = watched.filter(|node| node.version() > written.version());
        is_attached(&newer.unwrap_or(written), &self.volume.unique_name())
    }
}

/// Nodes may not watch VolumeAttachments.
async fn fetch(ctx: &Context, name: &str) -> Result<VolumeAttachment, Cause> {
    let attachments = Api::<VolumeAttachment>::all(ctx.client.clone());
    requests::fetch(ctx, "VolumeAttachment", || attachments.get(name)).await
}

fn is_attached(node: &Node, volume: &str) -> Result<bool, AttachError> {
    let status = node.status.as_ref().ok_or(AttachError::NotInUse)?;
    if !status
        .volumes_in_use
        .iter()
        .flatten()
        .any(|one| one == volume)
    {
        return Err(AttachError::NotInUse);
    }
    let mut attached = status.volumes_attached.iter().flatten();
    Ok(attached.any(|one| one.name == volume))
}

fn usable(attachment: VolumeAttachment) -> Result<Attachment, AttachError> {
    let (name, uid) = (attachment.name().into(), attachment.uid().into());
    if attachment.is_deleted() {
        return Err(AttachError::Detaching(name));
    }
    let status = attachment.status.filter(|status| status.attached);
    let status = status.ok_or(AttachError::NotAttached(name))?;
    Ok(Attachment {
        uid,
        publish_context: status.attachment_metadata.unwrap_or_default(),
    })
}

fn is_over_limit(attachment: VolumeAttachment) -> bool {
    let status = attachment.status.filter(|status| !status.attached);
    let code = status.and_then(|status| status.attach_error?.error_code);
    code == Some(tonic::Code::ResourceExhausted as i32)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::volumes::tests::object;

    #[test]
    fn the_node_must_have_the_volume_in_both_lists() {
        let check = |in_use: &str, attached: &str| {
            let attached = json!([{ "name": attached, "devicePath": "" }]);
            let status = json!({ "volumesInUse": [in_use], "volumesAttached": attached });
            is_attached(&object(json!({ "status": status })), "v").ok()
        };
        assert_eq!(check("v", "v"), Some(true));
        assert_eq!(check("v", "other"), Some(false));
        assert_eq!(check("other", "v"), None);
    }

    #[test]
    fn an_attachment_must_be_complete_and_not_deleted() {
        let check = |metadata: Value, is_attached: bool| {
            let status = json!({ "attached": is_attached, "attachmentMetadata": { "lun": "3" } });
            usable(object(json!({ "metadata": metadata, "status": status })))
        };
        assert_eq!(check(json!({}), true).unwrap().publish_context["lun"], "3");
        assert!(matches!(
            check(json!({}), false),
            Err(AttachError::NotAttached(_))
        ));
        let deleted = json!({ "deletionTimestamp": "2026-01-01T00:00:00Z" });
        assert!(matches!(
            check(deleted, true),
            Err(AttachError::Detaching(_))
        ));
    }
}
