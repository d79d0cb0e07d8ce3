//! The requests to a driver, and the rules of its CSIDriver object. No IO.

use std::collections::BTreeMap;
use std::path::Path;

use client::View;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::storage::v1::CSIDriverSpec;
use node_base::spec::PodExt;

use super::error::StepError;
use super::proto::access_mode::Mode;
use super::proto::node_rpc::Type as Capability;
use super::proto::volume_capability::AccessType;
use super::proto::{self, NodePublishVolumeRequest, NodeStageVolumeRequest, VolumeCapability};
use super::source::Source;
use crate::volumes::plan::fs_group;

const KEY_PREFIX: &str = "csi.storage.k8s.io/";
const TOKENS_KEY: &str = "csi.storage.k8s.io/serviceAccount.tokens";

pub(super) type Strings = BTreeMap<String, String>;

/// A pod's use of a volume through a driver.
pub(super) struct Mount<'a> {
    pub(super) pod: &'a Pod,
    pub(super) source: &'a Source,
    pub(super) capabilities: &'a [Capability],
}

impl Mount<'_> {
    pub(super) fn stage(
        &self,
        path: &Path,
        publish_context: Strings,
        secrets: Strings,
    ) -> NodeStageVolumeRequest {
        let csi = &self.source.csi;
        NodeStageVolumeRequest {
            volume_id: csi.volume_handle.clone(),
            publish_context,
            staging_target_path: text(path),
            volume_capability: Some(self.capability()),
            secrets,
            volume_context: csi.volume_attributes.clone().unwrap_or_default(),
        }
    }

    /// The request without its paths and publish context. Drivers trust the pod's identity, so it
    /// overrides the user's attributes.
    pub(super) fn publish(
        &self,
        settings: &CSIDriverSpec,
        mut secrets: Strings,
        tokens: Option<String>,
    ) -> NodePublishVolumeRequest {
        let Self { pod, source, .. } = *self;
        let mut context = source.csi.volume_attributes.clone().unwrap_or_default();
        if settings.pod_info_on_mount == Some(true) {
            let account = pod.pod_spec().service_account_name.as_deref();
            let info = [
                ("pod.name", pod.name()),
                ("pod.namespace", pod.namespace()),
                ("pod.uid", pod.uid()),
                ("serviceAccount.name", account.unwrap_or_default()),
                ("ephemeral", if source.is_inline { "true" } else { "false" }),
            ];
            context
                .extend(info.map(|(key, value)| (format!("{KEY_PREFIX}{key}"), value.to_string())));
        }
        let carrier = match settings.service_account_token_in_secrets {
            Some(true) => &mut secrets,
            _ => &mut context,
        };
        carrier.extend(tokens.map(|tokens| (TOKENS_KEY.to_string(), tokens)));
        NodePublishVolumeRequest {
            volume_id: source.csi.volume_handle.clone(),
            volume_capability: Some(self.capability()),
            readonly: source.is_read_only,
            secrets,
            volume_context: context,
            ..Default::default()
        }
    }

    pub(super) fn capability(&self) -> VolumeCapability {
        let source = self.source;
        let counts_writers = self
            .capabilities
            .contains(&Capability::SingleNodeMultiWriter);
        let mode = match source.access_modes.first().map(String::as_str) {
            Some("ReadOnlyMany") => Mode::MultiNodeReaderOnly,
            Some("ReadWriteMany") => Mode::MultiNodeMultiWriter,
            Some("ReadWriteOncePod") if counts_writers => Mode::SingleNodeSingleWriter,
            _ if counts_writers => Mode::SingleNodeMultiWriter,
            _ => Mode::SingleNodeWriter,
        };
        let group = fs_group(self.pod).filter(|_| self.delegates_group());
        VolumeCapability {
            access_type: Some(match source.is_block {
                true => AccessType::Block(proto::Empty {}),
                false => AccessType::Mount(proto::MountVolume {
                    fs_type: source.csi.fs_type.clone().unwrap_or_default(),
                    mount_flags: source.mount_options.clone(),
                    volume_mount_group: group.map(|id| id.to_string()).unwrap_or_default(),
                }),
            }),
            access_mode: Some(proto::AccessMode { mode: mode.into() }),
        }
    }

    /// The fsGroup, if the agent must apply it to the files.
    pub(super) fn group_to_apply(&self, settings: &CSIDriverSpec) -> Option<u32> {
        let source = self.source;
        let is_allowed = match settings.fs_group_policy.as_deref() {
            Some("None") => false,
            Some("File") => true,
            _ => {
                source
                    .csi
                    .fs_type
                    .as_ref()
                    .is_some_and(|name| !name.is_empty())
                    && (source.has_mode("ReadWriteOnce") || source.has_mode("ReadWriteOncePod"))
            }
        };
        let is_exempt = source.is_block || source.is_read_only || self.delegates_group();
        fs_group(self.pod).filter(|_| is_allowed && !is_exempt)
    }

    fn delegates_group(&self) -> bool {
        self.capabilities.contains(&Capability::VolumeMountGroup)
    }
}

