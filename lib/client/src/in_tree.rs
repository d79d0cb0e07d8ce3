//! Volumes of plugins that were part of Kubernetes once, in the words of the CSI drivers that took
//! them over.
//!
//! Pods and PersistentVolumes go on naming such plugins; whoever counts, places, attaches or enlarges
//! their volumes goes by the driver. Pure. It leaves to the caller which nodes have gone over.

mod handles;
mod topology;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, PersistentVolume, PersistentVolumeSpec, SecretReference,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Deserializer};

pub use api::in_tree::Plugin;

/// What a volume of any of the plugins says; each has some of the fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[expect(missing_docs, reason = "the names are the fields' own")]
pub struct Source {
    #[serde(rename = "volumeID")]
    pub volume_id: String,
    #[serde(rename = "diskURI")]
    pub disk_uri: String,
    pub pd_name: String,
    pub volume_path: String,
    pub share_name: String,
    pub secret_name: String,
    pub secret_namespace: Option<String>,
    pub storage_policy_name: String,
    pub kind: Option<String>,
    pub caching_mode: Option<String>,
    pub fs_type: Option<String>,
    pub partition: i32,
    pub read_only: bool,
}

/// The fields of a volume that may hold a [`Source`]; at most one does.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[expect(missing_docs, reason = "the names are the plugins")]
pub struct Sources {
    pub aws_elastic_block_store: Option<Box<Source>>,
    pub azure_disk: Option<Box<Source>>,
    pub azure_file: Option<Box<Source>>,
    pub cinder: Option<Box<Source>>,
    pub gce_persistent_disk: Option<Box<Source>>,
    pub portworx_volume: Option<Box<Source>>,
    pub vsphere_volume: Option<Box<Source>>,
}

impl Sources {
    /// The one that is there.
    pub fn found(self) -> Option<InTree> {
        let all = [
            (Plugin::AwsElasticBlockStore, self.aws_elastic_block_store),
            (Plugin::AzureDisk, self.azure_disk),
            (Plugin::AzureFile, self.azure_file),
            (Plugin::Cinder, self.cinder),
            (Plugin::GcePersistentDisk, self.gce_persistent_disk),
            (Plugin::PortworxVolume, self.portworx_volume),
            (Plugin::VsphereVolume, self.vsphere_volume),
        ];
        all.into_iter().find_map(|(plugin, source)| {
            let source = source?;
            Some(InTree { plugin, source })
        })
    }
}

/// A volume of such a plugin.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct InTree {
    /// The plugin.
    pub plugin: Plugin,
    source: Box<Source>,
}

impl InTree {
    /// Finds one among the fields of a volume, for `#[serde(flatten)]`.
    pub fn among<'de, D: Deserializer<'de>>(fields: D) -> Result<Option<InTree>, D::Error> {
        Sources::deserialize(fields).map(Sources::found)
    }

    /// The PersistentVolume of the driver that a volume of a pod amounts to; the error says why none does.
    pub fn inline(&self, namespace: &str, volume: &str) -> Result<PersistentVolume, String> {
        let (plugin, source) = (self.plugin, &self.source);
        let (driver, handle) = (plugin.driver(), self.inline_handle(namespace, volume)?);
        let name = match plugin {
            Plugin::AzureDisk | Plugin::AzureFile => handle.clone(),
            Plugin::GcePersistentDisk => format!("{driver}-{}", source.pd_name),
            _ => format!("{driver}-{handle}"),
        };
        let mode = match plugin {
            Plugin::AzureFile => "ReadWriteMany",
            Plugin::GcePersistentDisk | Plugin::PortworxVolume if source.read_only => {
                "ReadOnlyMany"
            }
            _ => "ReadWriteOnce",
        };
        let csi = self.csi(handle, handles::secrets_of(namespace));
        Ok(PersistentVolume {
            metadata: ObjectMeta {
                name: Some(name),
                ..Default::default()
            },
            spec: Some(PersistentVolumeSpec {
                access_modes: Some(vec![mode.to_string()]),
                csi: Some(csi),
                volume_mode: Some("Filesystem".to_string()),
                ..Default::default()
            }),
            status: None,
        })
    }

    /// The CSI source of a PersistentVolume whose claim is in `claim_namespace`; the error says why it has none.
    pub fn persistent(
        &self,
        volume: &ObjectMeta,
        claim_namespace: Option<&str>,
    ) -> Result<CSIPersistentVolumeSource, String> {
        let namespace = self.source.secret_namespace.as_deref().or(claim_namespace);
        let handle = self.handle(volume, claim_namespace)?;
        let mut csi = self.csi(handle, namespace.unwrap_or_default());
        let annotation = |key: &str| volume.annotations.as_ref()?.get(key).cloned();
        let name = annotation("openstorage.io/auth-secret-name");
        let namespace = annotation("openstorage.io/auth-secret-namespace");
        if self.plugin == Plugin::PortworxVolume && name.is_some() && namespace.is_some() {
            let secret = Some(SecretReference { name, namespace });
            csi.node_stage_secret_ref = secret.clone();
            csi.node_publish_secret_ref = secret.clone();
            csi.node_expand_secret_ref = secret;
        }
        Ok(csi)
    }

    fn csi(&self, handle: String, secret_namespace: &str) -> CSIPersistentVolumeSource {
        let (plugin, source, attributes) = (self.plugin, &self.source, self.attributes());
        CSIPersistentVolumeSource {
            driver: plugin.driver().to_string(),
            volume_handle: handle,
            fs_type: source.fs_type.clone().filter(|kind| !kind.is_empty()),
            read_only: (source.read_only && plugin != Plugin::PortworxVolume).then_some(true),
            volume_attributes: (!attributes.is_empty()).then_some(attributes),
            node_stage_secret_ref: (plugin == Plugin::AzureFile).then(|| SecretReference {
                name: Some(source.secret_name.clone()),
                namespace: Some(secret_namespace.to_string()),
            }),
            ..Default::default()
        }
    }

    /// What the driver is told besides.
    fn attributes(&self) -> BTreeMap<String, String> {
        let source = &self.source;
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let partition = match (self.plugin, source.partition) {
            (Plugin::GcePersistentDisk, 0) => String::new(),
            (_, partition) => partition.to_string(),
        };
        let said = |pairs: &[(&str, String)]| {
            let pairs = pairs.iter().filter(|(_, value)| !value.is_empty());
            pairs
                .map(|(key, value)| (key.to_string(), value.clone()))
                .collect()
        };
        match self.plugin {
            Plugin::AwsElasticBlockStore | Plugin::GcePersistentDisk => {
                [("partition".to_string(), partition)].into()
            }
            Plugin::AzureDisk => said(&[
                ("kind", handles::MANAGED.to_string()),
                ("cachingmode", text(&source.caching_mode)),
                ("fstype", text(&source.fs_type)),
            ]),
            Plugin::AzureFile => said(&[("sharename", source.share_name.clone())]),
            Plugin::VsphereVolume => {
                said(&[("storagepolicyname", source.storage_policy_name.clone())])
            }
            Plugin::Cinder | Plugin::PortworxVolume => BTreeMap::new(),
        }
    }
}

#[cfg(test)]
mod tests;
