//! A pod's CSI volume in one form, whether it is a claim, an inline volume or an in-tree cloud disk.

use client::View;
use client::in_tree::{InTree, Plugin, Sources};
use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, PersistentVolume, Pod, SecretReference, Volume, VolumeNodeAffinity,
};
use node_base::paths::sha256;
use serde::{Deserialize, Serialize};

use crate::volumes::Cause;
use crate::volumes::plan::{file_name, used_volumes};

/// The identity of a volume. Several PersistentVolumes can have the same.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct VolumeId {
    pub(super) driver: String,
    pub(super) handle: String,
}

/// Part of the stored record. It names Secrets, and holds none.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::volumes) struct Source {
    /// The name of the PersistentVolume, or of an inline volume in its pod.
    pub(super) name: String,
    pub(super) claim: Option<String>,
    pub(super) csi: CSIPersistentVolumeSource,
    pub(super) access_modes: Vec<String>,
    pub(super) mount_options: Vec<String>,
    pub(super) is_block: bool,
    pub(super) is_read_only: bool,
    /// The lifecycle mode `Ephemeral`: neither attached nor staged.
    pub(super) is_inline: bool,
    /// Translated from an in-tree plugin.
    pub(super) is_migrated: bool,
    /// Rebuilt from `vol_data.json`, which is enough only for an undo.
    pub(super) is_partial: bool,
}

impl VolumeId {
    /// The name in the Node's status.
    pub(super) fn unique_name(&self) -> String {
        format!("kubernetes.io/csi/{}^{}", self.driver, self.handle)
    }

    pub(super) fn attachment_name(&self, node: &str) -> String {
        let Self { driver, handle } = self;
        format!("csi-{}", sha256(&format!("{handle}{driver}{node}")))
    }
}

impl Source {
    /// `None` unless the [translated](translate) volume has a CSI source.
    pub(in crate::volumes) fn of_claim(
        pod: &Pod,
        claim: &str,
        volume: &PersistentVolume,
    ) -> Option<Self> {
        // Volumes of a pod that name one claim share a publication.
        let uses: Vec<_> = used_volumes(pod)
            .into_iter()
            .filter_map(|one| one.persistent_volume_claim.as_ref())
            .filter(|one| one.claim_name == claim)
            .collect();
        Some(Self {
            claim: Some(claim.into()),
            is_read_only: !uses.is_empty() && uses.iter().all(|one| one.read_only == Some(true)),
            is_migrated: in_tree(&volume.spec).is_some(),
            ..Self::persistent(volume)?
        })
    }

    /// `None` unless the pod's volume has a CSI or an in-tree source.
    pub(in crate::volumes) fn of_pod(pod: &Pod, volume: &Volume) -> Result<Option<Self>, Cause> {
        if let Some(in_tree) = in_tree(volume) {
            let translated = in_tree.inline(pod.namespace(), &volume.name);
            let source = Self::persistent(&translated.map_err(Cause::Invalid)?);
            return Ok(source.map(|source| Self {
                is_read_only: source.csi.read_only == Some(true),
                is_migrated: true,
                ..source
            }));
        }
        let Some(inline) = volume.csi.clone() else {
            return Ok(None);
        };
        let secret = inline.node_publish_secret_ref.map(|one| SecretReference {
            name: Some(one.name),
            namespace: Some(pod.namespace().into()),
        });
        let hash = sha256(&format!("{}{}", pod.uid(), volume.name));
        Ok(Some(Self {
            name: volume.name.clone(),
            csi: CSIPersistentVolumeSource {
                driver: inline.driver,
                volume_handle: format!("csi-{hash}"),
                fs_type: inline.fs_type,
                volume_attributes: inline.volume_attributes,
                node_publish_secret_ref: secret,
                ..Default::default()
            },
            access_modes: vec!["ReadWriteOnce".into()],
            is_read_only: inline.read_only == Some(true),
            is_inline: true,
            ..Default::default()
        }))
    }

    fn persistent(volume: &PersistentVolume) -> Option<Self> {
        let spec = volume.spec.as_ref()?;
        Some(Self {
            // The name of a translated inline volume can be a URL.
            name: volume.name().replace('/', "~"),
            csi: spec.csi.clone()?,
            access_modes: spec.access_modes.clone().unwrap_or_default(),
            mount_options: spec.mount_options.clone().unwrap_or_default(),
            is_block: spec.volume_mode.as_deref() == Some("Block"),
            ..Default::default()
        })
    }

