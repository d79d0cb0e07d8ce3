//! Image volumes. A runtime that supports them mounts the image itself. On older containerd the
//! agent mounts a read-only snapshot view with `ctr`, which CRI has no call for.

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use api::image::Reference;
use k8s_openapi::api::core::v1::Pod;
use node_base::files::{self, POD_DIR_MODE};
use node_base::spec::PodExt;
use tokio::process::Command;
use tokio::time::timeout;

use super::state::{PodState, ReadyVolume};
use super::{Cause, Volumes, handles, plan};
use crate::runtime::Capabilities;

const PLUGIN: &str = "image";
/// A mount may have to unpack the image first.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(120);
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(15);

/// The reference and pull policy of each image volume. Pull them before [`Volumes::mounts`].
pub(crate) fn image_volumes(pod: &Pod) -> Vec<(String, String)> {
    let volumes = plan::used_volumes(pod).into_iter();
    let sources = volumes.filter_map(|volume| volume.image.clone());
    let pulls = sources.map(|source| {
        let policy = source.pull_policy.unwrap_or_else(|| "IfNotPresent".into());
        (source.reference.unwrap_or_default(), policy)
    });
    pulls.collect()
}

/// The reference of a volume, if it is an image volume.
pub(super) fn reference<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    let mut volumes = pod.pod_spec().volumes.iter().flatten();
    let source = volumes.find(|volume| volume.name == name)?.image.as_ref()?;
    source.reference.as_deref()
}

/// The component that mounts an image.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Mounter {
    Runtime,
    Ctr,
}

/// CRI does not announce image volumes, so the runtime's version decides.
pub(super) fn mounter(runtime: &Capabilities, has_subpath: bool) -> Result<Mounter, Cause> {
    let mut numbers = runtime.version.split(['.', '-', '+', '~']);
    let mut next = || numbers.next().and_then(|one| one.parse().ok()).unwrap_or(0);
    let version: (u32, u32) = (next(), next());
    match (&*runtime.name, has_subpath) {
        ("containerd", false) if version >= (2, 1) => Ok(Mounter::Runtime),
        ("containerd", true) if version >= (2, 2) => Ok(Mounter::Runtime),
        ("containerd", _) => Ok(Mounter::Ctr),
        ("cri-o", false) if version >= (1, 31) => Ok(Mounter::Runtime),
        ("cri-o", true) if version >= (1, 33) => Ok(Mounter::Runtime),
        (name, _) => Err(Cause::Unsupported(format!(
            "image volumes{} on {name} {}",
            if has_subpath { " with subPath" } else { "" },
            runtime.version
        ))),
    }
}

impl Volumes {
    pub(super) fn check_image_support(&self) -> Result<(), Cause> {
        mounter(&self.capabilities, false).map(drop)
    }

    /// Mounts a view of a pulled image, which then stays for the life of the pod.
    pub(super) async fn mount_image(
        &self,
        state: &PodState,
        pod: &Pod,
        name: &str,
        reference: &str,
    ) -> Result<ReadyVolume, Cause> {
        let path = self.volume_path(pod, PLUGIN, name)?;
        let _disk = state.lock_disk().await?;
        let target = path.clone();
        let inspect = move || {
            files::create_dirs(&target, POD_DIR_MODE)?;
            handles::is_mount_point(&target)
        };
        if !self.ctx.tasks.blocking(inspect).await? {
            // Unlike CRI, `ctr` completes no names.
            let name =
                Reference::parse(reference).map_err(|error| Cause::Invalid(error.to_string()))?;
            let arguments = ["mount", "--", &name.normalized()];
            self.ctr(&arguments, &path, MOUNT_TIMEOUT).await?;
        }
        Ok(ReadyVolume {
            path,
            is_mount: true,
            is_read_only: true,
            ..Default::default()
        })
    }

    /// Unmounts a pod's views and deletes their snapshots. A failure does not stop the tear-down,
    /// which detaches the mounts anyway: containerd collects a view after 24 hours.
    pub(super) async fn release_images(&self, uid: &str) {
        let directory = plan::plugin_dir(&self.ctx.config.pod_dir(uid), PLUGIN);
        let list = move || -> io::Result<Vec<_>> {
            let entries = files::if_exists(directory.read_dir())?.into_iter();
            entries.flatten().map(|entry| Ok(entry?.path())).collect()
        };
        let release = async {
            for path in self.ctx.tasks.blocking(list).await? {
                let arguments = ["unmount", "--rm", "--"];
                self.ctr(&arguments, &path, UNMOUNT_TIMEOUT).await?;
            }
            io::Result::Ok(())
        };
        if let Err(error) = release.await {
            tracing::warn!(uid, %error, "cannot delete the snapshots of image volumes");
        }
    }

    /// Runs `ctr images ARGUMENTS TARGET`.
    async fn ctr(&self, arguments: &[&str], target: &Path, limit: Duration) -> io::Result<()> {
        let mut command = Command::new("ctr");
        command
            .arg("--address")
            .arg(&self.ctx.config.runtime_socket);
        command.args(["--namespace", "k8s.io", "images"]);
        command.args(arguments).arg(target);
        let snapshotter = self.capabilities.config["containerd"]["snapshotter"].as_str();
        command.envs(snapshotter.map(|name| ("CONTAINERD_SNAPSHOTTER", name)));
        let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
        let problem = match timeout(limit, output).await {
            Ok(Ok(output)) if output.status.success() => return Ok(()),
            Ok(Ok(output)) => String::from_utf8_lossy(&output.stderr).trim().into(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "timed out".into(),
        };
        let verb = arguments[0];
        Err(io::Error::other(format!("ctr images {verb}: {problem}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_runtime_version_decides_who_mounts() {
        use Mounter::{Ctr, Runtime};
        for (name, version, expected) in [
            ("containerd", "1.6.20~ds1", [Some(Ctr), Some(Ctr)]),
            ("containerd", "2.1.4", [Some(Runtime), Some(Ctr)]),
            ("containerd", "2.10.0", [Some(Runtime), Some(Runtime)]),
            ("cri-o", "1.31.0", [Some(Runtime), None]),
            ("docker", "28.0.0", [None, None]),
        ] {
            let runtime = Capabilities {
                name: name.into(),
                version: version.into(),
                ..Default::default()
            };
            let chosen = [false, true].map(|has_subpath| mounter(&runtime, has_subpath).ok());
            assert_eq!(chosen, expected, "{name} {version}");
        }
    }
}
