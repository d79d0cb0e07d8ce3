//! What drivers call volumes.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::topology::{BETA_ZONE, SEVERAL, ZONE};
use super::{InTree, Plugin};

/// The one kind of Azure disks that its driver knows.
pub(super) const MANAGED: &str = "Managed";
/// The resource group of a share, on its PersistentVolume.
const RESOURCE_GROUP: &str = "kubernetes.io/azure-file-resource-group";
/// Stands for a project or zone that only the driver can find out.
const UNSPECIFIED: &str = "UNSPECIFIED";

/// Where the secrets of a pod's shares are.
pub(super) fn secrets_of(namespace: &str) -> &str {
    match namespace {
        "" => "default",
        namespace => namespace,
    }
}

impl InTree {
    /// What the driver calls the volume of a PersistentVolume, which is promised to a claim of a namespace.
    pub fn handle(
        &self,
        volume: &ObjectMeta,
        claim_namespace: Option<&str>,
    ) -> Result<String, String> {
        match self.plugin {
            Plugin::AzureFile => {
                let of_source = self.source.secret_namespace.as_deref();
                let namespace = of_source.or(claim_namespace).unwrap_or_default();
                if namespace.is_empty() {
                    return Err(
                        "could not find a secret namespace in PersistentVolumeSource or \
                                ClaimRef"
                            .to_string(),
                    );
                }
                let annotations = volume.annotations.as_ref();
                let group = annotations.and_then(|all| all.get(RESOURCE_GROUP));
                let name = volume.name.as_deref().unwrap_or_default();
                let group = group.map(String::as_str).unwrap_or_default();
                Ok(self.share(group, name, namespace))
            }
            Plugin::GcePersistentDisk => self.google_disk(volume),
            _ => self.plain_handle(),
        }
    }

    /// What the driver calls a volume of a pod.
    pub fn inline_handle(&self, namespace: &str, volume: &str) -> Result<String, String> {
        match self.plugin {
            Plugin::AzureFile => Ok(self.share("", volume, secrets_of(namespace))),
            Plugin::GcePersistentDisk => Ok(self.zonal(UNSPECIFIED)),
            _ => self.plain_handle(),
        }
    }

    /// The handle, where it does not depend on where the volume is named.
    fn plain_handle(&self) -> Result<String, String> {
        let source = &self.source;
        match self.plugin {
            Plugin::AwsElasticBlockStore => amazon_id(&source.volume_id),
            Plugin::AzureDisk => match source.kind.as_deref() {
                Some(kind) if !kind.eq_ignore_ascii_case(MANAGED) => {
                    Err(format!("kind({kind}) is not supported in csi migration"))
                }
                _ => Ok(source.disk_uri.clone()),
            },
            Plugin::VsphereVolume => Ok(source.volume_path.clone()),
            _ => Ok(source.volume_id.clone()),
        }
    }

    /// A share of Azure: group, account, share, volume, namespace of the secret.
    fn share(&self, group: &str, volume: &str, namespace: &str) -> String {
        let secret = &*self.source.secret_name;
        let of_account = secret.split_once("azure-storage-account-");
        let account = of_account.and_then(|(_, rest)| Some(rest.rsplit_once("-secret")?.0));
        let account = account.filter(|name| !name.is_empty()).unwrap_or(secret);
        let share = &self.source.share_name;
        format!("{group}#{account}#{share}#{volume}#{namespace}")
    }

    fn zonal(&self, zone: &str) -> String {
        let disk = &self.source.pd_name;
        format!("projects/{UNSPECIFIED}/zones/{zone}/disks/{disk}")
    }

    /// A disk of Google: in the zone, or the region of the zones, that its labels name.
    fn google_disk(&self, volume: &ObjectMeta) -> Result<String, String> {
        let labels = volume.labels.as_ref();
        let label = |key| {
            labels
                .and_then(|all| all.get(key))
                .filter(|one| !one.is_empty())
        };
        let Some(zones) = label(BETA_ZONE).or_else(|| label(ZONE)) else {
            return Ok(self.zonal(UNSPECIFIED));
        };
        if !zones.contains(SEVERAL) {
            return Ok(self.zonal(zones));
        }
        let region = google_region(zones.split(SEVERAL))
            .map_err(|error| format!("failed to get region from zones: {error}"))?;
        let disk = &self.source.pd_name;
        Ok(format!(
            "projects/{UNSPECIFIED}/regions/{region}/disks/{disk}"
        ))
    }
}

/// The ID alone, also of `aws://ZONE/ID`.
fn amazon_id(volume: &str) -> Result<String, String> {
    let Some(url) = volume.strip_prefix("aws://") else {
        return Ok(volume.to_string());
    };
    let path = url.split_once('/').map(|(_, path)| path);
    let id = path.unwrap_or_default().trim_matches('/');
    match id.starts_with("vol-") && !id.contains('/') {
        true => Ok(id.to_string()),
        false => Err(format!(
            "failed to translate Kubernetes ID to EBS Volume ID Invalid format for AWS volume \
             ({volume})"
        )),
    }
}

/// The one region of zones that are named `LOCALE-REGION-ZONE`.
fn google_region<'z>(zones: impl Iterator<Item = &'z str>) -> Result<String, String> {
    let mut regions = BTreeSet::new();
    for zone in zones {
        let parts: Vec<&str> = zone.split('-').collect();
        let [locale, region, _] = parts[..] else {
            return Err(format!(
                "zone in unexpected format, expected: {{locale}}-{{region}}-{{zone}}, got: {zone}"
            ));
        };
        regions.insert(format!("{locale}-{region}"));
    }
    match regions.len() {
        1 => Ok(regions.into_iter().collect()),
        _ => Err(format!(
            "multiple or no regions gotten from zones, got: {regions:?}"
        )),
    }
}
