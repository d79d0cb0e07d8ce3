//! [`Host`] on a real machine: composes cgroups, volumes, images, environment and CRI configuration.

use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use client::{EventType, View};
use k8s_openapi::api::core::v1::{Container, Pod, Secret};
use node_base::context::{Context, PodRange};
use node_base::files;
use node_base::spec::PodExt;
use node_network::policy::{PodUpdate, Policies};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::devices::{Devices, Dra};
use crate::environment::{Budget, Environment};
use crate::heartbeat::Health;
use crate::images::{ImageRequest, Images};
use crate::machine::Machine;
use crate::objects::{Data, Objects};
use crate::pod::admit::check_handler;
use crate::pod::config::{ContainerInputs, SandboxInputs, container_config, sandbox_config};
use crate::pod::runtime_class::RuntimeClasses;
use crate::pod::user_namespaces::{IdRange, UserNamespaces};
use crate::pod::{Host, HostError, NewContainer};
use crate::resources::cgroups::Cgroups;
use crate::resources::values::{container_resources, sandbox_resources};
use crate::runtime::{Capabilities, cri};
use crate::volumes::{VolumeError, Volumes, image_volumes};
use crate::{identity, logs};

/// A pod of a new cluster waits this long for the Service `kube-dns`, then starts without it.
const CLUSTER_DNS_WAIT: Duration = Duration::from_secs(10);
/// Without a master the pod range stays unchecked, and sandboxes must start all the same.
const POD_RANGE_WAIT: Duration = Duration::from_secs(5);
/// A container shows `ErrImagePull` for this long, then `ImagePullBackOff`.
const PULL_ERROR_SHOWN: Duration = Duration::from_secs(5);

const CONFIG_ERROR: &str = "CreateContainerConfigError";

pub(super) struct MachineHost {
    pub(super) ctx: Context,
    pub(super) machine: Machine,
    pub(super) capabilities: Arc<Capabilities>,
    pub(super) cgroups: Cgroups,
    pub(super) devices: Devices,
    pub(super) dra: Dra,
    pub(super) objects: Objects,
    pub(super) volumes: Volumes,
    pub(super) environment: Environment,
    pub(super) images: Images,
    pub(super) policies: Policies,
    pub(super) runtime_classes: RuntimeClasses,
    pub(super) user_namespaces: UserNamespaces,
    pub(super) health: watch::Receiver<Option<Health>>,
    pub(super) cluster_dns: watch::Receiver<Vec<IpAddr>>,
}

fn config_error(error: impl ToString) -> HostError {
    HostError::new(CONFIG_ERROR, error)
}

fn mount_error(error: VolumeError) -> HostError {
    match error {
        VolumeError::Csi(failure) => HostError {
            is_fatal: failure.is_fatal(),
            ..HostError::new(failure.reason, &failure)
        },
        error => HostError::new("FailedMount", error),
    }
}

/// The pod's pull Secrets that fit its budget, and the names of the others.
async fn read_pull_secrets<'a>(
    objects: &Objects,
    pod: &'a Pod,
) -> (Vec<Arc<Secret>>, Vec<&'a str>) {
    let mut secrets = Vec::new();
    let mut missing = Vec::new();
    let references = pod.pod_spec().image_pull_secrets.iter().flatten();
    let names = references.map(|one| one.name.as_str());
    let mut budget = Budget::new(pod, "the image pull Secrets");
    for name in names.filter(|name| !name.is_empty()) {
        let Ok(Some(mut secret)) = objects.secret(pod.namespace(), name).await else {
            missing.push(name);
            continue;
        };
        Arc::make_mut(&mut secret).retain_keys(|key| key.starts_with(".docker"));
        match budget.spend(secret.bytes()) {
            Ok(()) => secrets.push(secret),
            Err(_) => missing.push(name),
        }
    }
    (secrets, missing)
}

impl MachineHost {
    fn warn(&self, pod: &Pod, reason: &str, message: String) {
        self.ctx
            .recorder
            .event(&pod.reference(), EventType::Warning, reason, message);
    }

