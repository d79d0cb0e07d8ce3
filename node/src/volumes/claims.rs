//! PersistentVolumeClaims and generic ephemeral volumes that are bound to a `hostPath` or `local`
//! PersistentVolume.

use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use client::View;
use k8s_openapi::api::core::v1::{
    HostPathVolumeSource, Node, PersistentVolume, PersistentVolumeClaim, Pod,
};
use kube::Api;
use rustix::fs::statvfs;
use rustix::mount::{MountFlags, mount_bind, mount_remount};
use seams::lock;

use super::ownership::FsGroup;
use super::plan::{self, Claim};
use super::state::{PodState, ReadyVolume};
use super::{Cause, Volumes, handles, host_path, requests};
use crate::files::{self, POD_DIR_MODE};
use crate::node_selector::matches_term;
use crate::spec::PodExt;

const GID_ANNOTATION: &str = "pv.beta.kubernetes.io/gid";
const PROTECTION_FINALIZER: &str = "kubernetes.io/pvc-protection";
/// The `mountOptions` that apply to a bind mount. The others belong to a file system.
const BIND_OPTIONS: [(&str, MountFlags); 4] = [
    ("ro", MountFlags::RDONLY),
    ("nosuid", MountFlags::NOSUID),
    ("nodev", MountFlags::NODEV),
    ("noexec", MountFlags::NOEXEC),
];

/// The storage of a supported PersistentVolume.
#[derive(Debug, PartialEq)]
enum Storage {
    HostPath(HostPathVolumeSource),
    Local { path: PathBuf, flags: MountFlags },
}

impl Volumes {
    pub(super) async fn mount_claim(
        &self,
        state: &PodState,
        pod: &Pod,
        claim: &Claim,
    ) -> Result<ReadyVolume, Cause> {
        let volume = self.fetch_volume(pod, claim).await?;
        let storage = storage(&volume)?;
        self.check_node_affinity(&volume).await?;
        let annotations = volume.metadata.annotations.as_ref();
        let group = annotations.and_then(|all| all.get(GID_ANNOTATION)?.parse().ok());
        let mut ready = ReadyVolume {
            is_read_only: claim.is_read_only,
            group,
            persistent_volume: Some(volume.name().into()),
            ..Default::default()
        };
        match storage {
            Storage::HostPath(source) => {
                ready.path = source.path.clone().into();
                state.on_disk(move || host_path::prepare(&source)).await?;
            }
            Storage::Local { path, flags } => {
                ready.path = self.volume_path(pod, "local-volume", volume.name())?;
                (ready.is_mount, ready.is_managed) = (true, true);
                // Changing the ownership under another pod could lock that pod out.
                let may_change = !claim.is_read_only && !self.is_in_use(volume.name());
                let fs_group = plan::fs_group(pod).filter(|_| may_change);
                let context = pod.pod_spec().security_context.as_ref();
                let policy = context.and_then(|one| one.fs_group_change_policy.as_deref());
                let trusts_root = policy == Some("OnRootMismatch");
                let target = ready.path.clone();
                let mount = move || {
                    check_local(&path)?;
                    if let Some(group) = fs_group.map(FsGroup::read_write)
                        && !handles::is_mount_point(&target)?
                        && !(trusts_root && group.owns_root(&path)?)
                    {
                        group.apply(&path)?;
                    }
                    bind(&path, &target, flags).map_err(Cause::Io)
                };
                state.on_disk(mount).await?;
            }
        }
        Ok(ready)
    }

    async fn fetch_volume(&self, pod: &Pod, claim: &Claim) -> Result<PersistentVolume, Cause> {
        let ctx = &self.ctx;
        let claims = Api::<PersistentVolumeClaim>::namespaced(ctx.client.clone(), pod.namespace());
        let found = requests::fetch(ctx, "PVC", || claims.get(&claim.name)).await?;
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

    fn is_in_use(&self, persistent_volume: &str) -> bool {
        let pods: Vec<_> = lock(&self.pods).values().cloned().collect();
        let mut ready = pods.iter().flat_map(|pod| pod.volumes().into_values());
        ready.any(|volume| volume.persistent_volume.as_deref() == Some(persistent_volume))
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

fn storage(volume: &PersistentVolume) -> Result<Storage, Cause> {
    let spec = volume.spec.clone().unwrap_or_default();
    if spec.volume_mode.as_deref() == Some("Block") {
        return Err(Cause::Unsupported("volumeMode: Block".into()));
    }
    if let Some(source) = spec.host_path {
        return Ok(Storage::HostPath(source));
    }
    let Some(local) = &spec.local else {
        let common = ["capacity", "claimRef", "nodeAffinity"];
        return Err(plan::unsupported(&spec, &common));
    };
    let options = spec.mount_options.iter().flatten();
    let options: Vec<_> = options.flat_map(|list| list.split(',')).collect();
    let flags = BIND_OPTIONS.iter().filter(|one| options.contains(&one.0));
    Ok(Storage::Local {
        path: local.path.clone().into(),
        flags: flags.map(|(_, flag)| *flag).collect(),
    })
}

fn check_local(path: &Path) -> Result<(), Cause> {
    let invalid = |problem| Cause::Invalid(format!("local volume {}: {problem}", path.display()));
    match path.metadata().map(|found| found.file_type()) {
        Ok(kind) if kind.is_dir() => Ok(()),
        Ok(kind) if kind.is_block_device() => Err(Cause::Unsupported(
            "local volumes on a block device; mount it and use the directory".into(),
        )),
        Ok(_) => Err(invalid("not a directory".into())),
        Err(error) => Err(invalid(error.to_string())),
    }
}

fn bind(source: &Path, target: &Path, flags: MountFlags) -> std::io::Result<()> {
    if !handles::is_mount_point(target)? {
        files::create_dirs(target, POD_DIR_MODE)?;
        mount_bind(source, target)?;
    }
    if !flags.is_empty() {
        // A remount replaces the inherited flags. `statvfs` reports these four with the same bits.
        let current = statvfs(target)?.f_flag.bits();
        let known = BIND_OPTIONS.iter().map(|(_, flag)| *flag);
        let inherited = known.filter(|flag| current & u64::from(flag.bits()) != 0);
        mount_remount(target, MountFlags::BIND | flags | inherited.collect(), "")?;
    }
    Ok(())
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
        let csi = json!({ "capacity": { "storage": "1" }, "csi": { "driver": "d", "volumeHandle": "h" } });
        assert_eq!(error(csi), "Trireme does not support csi volumes");
        let block = json!({ "volumeMode": "Block", "local": { "path": "/x" } });
        assert_eq!(error(block), "Trireme does not support volumeMode: Block");
    }
}
