//! Carries out one action of a plan. Each runs as a task of its own, so a slow pull or hook delays
//! nothing else.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use client::{EventType, View};
use k8s_openapi::api::core::v1::{Container, Lifecycle, LifecycleHandler};
use node_base::context::{SandboxHealth, publish};
use node_base::spec::PodExt;
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use tokio::net::unix::pipe;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::Services;
use super::host::{HostError, NewContainer};
use super::plan::{Action, RunId};
use super::record::{Failure, Record, until};
use super::resize::Allocation;
use super::signals::Signals;
use super::{record_file, roles, start_gate, status};
use crate::environment::conceal_start;
use crate::logs;
use crate::probes::{Kind, Target};
use crate::resources::values::sandbox_resources;
use crate::runtime::cri;

/// Even a force-deleted container gets this long between SIGTERM and SIGKILL.
const MIN_GRACE: Duration = Duration::from_secs(2);
/// The runtime reports an exit up to 0.4 s after the process has ended.
const EXIT_POLL: Duration = Duration::from_millis(50);
const EXIT_POLLS: u32 = 100;
/// A first attempt to prepare a pod that fails sooner gets no event: the API server's authorizer
/// may not have seen the pod yet, or a plugin may be about to register.
pub(super) const QUIET_PREPARE: Duration = Duration::from_secs(8);

/// The result of an action.
#[derive(Debug)]
pub(super) enum Outcome {
    Done,
    Cancelled,
    /// It was reported, and is retried with back-off.
    Failed,
    StartFailed(HostError),
    HookFailed,
    /// The process has ended, and the runtime still reports it as running.
    ExitUnreported,
    Resized(Allocation, Option<String>),
}

/// The context of one action.
pub(super) struct Job {
    pub(super) services: Arc<Services>,
    /// The record from which the action was planned.
    pub(super) record: Arc<Record>,
    pub(super) sandbox_attempt: u32,
    /// The ready sandbox has had a container.
    pub(super) is_sandbox_used: bool,
    /// The number of times that this action has just failed.
    pub(super) failures: u32,
    pub(super) signals: Arc<Signals>,
    pub(super) cancel: CancellationToken,
}

impl Job {
    /// Runtime calls that create something are not cancelled: their result would be unknown.
    pub(super) async fn run(self, action: Action) -> Outcome {
        let outcome = match &action {
            Action::RunSandbox { attempt } => self.run_sandbox(*attempt).await,
            Action::Start {
                container, attempt, ..
            } => self.start(container, *attempt).await,
            Action::Resize => Some(self.resize().await),
            _ => {
                self.cancel
                    .run_until_cancelled(self.cancellable(&action))
                    .await
            }
        };
        outcome.unwrap_or(Outcome::Cancelled)
    }

    async fn cancellable(&self, action: &Action) -> Outcome {
        let Services {
            ctx, runtime, host, ..
        } = &*self.services;
        let pod = &self.record.pod;
        match action {
            Action::Prepare => self.prepare().await,
            Action::PostStart(run) => {
                self.hook(run, "FailedPostStartHook", |hooks| &hooks.post_start)
                    .await
            }
            Action::PreStop(run) => {
                self.hook(run, "FailedPreStopHook", |hooks| &hooks.pre_stop)
                    .await
            }
            Action::Probe(run, kind) => self.probe(run, *kind).await,
            Action::AwaitExit(run) => match self.await_exit(&run.id).await {
                Some(outcome) => outcome,
                // The relist finds the exit.
                None => std::future::pending().await,
            },
            Action::Stop { id, deadline } => {
                let grace = deadline.map(|deadline| until(ctx.now(), deadline));
                let grace = grace.unwrap_or_default().max(MIN_GRACE);
                self.killed("KillContainer", runtime.stop_container(id, grace).await)
            }
            Action::StopSandbox { id } => {
                host.withdraw_network(pod.uid(), id).await;
                self.killed("KillPodSandbox", runtime.stop_sandbox(id).await)
            }
            Action::RemoveContainer { run, attempt } => {
                let log = logs::remove_container(ctx, pod, &run.container, *attempt, &run.id).await;
                self.cleaned("container log", log);
                self.cleaned("container", runtime.remove_container(&run.id).await)
            }
            Action::RemoveSandbox { id } => {
                self.cleaned("sandbox", runtime.remove_sandbox(id).await)
            }
            Action::Unprepare => match host.unprepare(pod.uid()).await {
                // An orphan has no object for an event.
                Err(error) if !pod.name().is_empty() => self.warn(error.reason, error.message),
                result => self.cleaned("claims", result.map_err(|error| error.message)),
            },
            Action::Release => {
                match self.cleaned("volumes and cgroup", host.release(pod.uid()).await) {
                    Outcome::Done if self.record.is_evicted() => {
                        self.cleaned("directories", host.purge(pod.uid()).await)
                    }
                    outcome => outcome,
                }
            }
            Action::Purge => match self.cleaned("directories", host.purge(pod.uid()).await) {
                Outcome::Done => self.cleaned("record", record_file::remove(ctx, pod.uid()).await),
                failed => failed,
            },
            Action::RunSandbox { .. } | Action::Start { .. } | Action::Resize => Outcome::Cancelled,
        }
    }

