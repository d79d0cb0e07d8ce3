//! The volumes of a pod, as far as anybody but its node cares for them.

use client::in_tree::{InTree, Source, Sources};
use serde::{Deserialize, Deserializer};

/// Volumes that are somewhere else than on the pod's node.
#[derive(Debug, Clone, Default, PartialEq, Hash)]
pub struct Volumes {
    /// Claims.
    pub claims: Vec<ClaimVolume>,
    /// Volumes of plugins that drivers took over, each with the pod's name for it.
    pub in_tree: Box<[(Box<str>, InTree)]>,
}

/// A volume that is a claim.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ClaimVolume {
    /// The volume's name.
    pub name: Box<str>,
    /// The claim's name; none for an ephemeral volume, whose claim is named after pod and volume.
    pub claim_name: Option<Box<str>>,
}

impl<'de> Deserialize<'de> for Volumes {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Volume {
            name: Box<str>,
            persistent_volume_claim: Option<Claim>,
            ephemeral: Option<serde::de::IgnoredAny>,
            // One by one, as flattening would buffer whatever else volumes are.
            aws_elastic_block_store: Option<Box<Source>>,
            azure_disk: Option<Box<Source>>,
            azure_file: Option<Box<Source>>,
            cinder: Option<Box<Source>>,
            gce_persistent_disk: Option<Box<Source>>,
            portworx_volume: Option<Box<Source>>,
            vsphere_volume: Option<Box<Source>>,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Claim {
            claim_name: Box<str>,
        }
        let (mut claims, mut in_tree) = (Vec::new(), Vec::new());
        for volume in Vec::<Volume>::deserialize(from)? {
            let claim_name = volume.persistent_volume_claim.map(|claim| claim.claim_name);
            let name = volume.name;
            if claim_name.is_some() || volume.ephemeral.is_some() {
                claims.push(ClaimVolume { name, claim_name });
                continue;
            }
            let sources = Sources {
                aws_elastic_block_store: volume.aws_elastic_block_store,
                azure_disk: volume.azure_disk,
                azure_file: volume.azure_file,
                cinder: volume.cinder,
                gce_persistent_disk: volume.gce_persistent_disk,
                portworx_volume: volume.portworx_volume,
                vsphere_volume: volume.vsphere_volume,
            };
            in_tree.extend(sources.found().map(|found| (name, found)));
        }
        Ok(Volumes {
            claims,
            in_tree: in_tree.into(),
        })
    }
}