/// Any pod author chooses the attributes of an inline volume, so a driver must opt in to them.
pub(super) fn check_lifecycle(settings: &CSIDriverSpec, source: &Source) -> Result<(), StepError> {
    let mode = source.lifecycle_mode();
    let listed = settings
        .volume_lifecycle_modes
        .as_deref()
        .unwrap_or_default();
    if listed.iter().any(|one| one == mode) || (listed.is_empty() && !source.is_inline) {
        return Ok(());
    }
    let driver = source.csi.driver.clone();
    Err(StepError::LifecycleMode { mode, driver })
}

pub(super) fn text(path: &Path) -> String {
    path.to_string_lossy().into()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::volumes::tests::{object, pod};

    fn source(mode: &str, fs_type: &str) -> Source {
        let mut source = Source {
            access_modes: vec![mode.into()],
            ..Source::default()
        };
        source.csi.fs_type = Some(fs_type.into());
        source
    }

    fn with<T>(source: &Source, capabilities: &[Capability], read: impl Fn(Mount<'_>) -> T) -> T {
        let pod = &pod(json!({ "securityContext": { "fsGroup": 7 } }));
        read(Mount {
            pod,
            source,
            capabilities,
        })
    }

    #[test]
    fn single_node_modes_depend_on_the_driver() {
        let counting = &[Capability::SingleNodeMultiWriter][..];
        for (mode, capabilities, expected) in [
            ("ReadWriteOnce", counting, Mode::SingleNodeMultiWriter),
            ("ReadWriteOncePod", counting, Mode::SingleNodeSingleWriter),
            ("ReadWriteOncePod", &[][..], Mode::SingleNodeWriter),
            ("ReadOnlyMany", counting, Mode::MultiNodeReaderOnly),
        ] {
            let capability = with(&source(mode, ""), capabilities, |one| one.capability());
            assert_eq!(capability.access_mode.unwrap().mode(), expected);
        }
    }

    #[test]
    fn fs_group_follows_the_policy() {
        let group = |policy: Option<&str>, source: &Source, capabilities: &[Capability]| {
            let settings = object(json!({ "fsGroupPolicy": policy }));
            with(source, capabilities, |one| one.group_to_apply(&settings))
        };
        let (mut disk, share) = (
            source("ReadWriteOnce", "ext4"),
            source("ReadWriteMany", "nfs"),
        );
        assert_eq!(group(None, &disk, &[]), Some(7));
        assert_eq!(group(None, &source("ReadWriteOnce", ""), &[]), None);
        assert_eq!(group(None, &share, &[]), None);
        assert_eq!(group(Some("File"), &share, &[]), Some(7));
        assert_eq!(group(Some("None"), &disk, &[]), None);
        assert_eq!(
            group(Some("File"), &disk, &[Capability::VolumeMountGroup]),
            None
        );
        disk.is_read_only = true;
        assert_eq!(group(Some("File"), &disk, &[]), None);
    }

    #[test]
    fn attributes_cannot_forge_the_pod_and_tokens_go_to_one_place() {
        let (mut source, key) = (Source::default(), "csi.storage.k8s.io/pod.namespace");
        source.csi.volume_attributes = object(json!({ key: "kube-system" }));
        for in_secrets in [false, true] {
            let settings = object(
                json!({ "podInfoOnMount": true, "serviceAccountTokenInSecrets": in_secrets }),
            );
            let request = with(&source, &[], |one| {
                one.publish(&settings, Strings::new(), Some("{}".into()))
            });
            assert_eq!(request.volume_context[key], "web");
            assert_eq!(request.secrets.contains_key(TOKENS_KEY), in_secrets);
            assert_eq!(request.volume_context.contains_key(TOKENS_KEY), !in_secrets);
        }
    }

    #[test]
    fn inline_volumes_need_the_ephemeral_mode() {
        let allows = |modes: &[&str], is_inline| {
            let source = Source {
                is_inline,
                ..Source::default()
            };
            check_lifecycle(&object(json!({ "volumeLifecycleModes": modes })), &source).is_ok()
        };
        assert!(allows(&[], false) && allows(&["Ephemeral"], true));
        assert!(!allows(&[], true) && !allows(&["Ephemeral"], false));
    }
}