    fn warn(&self, reason: &str, message: String) -> Outcome {
        let subject = self.record.pod.reference();
        self.services
            .ctx
            .recorder
            .event(&subject, EventType::Warning, reason, message);
        Outcome::Failed
    }

    fn container_event(
        &self,
        name: &str,
        kind: EventType,
        reason: &str,
        message: impl Into<String>,
    ) {
        let subject = self.record.pod.container_reference(name);
        self.services
            .ctx
            .recorder
            .event(&subject, kind, reason, message);
    }

    fn killed(&self, step: &str, result: Result<(), impl Display>) -> Outcome {
        let Err(error) = result else {
            return Outcome::Done;
        };
        self.warn(
            "FailedKillPod",
            format!("error killing pod: failed to {step:?}: {error}"),
        )
    }

    fn cleaned(&self, part: &str, result: Result<(), impl Display>) -> Outcome {
        let Err(error) = result else {
            return Outcome::Done;
        };
        let pod = client::Key::of(&*self.record.pod);
        tracing::warn!(%pod, uid = self.record.pod.uid(), %error, "cannot remove the pod's {part}");
        Outcome::Failed
    }

    async fn prepare(&self) -> Outcome {
        let started = Instant::now();
        let prepared = async {
            start_gate::check(&self.record, &self.services.table.list())?;
            self.services.host.prepare(&self.record.applied_pod()).await
        };
        match prepared.await {
            Ok(()) => Outcome::Done,
            Err(error) if error.is_fatal => {
                let failure = Failure {
                    reason: error.reason.into(),
                    message: format!("Pod was rejected: {}", error.message),
                    is_disruption: false,
                };
                self.signals.evict(Duration::ZERO, failure);
                self.warn(error.reason, error.message)
            }
            Err(_) if self.failures == 0 && started.elapsed() < QUIET_PREPARE => Outcome::Failed,
            Err(error) => self.warn(error.reason, error.message),
        }
    }

    async fn run_sandbox(&self, attempt: u32) -> Option<Outcome> {
        let Services {
            ctx, runtime, host, ..
        } = &*self.services;
        let pod = self.record.applied_pod();
        let configure = async {
            host.network_ready(&pod).await;
            host.sandbox(&pod, attempt).await
        };
        let result = match self.cancel.run_until_cancelled(configure).await? {
            Ok(request) => {
                let config = request.config.unwrap_or_default();
                let id = runtime.run_sandbox(config, &request.runtime_handler).await;
                let is_plain = !pod.is_host_network() && request.runtime_handler.is_empty();
                if id.is_ok() && is_plain {
                    publish(&ctx.sandbox_health, SandboxHealth::Working);
                } else if id.is_err() && *ctx.sandbox_health.borrow() == SandboxHealth::Working {
                    publish(&ctx.sandbox_health, SandboxHealth::Suspect);
                }
                id.map_err(|error| error.to_string())
            }
            Err(error) => Err(error.message),
        };
        Some(match result {
            Ok(_) => Outcome::Done,
            Err(error) => self.warn(
                "FailedCreatePodSandBox",
                format!("Failed to create pod sandbox: {error}"),
            ),
        })
    }

