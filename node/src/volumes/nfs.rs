//! `nfs` volumes, inline or from a PersistentVolume. Each pod has its own mount.

use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use client::EventType;
use k8s_openapi::api::core::v1::{NFSVolumeSource, Pod};
use node_base::spec::PodExt;
use tokio::time::timeout;

use super::mount_command::Mount;
use super::plan::Claim;
use super::state::PodState;
use super::{Cause, Volumes};

const HELPER: &str = "/sbin/mount.nfs";
/// A server that drops packets causes no error for minutes, so the pod gets an event after this.
const SLOW_MOUNT: Duration = Duration::from_secs(15);

/// A directory on an NFS server.
#[derive(Debug, PartialEq)]
pub(super) struct Export {
    /// `SERVER:PATH`
    source: String,
    options: Vec<String>,
    pub(super) is_read_only: bool,
}

impl Export {
    pub(super) fn new(source: &NFSVolumeSource, options: &[String]) -> Result<Self, Cause> {
        let NFSVolumeSource { server, path, .. } = source;
        let bare = server
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'));
        let is_in_name = |one: char| one.is_ascii_alphanumeric() || "-._".contains(one);
        // The helper would take a leading dash for an option.
        let is_name =
            !server.is_empty() && !server.starts_with('-') && server.chars().all(is_in_name);
        let host = match bare.unwrap_or(server).parse::<Ipv6Addr>() {
            Ok(address) => format!("[{address}]"),
            Err(_) if is_name => server.clone(),
            Err(_) => {
                let message = format!("NFS server {server:?} is not a host name or an IP address");
                return Err(Cause::Invalid(message));
            }
        };
        Ok(Self {
            source: format!("{host}:{path}"),
            options: options.into(),
            is_read_only: source.read_only == Some(true),
        })
    }

    /// The last of two conflicting options wins. The agent retries and reports each failure, so
    /// the helper neither retries by default nor goes into the background.
    fn options(&self) -> Vec<String> {
        let own = self.options.iter().map(String::as_str);
        let all = ["retry=0"].into_iter().chain(own).chain(["fg"]);
        all.chain(self.is_read_only.then_some("ro"))
            .map(String::from)
            .collect()
    }
}

/// The name of a claim's mount point. Backup tools expect that of the PersistentVolume, so it differs
/// only if another volume of the pod mounts something else there: an inline export of that name, or
/// the same claim for writing. No Kubernetes name contains `~`.
pub(super) fn directory_name(pod: &Pod, claim: &Claim, persistent_volume: &str) -> String {
    let is_taken =
        pod.pod_spec()
            .volumes
            .iter()
            .flatten()
            .any(|other| match &other.persistent_volume_claim {
                Some(source) => {
                    claim.is_read_only
                        && source.claim_name == claim.name
                        && source.read_only != Some(true)
                }
                None => other.nfs.is_some() && other.name == persistent_volume,
            });
    match is_taken {
        true => format!("claim~{}", claim.volume),
        false => persistent_volume.into(),
    }
}

impl Volumes {
    pub(super) async fn mount_nfs(
        &self,
        state: &PodState,
        pod: &Pod,
        name: &str,
        export: &Export,
    ) -> Result<PathBuf, Cause> {
        let (tasks, target) = (&self.ctx.tasks, self.volume_path(pod, "nfs", name)?);
        let mount = Mount {
            fs_type: "nfs",
            source: &export.source,
            options: &export.options(),
        };
        let _disk = state.lock_disk().await?;
        let on_delay = || {
            let message = format!(
                "MountVolume.SetUp failed for volume {name:?} : still waiting for the NFS server of {}",
                export.source
            );
            self.ctx
                .recorder
                .event(&pod.reference(), EventType::Warning, "FailedMount", message);
        };
        let Err(error) = report_if_slow(mount.at(tasks, &target), on_delay).await else {
            return Ok(target);
        };
        let hint = match tasks.blocking(|| Path::new(HELPER).try_exists()).await {
            Ok(false) => format!("; the node has no {HELPER}: install nfs-common or nfs-utils"),
            _ => String::new(),
        };
        let message = format!("cannot mount {}: {error}{hint}", export.source);
        Err(std::io::Error::new(error.kind(), message).into())
    }
}

async fn report_if_slow<T>(mount: impl Future<Output = T>, report: impl FnOnce()) -> T {
    let mut mount = pin!(mount);
    if let Ok(result) = timeout(SLOW_MOUNT, &mut mount).await {
        return result;
    }
    report();
    mount.await
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::volumes::tests::{object, pod};

    fn export(server: &str) -> Option<Export> {
        let source = object(json!({ "server": server, "path": "/a b", "readOnly": true }));
        Export::new(&source, &["rw,bg".into()]).ok()
    }

    #[test]
    fn the_server_is_a_name_or_an_address() {
        for (server, host) in [
            ("nas.example", "nas.example"),
            ("::1", "[::1]"),
            ("[::1]", "[::1]"),
        ] {
            assert_eq!(export(server).unwrap().source, format!("{host}:/a b"));
        }
        for server in ["", "-V", "a,b", "LABEL=x", "/dev/x", "[a]"] {
            assert_eq!(export(server), None, "{server}");
        }
    }

    #[test]
    fn different_mounts_of_a_pod_have_different_directories() {
        let pod = pod(json!({ "volumes": [
            { "name": "inline", "nfs": { "server": "a", "path": "/" } },
            { "name": "writer", "persistentVolumeClaim": { "claimName": "shared" } },
        ] }));
        for (name, is_read_only, persistent_volume, expected) in [
            ("own", true, "writer", "writer"),
            ("own", false, "inline", "claim~v"),
            ("shared", false, "pv", "pv"),
            ("shared", true, "pv", "claim~v"),
        ] {
            let claim = Claim {
                name: name.into(),
                volume: "v".into(),
                is_read_only,
                is_ephemeral: false,
            };
            assert_eq!(directory_name(&pod, &claim, persistent_volume), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_mount_is_reported_and_goes_on() {
        for (duration, is_slow) in [(SLOW_MOUNT / 2, false), (SLOW_MOUNT * 2, true)] {
            let (started, mut is_reported) = (tokio::time::Instant::now(), false);
            report_if_slow(tokio::time::sleep(duration), || is_reported = true).await;
            assert_eq!(is_reported, is_slow);
            assert!(started.elapsed() >= duration);
        }
    }

    #[test]
    fn mount_options_cannot_override_read_only_or_foreground() {
        assert_eq!(
            export("a").unwrap().options().join(","),
            "retry=0,rw,bg,fg,ro"
        );
    }
}
