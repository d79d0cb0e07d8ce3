//! The CRI mounts of a container's `volumeMounts`, and the devices of its `volumeDevices`.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::View;
use k8s_openapi::api::core::v1::{Container, Pod, VolumeDevice, VolumeMount};
use node_base::files::if_exists;
use node_base::spec::PodExt;
use seams::lock;

use super::image::{self, Mounter};
use super::ledger::INODE_BYTES;
use super::mount_table::Mount;
use super::state::{PodState, ReadyVolume};
use super::{Cause, VolumeError, Volumes, plan, subpath};
use crate::environment::{Budget, by_name};
use crate::runtime::cri::{self, MountPropagation};
use crate::selinux;

impl Volumes {
    /// The mounts of a container that is about to be created; `env` is its environment.
    pub(crate) async fn mounts(
        &self,
        pod: &Pod,
        container: &Container,
        env: &[(String, String)],
    ) -> Result<Vec<cri::Mount>, VolumeError> {
        let wanted = container.volume_mounts.as_deref().unwrap_or_default();
        for mount in wanted {
            self.verify(pod.uid(), &mount.name).await?;
        }
        let ready = self.state(pod.uid()).map(|state| state.volumes());
        let is_ready = |name: &str| {
            let ready = ready.as_ref();
            ready.is_some_and(|all| all.contains_key(name) || image::reference(pod, name).is_some())
        };
        // An ephemeral container may be the first to use a volume.
        if !wanted.iter().all(|mount| is_ready(&mount.name)) {
            self.set_up(&Arc::new(pod.clone())).await?;
        }
        let mut mounts = Vec::new();
        let env = by_name(env);
        let mut budget = Budget::new(pod, "the memory for subPaths and their directories");
        for (index, mount) in wanted.iter().enumerate() {
            let request = Request {
                pod,
                container: &container.name,
                mount,
                index,
                subpath: subpath_of(mount, &env, &mut budget).map_err(VolumeError::Mount)?,
            };
            let state = self.state(pod.uid()).ok_or_else(|| request.missing())?;
            mounts.push(self.mount(&state, &request).await?);
        }
        Ok(mounts)
    }

    /// The raw block devices of a container that is about to be created.
    pub(crate) async fn devices(
        &self,
        pod: &Pod,
        container: &Container,
    ) -> Result<Vec<cri::Device>, VolumeError> {
        let mut devices = Vec::new();
        for wanted in container.volume_devices.iter().flatten() {
            self.verify(pod.uid(), &wanted.name).await?;
            let ready = || self.state(pod.uid())?.volumes().remove(&wanted.name);
            // An ephemeral container may be the first to use a volume.
            if ready().is_none() {
                self.set_up(&Arc::new(pod.clone())).await?;
            }
            let volume = ready().ok_or_else(|| VolumeError::Missing {
                volume: wanted.name.clone(),
                container: container.name.clone(),
            })?;
            devices.push(device(wanted, &volume).map_err(VolumeError::Mount)?);
        }
        Ok(devices)
    }

    async fn mount(
        &self,
        state: &Arc<PodState>,
        request: &Request<'_>,
    ) -> Result<cri::Mount, VolumeError> {
        let Request { pod, mount, .. } = *request;
        let name = &mount.name;
        let supports_recursive = self.supports_recursive_read_only(pod);
        let mut result = options(mount, supports_recursive).map_err(VolumeError::Mount)?;
        let volume = if let Some(reference) = image::reference(pod, name) {
            let mounter = image::mounter(&self.capabilities, request.subpath.is_some());
            if mounter.map_err(VolumeError::set_up(name))? == Mounter::Runtime {
                result.readonly = true;
                result.image = Some(cri::ImageSpec {
                    image: reference.into(),
                    user_specified_image: reference.into(),
                    ..Default::default()
                });
                result.image_sub_path = request.subpath.as_deref().map(text).unwrap_or_default();
                return Ok(result);
            }
            let view = self.mount_image(state, pod, name, reference).await;
            view.map_err(VolumeError::set_up(name))?
        } else {
            state
                .volumes()
                .remove(name)
                .ok_or_else(|| request.missing())?
        };
        if volume.is_block {
            return Err(VolumeError::Mount(plan::wrong_mode(name, true)));
        }
        result.readonly |= volume.is_read_only;
        result.selinux_relabel = needs_relabel(state, &volume)
            .await
            .map_err(VolumeError::set_up(name))?;
        result.host_path = text(&match request.subpath.clone() {
            None => volume.path,
            Some(subpath) => {
                let bound = self.bind_subpath(state, request, volume.path, subpath);
                bound.await.map_err(|cause| VolumeError::SubPath {
                    volume: name.clone(),
                    container: request.container.into(),
                    cause,
                })?
            }
        });
        Ok(result)
    }