    async fn start(&self, name: &str, attempt: u32) -> Option<Outcome> {
        let request = self
            .cancel
            .run_until_cancelled(self.configure(name, attempt))
            .await?;
        let result = match request {
            Ok(request) => self.create_and_start(name, attempt, request?).await,
            Err(error) => Err(error),
        };
        Some(result.map_or_else(Outcome::StartFailed, |()| Outcome::Done))
    }

    async fn configure(
        &self,
        name: &str,
        attempt: u32,
    ) -> Result<Option<cri::CreateContainerRequest>, HostError> {
        let Services { ctx, host, .. } = &*self.services;
        let pod = self.record.applied_to(name).apply_to(&self.record.pod);
        let (Some(member), Some(sandbox_id)) = (roles::member(&pod, name), &self.record.sandbox_id)
        else {
            return Ok(None);
        };
        if !self.is_sandbox_used {
            self.await_policies(name).await?;
        }
        let sandbox = host.sandbox(&pod, self.sandbox_attempt).await?;
        let mut ephemeral = pod.pod_spec().ephemeral_containers.iter().flatten();
        let target = ephemeral
            .find(|one| one.name == name)
            .and_then(|one| one.target_container_name.as_ref());
        let target_id = target.map(|target| {
            let missing = || {
                HostError::new(
                    "CreateContainerConfigError",
                    format!("unable to find target container {target}"),
                )
            };
            self.record
                .live(target)
                .map(|run| run.id.clone())
                .ok_or_else(missing)
        });
        let config = host
            .container(NewContainer {
                pod: &pod,
                container: &member.spec,
                attempt,
                sandbox: &sandbox,
                pod_ips: &status::pod_ips(&self.record, &ctx.node_ips()),
                target_id: target_id.transpose()?,
            })
            .await?;
        Ok(Some(cri::CreateContainerRequest {
            pod_sandbox_id: sandbox_id.clone(),
            config: Some(config),
            sandbox_config: sandbox.config,
        }))
    }

    /// Fails only to bring a new cause into the container's status, and is then retried at once.
    async fn await_policies(&self, name: &str) -> Result<(), HostError> {
        let history = self.record.containers.get(name);
        let reported = history.and_then(|one| one.start_error.as_ref());
        while let Err(error) = self.services.host.policies_ready(&self.record.pod).await {
            if reported.is_none_or(|reported| reported.message != error.message) {
                self.warn(error.reason, error.message.clone());
                return Err(HostError {
                    retry_after: Some(Duration::ZERO),
                    ..error
                });
            }
        }
        Ok(())
    }

    async fn create_and_start(
        &self,
        name: &str,
        attempt: u32,
        request: cri::CreateContainerRequest,
    ) -> Result<(), HostError> {
        let Services { ctx, runtime, .. } = &*self.services;
        let failed = |reason, message: String| {
            let message = match roles::member(&self.record.pod, name) {
                Some(member) => conceal_start(message, &member.spec),
                None => message,
            };
            self.container_event(
                name,
                EventType::Warning,
                "Failed",
                format!("Error: {message}"),
            );
            HostError::new(reason, message)
        };
        let id = runtime.create_container(request).await;
        let id = id.map_err(|error| failed("CreateContainerError", error.message))?;
        self.container_event(name, EventType::Normal, "Created", "Container created");
        let started = runtime.start_container(&id).await;
        started.map_err(|error| failed("RunContainerError", error.message))?;
        self.container_event(name, EventType::Normal, "Started", "Container started");
        if let Err(error) = logs::link(ctx, &self.record.pod, name, attempt, &id).await {
            tracing::warn!(id, %error, "cannot link the container's log; log collectors will miss it");
        }
        Ok(())
    }

    fn target(&self, run: &RunId) -> Option<Target> {
        let ctx = &self.services.ctx;
        let pod_ips = status::pod_ips(&self.record, &ctx.node_ips());
        Some(Target {
            pod: self.record.pod.clone(),
            container: roles::member(&self.record.pod, &run.container)?
                .spec
                .into_owned(),
            container_id: run.id.clone(),
            pod_ip: pod_ips.first().copied(),
            started_at: self
                .record
                .run(&run.container)?
                .running_since()
                .unwrap_or(ctx.now()),
        })
    }

