//! PersistentVolumeClaims and generic ephemeral volumes: finds and checks the PersistentVolume, and
//! passes it to the module for its source.

use client::View;
use k8s_openapi::api::core::v1::{
    HostPathVolumeSource, Node, PersistentVolume, PersistentVolumeClaim, Pod,
};
use kube::Api;

use super::local::Local;
use super::nfs::{self, Export};
use super::plan::{self, Claim};
use super::state::{PodState, ReadyVolume};
use super::{Cause, Volumes, csi, host_path, requests};
use crate::node_selector::matches_term;

const GID_ANNOTATION: &str = "pv.beta.kubernetes.io/gid";
const PROTECTION_FINALIZER: &str = "kubernetes.io/pvc-protection";

/// The storage of a supported PersistentVolume.
#[derive(Debug, PartialEq)]
enum Storage {
    HostPath(HostPathVolumeSource),
    Local(Local),
    Nfs(Export),
    Csi(Box<csi::Source>),
}

impl Volumes {
    pub(super) async fn mount_claim(
        &self,
        state: &PodState,
        pod: &Pod,
        claim: &Claim,
    ) -> Result<ReadyVolume, Cause> {
        let volume = csi::translate(self.fetch_volume(pod, claim).await?)?;
        let storage = match csi::Source::of_claim(pod, &claim.name, &volume) {
            Some(source) => Storage::Csi(source.into()),
            None => storage(&volume)?,
        };
        plan::check_mode(pod, &claim.volume, is_block(&volume))?;
        self.check_node_affinity(&volume).await?;
        if is_exclusive(&volume) && !matches!(storage, Storage::Csi(_)) {
            self.reserve(state, volume.name()).await?;
        }
        let annotations = volume.metadata.annotations.as_ref();
        let group = annotations.and_then(|all| all.get(GID_ANNOTATION)?.parse().ok());
        let mut ready = ReadyVolume {
            is_read_only: claim.is_read_only,
            is_block: is_block(&volume),
            group,
            persistent_volume: Some(volume.name().into()),
            ..Default::default()
        };
        match storage {
            Storage::HostPath(source) => {
                ready.path = source.path.clone().into();
                state.on_disk(move || host_path::prepare(&source)).await?;
            }
            Storage::Local(local) if ready.is_block => {
                ready.path = self.link_local(state, pod, local).await?;
            }
            Storage::Local(local) => {
                ready.path = self.mount_local(state, pod, local, claim).await?;
                (ready.is_mount, ready.is_managed) = (true, true);
            }
            Storage::Csi(source) => {
                let published = self.csi.mount(state.pod(), *source).await?;
                (ready.path, ready.is_mount) = (published.path, published.is_mount);
                ready.csi_driver = published.csi_driver;
            }
            Storage::Nfs(mut export) => {
                export.is_read_only |= claim.is_read_only;
                let name = nfs::directory_name(pod, claim, volume.name());
                ready.path = self.mount_nfs(state, pod, &name, &export).await?;
                (ready.is_mount, ready.is_read_only) = (true, export.is_read_only);
            }
        }
        Ok(ready)
    }

    async fn fetch_volume(&self, pod: &Pod, claim: &Claim) -> Result<PersistentVolume, Cause> {
        let ctx = &self.ctx;
        let claims = Api::<PersistentVolumeClaim>::namespaced(ctx.client.clone(), pod.namespace());
        let get = || async { claims.get(client::path::checked(&claim.name)?).await };
        let found = requests::fetch(ctx, "PVC", get).await?;
        let invalid = |problem: &str| {
            let key = client::Key::of(&found);
            Cause::Invalid(format!("error processing PVC {key}: {problem}"))
        };
        let owner = claim.is_ephemeral.then(|| pod.uid());
        let name = bound_volume(&found, owner).map_err(invalid)?;
        let volumes = Api::<PersistentVolume>::all(ctx.client.clone());
        let volume = requests::fetch(ctx, &format!("PV {name}"), || volumes.get(name)).await?;
        let spec = volume.spec.as_ref();
        let claim_uid = spec.and_then(|spec| spec.claim_ref.as_ref()?.uid.as_deref());
        if claim_uid != Some(found.uid()) {
            return Err(invalid(&format!("PV {name} is not bound to this claim")));
        }
        Ok(volume)
    }