    async fn bind_subpath(
        &self,
        state: &Arc<PodState>,
        request: &Request<'_>,
        volume: PathBuf,
        subpath: PathBuf,
    ) -> Result<PathBuf, Cause> {
        let mut target = self.ctx.config.pod_dir(request.pod.uid());
        target.extend([
            subpath::DIRECTORY,
            plan::file_name(&request.mount.name)?,
            plan::file_name(request.container)?,
            &request.index.to_string(),
        ]);
        let owner = state.clone();
        let bind = move || {
            let charge = || lock(&owner.ledger).charge_subpath(&owner.pod(), &volume, &subpath);
            subpath::bind(&volume, &subpath, &target, charge).map(|()| target)
        };
        state.on_disk(bind).await
    }

    /// The handler of a RuntimeClass is not known here, so every handler must have the feature.
    pub(crate) fn supports_recursive_read_only(&self, pod: &Pod) -> bool {
        let supports = |name: &str| self.capabilities.handler(name).recursive_read_only_mounts;
        let mut handlers = self.capabilities.handlers.iter();
        let is_default = pod.pod_spec().runtime_class_name.is_none();
        supports("") && (is_default || handlers.all(|handler| supports(&handler.name)))
    }
}

/// One `volumeMount` of a container.
struct Request<'a> {
    pod: &'a Pod,
    container: &'a str,
    mount: &'a VolumeMount,
    index: usize,
    subpath: Option<PathBuf>,
}

impl Request<'_> {
    fn missing(&self) -> VolumeError {
        VolumeError::Missing {
            volume: self.mount.name.clone(),
            container: self.container.into(),
        }
    }
}

/// Whether the runtime is to give the volume's files the container's SELinux label.
async fn needs_relabel(state: &PodState, volume: &ReadyVolume) -> Result<bool, Cause> {
    // Pods with different labels may share a read-only claim.
    let is_shared = volume.is_read_only && volume.persistent_volume.is_some();
    if volume.csi_driver.is_none() || volume.is_read_only || !selinux::is_enabled() {
        return Ok(volume.is_managed && !is_shared);
    }
    let path = volume.path.clone();
    let mount = state.on_disk(move || if_exists(Mount::of(&path))).await?;
    Ok(mount.is_some_and(|it| it.has_labels()))
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into()
}

fn device(wanted: &VolumeDevice, volume: &ReadyVolume) -> Result<cri::Device, String> {
    let path = &wanted.device_path;
    if !volume.is_block {
        return Err(plan::wrong_mode(&wanted.name, false));
    }
    if !path.starts_with('/') {
        return Err(format!("devicePath {path:?} is not an absolute path"));
    }
    Ok(cri::Device {
        container_path: path.clone(),
        host_path: text(&volume.path),
        permissions: if volume.is_read_only { "r" } else { "mrw" }.into(),
    })
}