    async fn pod_range_usable(&self, pod: &Pod) {
        let mut range = self.ctx.pod_range.subscribe();
        _ = timeout(
            POD_RANGE_WAIT,
            range.wait_for(|it| *it != PodRange::Unchecked),
        )
        .await;
        let current = range.borrow().clone();
        if let PodRange::Blocked(cause) = current {
            self.warn(
                pod,
                "NetworkNotReady",
                format!("network is not ready: {cause}"),
            );
            // The context holds the sender, so the wait cannot fail.
            _ = range.wait_for(|it| *it == PodRange::Usable).await;
        }
    }

    /// A Secret that is missing or beyond the budget is reported, and the pull goes on without it.
    async fn pull_secrets(&self, pod: &Pod) -> Vec<Arc<Secret>> {
        let (secrets, missing) = read_pull_secrets(&self.objects, pod).await;
        if !missing.is_empty() {
            let names = missing.join(", ");
            let message = format!(
                "Unable to retrieve some image pull secrets ({names}); attempting to pull the image may not succeed."
            );
            self.warn(pod, "FailedToRetrieveImagePullSecret", message);
        }
        secrets
    }

    /// Pulls the images of the pod's volumes, then the container's, which is returned.
    async fn pull(&self, new: &NewContainer<'_>) -> Result<cri::Image, HostError> {
        let secrets = self.pull_secrets(new.pod).await;
        let sandbox = new.sandbox.config.clone().unwrap_or_default();
        let ensure = async |image: &str, policy: &str| {
            let request = ImageRequest {
                pod: new.pod,
                subject: new.pod.container_reference(&new.container.name),
                image,
                policy,
                secrets: &secrets,
                sandbox: &sandbox,
                handler: &new.sandbox.runtime_handler,
            };
            self.images
                .ensure(request)
                .await
                .map_err(|error| HostError {
                    retry_after: Some(match error.reason {
                        "ErrImagePull" => error.retry_after.min(PULL_ERROR_SHOWN),
                        _ => error.retry_after,
                    }),
                    ..HostError::new(error.reason, error.message)
                })
        };
        for (image, policy) in image_volumes(new.pod) {
            ensure(&image, &policy).await?;
        }
        let Container {
            image,
            image_pull_policy,
            ..
        } = new.container;
        ensure(
            image.as_deref().unwrap_or_default(),
            image_pull_policy.as_deref().unwrap_or_default(),
        )
        .await
    }

    async fn configure(
        &self,
        new: &NewContainer<'_>,
        image: &cri::Image,
    ) -> Result<cri::ContainerConfig, HostError> {
        let NewContainer {
            pod,
            container,
            attempt,
            pod_ips,
            ..
        } = *new;
        let mut env = self
            .environment
            .variables(pod, container, pod_ips)
            .await
            .map_err(config_error)?;
        let edits = self.devices.edit(pod, container).await?;
        edits.extend_env(&mut env);
        let mut mounts = self
            .volumes
            .mounts(pod, container, &env)
            .await
            .map_err(config_error)?;
        let hosts = identity::hosts_mount(&self.ctx, pod, container, pod_ips).await;
        mounts.extend(hosts.map_err(config_error)?);
        let mut expanded = container.clone();
        let words = expanded.command.iter_mut().chain(&mut expanded.args);
        Budget::new(pod, "the expanded command")
            .expand_command(words.flatten(), &env)
            .map_err(config_error)?;
        let devices = self.volumes.devices(pod, container).await;
        let inputs = ContainerInputs {
            config: &self.ctx.config,
            attempt,
            image,
            env: &env,
            mounts,
            devices: devices.map_err(config_error)?,
            resources: self.resources(pod, container),
            extra_groups: &self.volumes.supplemental_groups(pod.uid()),
            target_id: new.target_id.clone(),
            id_mappings: self
                .user_namespaces
                .id_mappings(pod)
                .await
                .map_err(config_error)?,
        };
        let id_mappings = inputs
            .id_mappings
            .map(IdRange::mappings)
            .unwrap_or_default();
        let mut config = container_config(pod, &expanded, inputs).map_err(config_error)?;
        edits
            .apply(&mut config, &id_mappings, &self.capabilities)
            .map_err(config_error)?;
        let log = self.ctx.config.container_log(pod, &container.name, attempt);
        let message = self
            .ctx
            .config
            .termination_log(pod.uid(), &container.name, attempt);
        let created = self
            .ctx
            .tasks
            .blocking(move || create_files(&log, &message))
            .await;
        created.map_err(|error| {
            config_error(format!("cannot create the container's files: {error}"))
        })?;
        Ok(config)
    }
}