    /// A pod with a `nodeName` bypasses the scheduler's check.
    async fn check_node_affinity(&self, volume: &PersistentVolume) -> Result<(), Cause> {
        let spec = volume.spec.as_ref();
        let Some(required) = spec.and_then(|one| one.node_affinity.as_ref()?.required.as_ref())
        else {
            return Ok(());
        };
        let nodes = Api::<Node>::all(self.ctx.client.clone());
        let node = requests::fetch(&self.ctx, "Node", || nodes.get(&self.ctx.config.name)).await?;
        let mut terms = required.node_selector_terms.iter();
        if !terms.any(|term| matches_term(term, &node)) {
            let name = volume.name();
            let message =
                format!("NodeAffinity check failed for PV {name}: no matching NodeSelectorTerms");
            return Err(Cause::Invalid(message));
        }
        Ok(())
    }
}

/// The name of a usable claim's PersistentVolume. `owner` is the UID that must control the claim.
fn bound_volume<'a>(
    claim: &'a PersistentVolumeClaim,
    owner: Option<&str>,
) -> Result<&'a str, &'static str> {
    if owner.is_some() && owner != claim.controller().map(|controller| &*controller.uid) {
        return Err("PVC was not created for this pod (pod is not owner)");
    }
    let mut finalizers = claim.metadata.finalizers.iter().flatten();
    if claim.is_deleted() && !finalizers.any(|finalizer| finalizer == PROTECTION_FINALIZER) {
        return Err("PVC is being deleted");
    }
    let phase = claim.status.as_ref().and_then(|one| one.phase.as_deref());
    let name = claim
        .spec
        .as_ref()
        .and_then(|one| one.volume_name.as_deref());
    let name = name.filter(|name| phase == Some("Bound") && !name.is_empty());
    name.ok_or("PVC is not bound")
}

fn is_exclusive(volume: &PersistentVolume) -> bool {
    let modes = volume
        .spec
        .as_ref()
        .and_then(|spec| spec.access_modes.as_ref());
    modes.is_some_and(|modes| modes.iter().any(|mode| mode == "ReadWriteOncePod"))
}

fn is_block(volume: &PersistentVolume) -> bool {
    let spec = volume.spec.as_ref();
    spec.and_then(|spec| spec.volume_mode.as_deref()) == Some("Block")
}

fn storage(volume: &PersistentVolume) -> Result<Storage, Cause> {
    let spec = volume.spec.clone().unwrap_or_default();
    let options = spec.mount_options.as_deref().unwrap_or_default();
    if let Some(source) = &spec.local {
        return Ok(Storage::Local(Local::new(volume.name(), source, options)));
    }
    let storage = if let Some(source) = spec.host_path {
        Storage::HostPath(source)
    } else if let Some(source) = &spec.nfs {
        Storage::Nfs(Export::new(source, options)?)
    } else {
        let common = ["capacity", "claimRef", "nodeAffinity"];
        return Err(plan::unsupported(&spec, &common));
    };
    if is_block(volume) {
        let message = "volumeMode Block needs a local or CSI PersistentVolume";
        return Err(Cause::Invalid(message.into()));
    }
    Ok(storage)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::volumes::tests::object;

    #[test]
    fn a_claim_must_be_bound_and_an_ephemeral_one_owned() {
        let owner = json!({ "apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "1", "controller": true });
        let mut claim: PersistentVolumeClaim = object(json!({
            "metadata": { "ownerReferences": [owner] },
            "spec": { "volumeName": "pv" },
            "status": { "phase": "Bound" },
        }));
        assert_eq!(bound_volume(&claim, Some("1")), Ok("pv"));
        assert!(bound_volume(&claim, Some("2")).is_err());
        claim.status = None;
        assert_eq!(bound_volume(&claim, None), Err("PVC is not bound"));
        claim.metadata.deletion_timestamp = Some(object(json!("2026-01-01T00:00:00Z")));
        assert_eq!(bound_volume(&claim, None), Err("PVC is being deleted"));
    }

    #[test]
    fn unsupported_storage_is_named() {
        let error = |spec| {
            storage(&object(json!({ "spec": spec })))
                .unwrap_err()
                .to_string()
        };
        let flex = json!({ "capacity": { "storage": "1" }, "flexVolume": { "driver": "d" } });
        assert_eq!(error(flex), "Trireme does not support flexVolume volumes");
        let block = json!({ "volumeMode": "Block", "hostPath": { "path": "/x" } });
        assert!(error(block).starts_with("volumeMode Block needs"));
    }
}
