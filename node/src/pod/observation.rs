//! A pod's sandboxes and containers as the runtime has them, and how they are read.

use std::io::{Read, Seek, SeekFrom};
use std::net::IpAddr;
use std::path::Path;

use client::View;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerUser, LinuxContainerUser, Pod};
use node_base::context::Context;
use node_base::files;

use super::config::IMAGE_ANNOTATION;
use super::record::{Exit, Record, Run};
use super::roles;
use crate::environment::conceal_start;
use crate::logs;
use crate::runtime::cri::{ContainerState, PodSandboxState};
use crate::runtime::{self, Runtime, cri};

/// Upstream's limits on termination messages.
const MESSAGE_BYTES: usize = 4 << 10;
const POD_MESSAGE_BYTES: usize = 12 << 10;
const LOG_FALLBACK_LINES: usize = 80;
const LOG_FALLBACK_BYTES: usize = 2 << 10;

#[derive(Debug, Clone, Default)]
pub(super) struct Observation {
    /// Oldest first.
    pub(super) sandboxes: Vec<Sandbox>,
    /// By attempt.
    pub(super) containers: Vec<Container>,
}

#[derive(Debug, Clone)]
pub(super) struct Sandbox {
    pub(super) id: String,
    pub(super) attempt: u32,
    pub(super) is_ready: bool,
    /// Read for a ready sandbox that the record does not have yet.
    pub(super) ips: Vec<IpAddr>,
}

#[derive(Debug, Clone)]
pub(super) struct Container {
    pub(super) id: String,
    pub(super) sandbox_id: String,
    pub(super) name: String,
    pub(super) attempt: u32,
    pub(super) state: ContainerState,
    /// Read if the container is new to the record or has exited since.
    pub(super) details: Option<Run>,
}

/// Reads the runtime's state of one pod. Details are requested only for changes.
pub(super) async fn observe(
    ctx: &Context,
    runtime: &dyn Runtime,
    record: &Record,
) -> runtime::Result<Observation> {
    let uid = Some(record.pod.uid());
    let (mut sandboxes, containers) =
        tokio::try_join!(runtime.list_sandboxes(uid), runtime.list_containers(uid))?;
    // Creation times come from the wall clock, which may have been set back.
    sandboxes.sort_by_key(|sandbox| sandbox.metadata.as_ref().map(|one| one.attempt));
    let mut observation = Observation::default();
    for sandbox in sandboxes {
        let is_ready = sandbox.state() == PodSandboxState::SandboxReady
            && !ctx.stale_sandboxes.borrow().contains(&sandbox.id);
        let ips = match is_ready && record.sandbox_id.as_ref() != Some(&sandbox.id) {
            true => sandbox_ips(runtime.sandbox_status(&sandbox.id, false).await?),
            false => Vec::new(),
        };
        observation.sandboxes.push(Sandbox {
            attempt: sandbox.metadata.map_or(0, |metadata| metadata.attempt),
            id: sandbox.id,
            is_ready,
            ips,
        });
    }
    for listed in containers {
        let state = listed.state();
        let metadata = listed.metadata.unwrap_or_default();
        let mut container = Container {
            id: listed.id,
            sandbox_id: listed.pod_sandbox_id,
            name: metadata.name,
            attempt: metadata.attempt,
            state,
            details: None,
        };
        if has_changed(record, &container) {
            let status = runtime.container_status(&container.id, false).await?;
            let mut run = run(status.status.unwrap_or_default(), ctx.now());
            add_termination_message(ctx, &record.pod, &container.name, &mut run).await;
            container.details = Some(run);
        }
        observation.containers.push(container);
    }
    observation
        .containers
        .sort_by_key(|container| container.attempt);
    Ok(observation)
}

fn has_changed(record: &Record, container: &Container) -> bool {
    match record.run(&container.name) {
        _ if container.state == ContainerState::ContainerCreated => false,
        Some(run) if run.id == container.id => {
            run.exit.is_none() && container.state == ContainerState::ContainerExited
        }
        Some(run) => container.attempt > run.attempt,
        None => true,
    }
}

fn sandbox_ips(response: cri::PodSandboxStatusResponse) -> Vec<IpAddr> {
    let network = response.status.and_then(|status| status.network);
    let network = network.unwrap_or_default();
    let additional = network.additional_ips.iter().map(|one| &one.ip);
    let all = std::iter::once(&network.ip).chain(additional);
    all.filter_map(|ip| ip.parse().ok()).collect()
}

fn run(mut status: cri::ContainerStatus, now: Timestamp) -> Run {
    let time = |nanos: i64| {
        Timestamp::from_nanosecond(nanos.into())
            .ok()
            .filter(|_| nanos > 0)
    };
    let exit = (status.state() == ContainerState::ContainerExited).then(|| Exit {
        code: status.exit_code,
        reason: status.reason.clone(),
        message: status.message.clone(),
        at: time(status.finished_at).map_or(now, |at| at.min(now)),
    });
    let user = status.user.and_then(|user| user.linux);
    let user = user.map(|user| LinuxContainerUser {
        uid: user.uid,
        gid: user.gid,
        supplemental_groups: Some(user.supplemental_groups).filter(|groups| !groups.is_empty()),
    });
    Run {
        id: status.id,
        attempt: status.metadata.map_or(0, |metadata| metadata.attempt),
        spec_image: status.annotations.remove(IMAGE_ANNOTATION),
        image: status.image.map(|image| image.image).unwrap_or_default(),
        image_id: status.image_ref,
        user: user.map(|user| ContainerUser { linux: Some(user) }),
        started_at: time(status.started_at),
        exit,
        ..Run::default()
    }
}

async fn add_termination_message(ctx: &Context, pod: &Pod, name: &str, run: &mut Run) {
    let (Some(exit), Some(member)) = (&mut run.exit, roles::member(pod, name)) else {
        return;
    };
    exit.message = conceal_start(std::mem::take(&mut exit.message), &member.spec);
    let limit = MESSAGE_BYTES.min(POD_MESSAGE_BYTES / roles::members(pod).count());
    let path = ctx.config.termination_log(pod.uid(), name, run.attempt);
    let mut message = ctx.tasks.blocking(move || read_end(&path, limit)).await;
    let falls_back =
        member.spec.termination_message_policy.as_deref() == Some("FallbackToLogsOnError");
    if falls_back && exit.code != 0 && message.as_ref().is_ok_and(String::is_empty) {
        let log = ctx.config.container_log(pod, name, run.attempt);
        message = logs::tail(ctx, log, LOG_FALLBACK_LINES, LOG_FALLBACK_BYTES.min(limit)).await;
    }
    let message =
        message.unwrap_or_else(|error| format!("Error on reading termination message: {error}"));
    if !exit.message.is_empty() && !message.is_empty() {
        exit.message.push_str(": ");
    }
    exit.message.push_str(&message);
}

/// The last bytes of a file; empty if it does not exist.
fn read_end(path: &Path, limit: usize) -> std::io::Result<String> {
    let Some(mut file) = files::if_exists(std::fs::File::open(path))? else {
        return Ok(String::new());
    };
    let limit = limit as u64;
    file.seek(SeekFrom::Start(
        file.metadata()?.len().saturating_sub(limit),
    ))?;
    let mut bytes = Vec::new();
    file.take(limit).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