/// Creates the log's directory, and a termination log that any user of the container can write.
fn create_files(log: &Path, termination_log: &Path) -> io::Result<()> {
    for file in [log, termination_log] {
        files::create_dirs(seams::disk::parent(file).as_path(), 0o755)?;
    }
    // The status of the previous run has its message by now.
    for old in fs::read_dir(seams::disk::parent(termination_log))? {
        fs::remove_file(old?.path())?;
    }
    files::write(termination_log, b"", 0o666)
}

#[async_trait]
impl Host for MachineHost {
    async fn prepare(&self, pod: &Arc<Pod>) -> Result<(), HostError> {
        self.objects.register(pod);
        self.cgroups.prepare(pod).await.map_err(|error| {
            HostError::new(
                "FailedCreatePodContainer",
                format!("unable to ensure pod container exists: {error}"),
            )
        })?;
        let span = spans::Span::child("mount volumes");
        let volumes = span.run(self.volumes.set_up(pod)).await;
        volumes.map_err(mount_error)?;
        Ok(self.devices.prepare(pod).await?)
    }

    fn update(&self, pod: &Arc<Pod>) {
        self.objects.register(pod);
        self.volumes.update(pod);
    }

    async fn network_ready(&self, pod: &Pod) {
        if pod.is_host_network() {
            return;
        }
        let error = |health: &Option<Health>| health.as_ref()?.network_error.clone();
        let mut health = self.health.clone();
        let current = error(&health.borrow());
        if let Some(current) = current {
            self.warn(
                pod,
                "NetworkNotReady",
                format!("network is not ready: {current}"),
            );
            // An error means that the agent is stopping.
            let _ = health.wait_for(|health| error(health).is_none()).await;
        }
        self.pod_range_usable(pod).await;
        if self.ctx.config.dns {
            let mut servers = self.cluster_dns.clone();
            let _ = timeout(CLUSTER_DNS_WAIT, servers.wait_for(|all| !all.is_empty())).await;
        }
    }

    async fn sandbox(
        &self,
        pod: &Pod,
        attempt: u32,
    ) -> Result<cri::RunPodSandboxRequest, HostError> {
        let config = &self.ctx.config;
        let runtime_handler = self
            .runtime_classes
            .handler(pod)
            .await
            .map_err(config_error)?;
        check_handler(pod, &self.capabilities, &runtime_handler)
            .map_err(|rejection| config_error(rejection.message))?;
        let cluster_dns = self.cluster_dns.borrow().clone();
        let (overhead, resources) = sandbox_resources(pod);
        let inputs = SandboxInputs {
            config,
            attempt,
            hostname: identity::hostname(pod, &config.cluster_domain).map_err(config_error)?,
            dns: identity::dns_config(&self.ctx, pod, &cluster_dns)
                .await
                .map_err(config_error)?,
            cgroup_parent: self.cgroups.parent(pod),
            extra_groups: &self.volumes.supplemental_groups(pod.uid()),
            overhead,
            resources,
            id_mappings: self
                .user_namespaces
                .id_mappings(pod)
                .await
                .map_err(config_error)?,
        };
        Ok(cri::RunPodSandboxRequest {
            config: Some(sandbox_config(pod, inputs).map_err(config_error)?),
            runtime_handler,
        })
    }

    fn track_network(&self, update: &PodUpdate<'_>) {
        self.policies.track(update);
    }

    async fn policies_ready(&self, pod: &Pod) -> Result<(), HostError> {
        if pod.is_host_network() {
            return Ok(());
        }
        self.policies
            .gate(pod.uid())
            .await
            .map_err(|obstacle| HostError::new("NetworkPolicyNotReady", obstacle))
    }