/// The validated `subPath`, or the expanded `subPathExpr`. `None` is the volume's root.
fn subpath_of(
    mount: &VolumeMount,
    env: &HashMap<&str, &str>,
    budget: &mut Budget,
) -> Result<Option<PathBuf>, String> {
    let mut missing = BTreeSet::new();
    let lookup = |name: &str| {
        let value = env.get(name).copied().unwrap_or_default();
        if value.is_empty() {
            missing.insert(name.to_string());
        }
        Some(value)
    };
    let path = match mount.sub_path_expr.as_deref().unwrap_or_default() {
        "" => mount.sub_path.clone().unwrap_or_default(),
        expression => budget
            .expand(expression, lookup)
            .map_err(|error| error.to_string())?,
    };
    // Errors must not quote the values of variables.
    let expression = mount.sub_path_expr.as_ref().filter(|one| !one.is_empty());
    let written = expression.unwrap_or(&path);
    if !missing.is_empty() {
        let names = Vec::from_iter(missing).join(", ");
        Err(format!("missing value for {names}"))
    } else if path.starts_with('/') {
        Err(format!(
            "error SubPath `{written}` must not be an absolute path"
        ))
    } else if plan::has_backstep(&path) {
        Err(format!(
            "unable to provision SubPath `{written}`: must not contain '..'"
        ))
    } else {
        let path = plan::clean(&path);
        // The agent creates missing directories, and the size of a tmpfs does not limit their number.
        let spent = budget.spend(path.iter().count() * INODE_BYTES as usize);
        spent.map_err(|error| error.to_string())?;
        Ok(Some(path).filter(|path| path != Path::new("")))
    }
}

/// The part of a mount that does not depend on its volume.
fn options(mount: &VolumeMount, supports_recursive: bool) -> Result<cri::Mount, String> {
    let propagation = match mount.mount_propagation.as_deref() {
        None | Some("None") => MountPropagation::PropagationPrivate,
        Some("HostToContainer") => MountPropagation::PropagationHostToContainer,
        Some("Bidirectional") => MountPropagation::PropagationBidirectional,
        Some(mode) => return Err(format!("invalid MountPropagation mode: {mode:?}")),
    };
    let readonly = mount.read_only == Some(true);
    let refuse = |reason| {
        let name = &mount.name;
        format!("volume {name:?} requested recursive read-only mode, but it is not {reason}")
    };
    let recursive_read_only = match mount.recursive_read_only.as_deref() {
        None | Some("Disabled") => false,
        _ if !readonly => return Err(refuse("read-only")),
        _ if propagation != MountPropagation::PropagationPrivate => {
            return Err(refuse("compatible with mount propagation"));
        }
        Some("Enabled") if !supports_recursive => return Err(refuse("supported by the runtime")),
        Some("Enabled" | "IfPossible") => supports_recursive,
        Some(mode) => return Err(format!("unknown recursive read-only mode {mode:?}")),
    };
    Ok(cri::Mount {
        container_path: text(&Path::new("/").join(&mount.mount_path)),
        readonly,
        propagation: propagation.into(),
        recursive_read_only,
        ..Default::default()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::volumes::tests::object;

    fn mount(mut fields: Value) -> VolumeMount {
        (fields["name"], fields["mountPath"]) = ("v".into(), "data".into());
        object(fields)
    }

    #[test]
    fn subpath_expressions_need_every_value_and_stay_inside() {
        let env = [("A", "a"), ("UP", ".."), ("ROOT", "/"), ("EMPTY", "")];
        let env = HashMap::from(env);
        let pod = crate::volumes::tests::pod(json!({}));
        let of = |expression| {
            let mount = mount(json!({ "subPathExpr": expression }));
            subpath_of(&mount, &env, &mut Budget::new(&pod, "it"))
        };
        assert_eq!(of("x/$(A)/"), Ok(Some("x/a".into())));
        assert_eq!(of("."), Ok(None));
        assert_eq!(of("$(EMPTY)$(B)"), Err("missing value for B, EMPTY".into()));
        for expression in ["x/$(UP)", "$(ROOT)x"] {
            assert!(of(expression).unwrap_err().contains(expression));
        }
    }

    #[test]
    fn recursive_read_only_is_never_dropped_silently() {
        let of = |mode, is_supported| {
            let mount = mount(json!({ "readOnly": true, "recursiveReadOnly": mode }));
            options(&mount, is_supported)
                .ok()
                .map(|one| one.recursive_read_only)
        };
        assert_eq!(
            [of("Enabled", true), of("Enabled", false)],
            [Some(true), None]
        );
        assert_eq!(
            [of("IfPossible", true), of("IfPossible", false)],
            [Some(true), Some(false)]
        );
        let shared = options(&mount(json!({ "mountPropagation": "Bidirectional" })), true).unwrap();
        assert_eq!(
            shared.propagation(),
            MountPropagation::PropagationBidirectional
        );
        assert_eq!(shared.container_path, "/data");
    }
}