    /// Both names become parts of paths.
    pub(super) fn validate(&self) -> Result<(), Cause> {
        file_name(&self.name)?;
        file_name(&self.csi.driver).map(drop)
    }

    pub(super) fn volume(&self) -> VolumeId {
        VolumeId {
            driver: self.csi.driver.clone(),
            handle: self.csi.volume_handle.clone(),
        }
    }

    pub(super) fn has_mode(&self, mode: &str) -> bool {
        self.access_modes.iter().any(|one| one == mode)
    }

    pub(super) fn lifecycle_mode(&self) -> &'static str {
        match self.is_inline {
            true => "Ephemeral",
            false => "Persistent",
        }
    }
}

/// Gives the volume of an in-tree cloud plugin the CSI source and node affinity of its driver.
pub(in crate::volumes) fn translate(
    mut volume: PersistentVolume,
) -> Result<PersistentVolume, Cause> {
    let (Some(in_tree), Some(spec)) = (in_tree(&volume.spec), &mut volume.spec) else {
        return Ok(volume);
    };
    let metadata = &volume.metadata;
    let claim = spec.claim_ref.as_ref();
    let namespace = claim.and_then(|claim| claim.namespace.as_deref());
    spec.csi = Some(
        in_tree
            .persistent(metadata, namespace)
            .map_err(Cause::Invalid)?,
    );
    let required = spec.node_affinity.take().and_then(|one| one.required);
    let required = in_tree.affinity(metadata.labels.as_ref(), required.as_ref());
    spec.node_affinity = Some(VolumeNodeAffinity { required });
    // The in-tree plugin accepted modes that the disks never had, and the driver rejects.
    let mut modes = spec.access_modes.iter().flatten();
    if in_tree.plugin == Plugin::GcePersistentDisk
        && modes.any(|mode| mode == "ReadWriteMany" || mode == "ReadWriteOnce")
    {
        spec.access_modes = Some(vec!["ReadWriteOnce".into()]);
    }
    Ok(volume)
}

fn in_tree(spec: &impl Serialize) -> Option<InTree> {
    let sources: Sources = client::from_value(serde_json::to_value(spec).ok()?).ok()?;
    sources.found()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::volumes::tests::{object, pod};

    fn claimed(pod: &Pod, spec: Value) -> Option<Source> {
        let volume = object(json!({ "metadata": { "name": "pv" }, "spec": spec }));
        Source::of_claim(pod, "data", &translate(volume).unwrap())
    }

    #[test]
    fn in_tree_volumes_go_to_their_drivers() {
        let of = |spec| claimed(&pod(json!({})), spec);
        assert_eq!(of(json!({ "hostPath": { "path": "/" } })), None);
        let disk =
            json!({ "gcePersistentDisk": { "pdName": "d" }, "accessModes": ["ReadWriteMany"] });
        let disk = of(disk).unwrap();
        assert_eq!(disk.csi.driver, "pd.csi.storage.gke.io");
        assert_eq!(disk.access_modes, ["ReadWriteOnce"]);
        assert!(disk.is_migrated);
        let share = json!({ "shareName": "s", "secretName": "key", "secretNamespace": "keys" });
        let share = of(json!({ "azureFile": share, "claimRef": { "namespace": "web" } })).unwrap();
        assert_eq!(share.csi.volume_handle, "#key#s#pv#keys");
        assert_eq!(
            json!(share.csi.node_stage_secret_ref),
            json!({ "namespace": "keys", "name": "key" })
        );
        let inline =
            json!({ "name": "v", "azureDisk": { "diskName": "d", "diskURI": "/disks/d" } });
        let inline = Source::of_pod(&pod(json!({})), &object(inline));
        let inline = inline.unwrap().unwrap();
        assert_eq!((&*inline.name, inline.is_inline), ("~disks~d", false));
    }

    #[test]
    fn a_claim_is_published_read_only_if_no_volume_of_the_pod_writes() {
        for second in [true, false] {
            let volume = |name: &str, is_read_only: bool| {
                let claim = json!({ "claimName": "data", "readOnly": is_read_only });
                json!({ "name": name, "persistentVolumeClaim": claim })
            };
            let mounts = ["a", "b"].map(|name| json!({ "name": name, "mountPath": name }));
            let pod = pod(json!({
                "containers": [{ "name": "c", "volumeMounts": mounts }],
                "volumes": [volume("a", true), volume("b", second)],
            }));
            let spec = json!({ "csi": { "driver": "d", "volumeHandle": "h" } });
            assert_eq!(claimed(&pod, spec).unwrap().is_read_only, second);
        }
    }
}