    async fn withdraw_network(&self, uid: &str, sandbox_id: &str) {
        self.policies.withdraw(uid, sandbox_id).await;
    }

    async fn container(&self, new: NewContainer<'_>) -> Result<cri::ContainerConfig, HostError> {
        let report = |text: &str| {
            let subject = new.pod.container_reference(&new.container.name);
            self.ctx.recorder.event(
                &subject,
                EventType::Warning,
                "Failed",
                format!("Error: {text}"),
            );
        };
        let image = self
            .pull(&new)
            .await
            .inspect_err(|error| report(error.reason))?;
        self.configure(&new, &image)
            .await
            .inspect_err(|error| report(&error.message))
    }

    fn resources(&self, pod: &Pod, container: &Container) -> cri::LinuxContainerResources {
        container_resources(pod, container, &self.machine)
    }

    async fn begin_resize(&self, pod: &Pod, running: &[(String, String)]) -> Result<(), String> {
        // First, since restarted containers need the room even if the check fails.
        self.cgroups
            .grow(pod)
            .await
            .map_err(|error| error.to_string())?;
        self.cgroups
            .check_shrink(pod, running)
            .await
            .map_err(|error| error.to_string())
    }

    async fn end_resize(&self, pod: &Pod) -> Result<(), String> {
        self.cgroups
            .shrink(pod)
            .await
            .map_err(|error| error.to_string())
    }

    fn holds_claims(&self, pod: &Pod) -> bool {
        self.dra.holds_claims(pod)
    }

    async fn unprepare(&self, uid: &str) -> Result<(), HostError> {
        Ok(self.dra.unprepare(uid).await?)
    }

    async fn release(&self, uid: &str) -> Result<(), String> {
        // Eviction waits for the cgroup's removal, which must therefore not wait for a driver.
        let mut cgroup = Ok(());
        let remove_cgroup = async { cgroup = self.cgroups.remove(uid).await };
        let volumes = self.volumes.tear_down_with(uid, remove_cgroup);
        // Side by side, so that a hung volume does not keep a device from the next pod.
        let (devices, volumes) = tokio::join!(self.devices.release(uid), volumes);
        volumes.map_err(|error| error.to_string())?;
        devices.map_err(|failure| failure.message)?;
        self.objects.unregister(uid);
        self.images.forget(uid);
        cgroup.map_err(|error| error.to_string())
    }

    async fn purge(&self, uid: &str) -> Result<(), String> {
        self.volumes
            .remove_pod_dir(uid)
            .await
            .map_err(|error| error.to_string())?;
        logs::remove_pod(&self.ctx, uid)
            .await
            .map_err(|error| error.to_string())
    }

    async fn pod_uids(&self) -> Vec<String> {
        let (disk, directory) = (self.ctx.seams.disk.clone(), self.ctx.config.pods_dir());
        // The next sweep finds what this one cannot list.
        let mut uids = self
            .ctx
            .tasks
            .blocking(move || disk.read_dir(&directory))
            .await
            .unwrap_or_default();
        uids.extend(self.volumes.pod_uids());
        uids.extend(self.cgroups.pod_uids().await);
        uids.extend(self.devices.pod_uids().await);
        uids
    }

    fn has_recursive_read_only(&self, pod: &Pod) -> bool {
        self.volumes.supports_recursive_read_only(pod)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::volumes::tests::Cluster;

    #[tokio::test]
    async fn only_the_credentials_in_pull_secrets_count_against_their_budget() {
        let cluster = Cluster::start().await;
        let directory = tempfile::tempdir().unwrap();
        let half = "x".repeat(500_000);
        let data = json!({ ".dockerconfigjson": half, "other": half });
        cluster.secret("s", data).await;
        let spec = json!({ "imagePullSecrets": vec![json!({ "name": "s" }); 14] });
        let pod = cluster.pod("app", spec, json!({})).await;
        let objects = Objects::new(&cluster.agent(directory.path()));
        objects.register(&pod);
        let (secrets, missing) = read_pull_secrets(&objects, &pod).await;
        assert_eq!((secrets.len(), missing), (12, vec!["s", "s"]));
    }
}