    async fn hook(
        &self,
        run: &RunId,
        reason: &str,
        select: fn(&Lifecycle) -> &Option<LifecycleHandler>,
    ) -> Outcome {
        let Some(target) = self.target(run) else {
            return Outcome::Done;
        };
        let Some(handler) = target
            .container
            .lifecycle
            .as_ref()
            .and_then(|hooks| select(hooks).as_ref())
        else {
            return Outcome::Done;
        };
        let Err(error) = self.services.prober.hook(&target, handler).await else {
            return Outcome::Done;
        };
        // A hook's output may hold secrets, so the event does not quote it.
        let hook = reason.trim_start_matches("Failed");
        tracing::info!(pod = %client::Key::of(&*target.pod), container = run.container, error, "{hook} failed");
        self.container_event(
            &run.container,
            EventType::Warning,
            reason,
            format!("{hook} failed"),
        );
        Outcome::HookFailed
    }

    async fn probe(&self, run: &RunId, kind: Kind) -> Outcome {
        let Some(target) = self.target(run) else {
            return Outcome::Failed;
        };
        let initial = match kind {
            Kind::Startup => None,
            Kind::Liveness => Some(true),
            Kind::Readiness => self
                .record
                .run(&run.container)
                .map(|run| run.passed_readiness),
        };
        let prober = self.services.prober.clone();
        let report = |passed| self.signals.report(run, kind, passed);
        prober.run(target, kind, initial, report).await;
        Outcome::Failed
    }

    /// Waits on a pidfd of the container's process. `None` if the exit cannot be seen this way.
    async fn await_exit(&self, id: &str) -> Option<Outcome> {
        let runtime = &self.services.runtime;
        let pid = {
            let info = runtime.container_status(id, true).await.ok()?.info;
            #[derive(serde::Deserialize)]
            struct Info {
                pid: i32,
            }
            serde_json::from_str::<Info>(info.get("info")?).ok()?.pid
        };
        let descriptor = Pid::from_raw(pid.max(0)).map(|pid| pidfd_open(pid, PidfdFlags::NONBLOCK));
        let is_watched = matches!(descriptor, Some(Ok(_)));
        if let Some(Ok(descriptor)) = descriptor {
            // A pipe is tokio's only safe wrapper for the readiness of an arbitrary descriptor.
            let exit = pipe::Receiver::from_owned_fd_unchecked(descriptor).ok()?;
            exit.readable().await.ok()?;
        }
        for _ in 0..EXIT_POLLS {
            let status = runtime.container_status(id, false).await.ok()?.status?;
            if status.state() == cri::ContainerState::ContainerExited {
                return Some(Outcome::Done);
            }
            sleep(EXIT_POLL).await;
        }
        is_watched.then_some(Outcome::ExitUnreported)
    }

    async fn resize(&self) -> Outcome {
        let error = self.apply_resources().await.err();
        Outcome::Resized(Allocation::of(&self.record.pod), error)
    }

    /// The pod's cgroup grows first and shrinks last, so containers always fit into it.
    async fn apply_resources(&self) -> Result<(), String> {
        let Services { runtime, host, .. } = &*self.services;
        let pod = &self.record.pod;
        let containers = pod
            .init_containers()
            .iter()
            .chain(&pod.pod_spec().containers);
        let live =
            |container: &Container| self.record.live(&container.name).map(|run| run.id.clone());
        let running: Vec<(&Container, String)> = containers
            .filter_map(|one| Some((one, live(one)?)))
            .collect();
        let named = running
            .iter()
            .map(|(container, id)| (container.name.clone(), id.clone()));
        host.begin_resize(pod, &named.collect::<Vec<_>>()).await?;
        for (container, id) in &running {
            let updated = runtime
                .update_container_resources(id, host.resources(pod, container))
                .await;
            updated.map_err(|error| error.to_string())?;
        }
        host.end_resize(pod).await?;
        let Some(sandbox_id) = self.record.sandbox_id.clone() else {
            return Ok(());
        };
        let (overhead, resources) = sandbox_resources(pod);
        let request = cri::UpdatePodSandboxResourcesRequest {
            pod_sandbox_id: sandbox_id,
            overhead,
            resources,
        };
        runtime
            .update_sandbox_resources(request)
            .await
            .map_err(|error| error.to_string())
    }
}
