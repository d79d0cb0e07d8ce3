//! Startup, readiness and liveness probes, and the handlers of lifecycle hooks.
//!
//! `schedule` decides when to probe and turns results into verdicts; `checks` makes single probes.

mod checks;
mod hooks;
mod http;
mod metrics;
mod schedule;
#[cfg(test)]
mod tests;
mod tls;

use std::future;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::EventType;
use go_http::Address;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod, Probe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use node_base::context::Context;
use node_base::spec::PodExt;
use seams::lock;
use tokio::time::{sleep, sleep_until};

use crate::keyed_semaphore::KeyedSemaphore;
use crate::runtime::{Runtime, cri};
use checks::Outcome;
use metrics::{Metrics, ProbeResult};
use schedule::Schedule;

/// The bound on the response body or command output that is kept.
const MAX_OUTPUT_BYTES: usize = 10 << 10;

/// A running container.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub(crate) pod: Arc<Pod>,
    pub(crate) container: Container,
    pub(crate) container_id: String,
    /// For a pod on the host network, the node's address.
    pub(crate) pod_ip: Option<IpAddr>,
    pub(crate) started_at: Timestamp,
}

impl Target {
    /// Resolves the host, which defaults to the pod's IP, and the port, which may be a name.
    fn address(&self, host: Option<&str>, port: &IntOrString) -> Result<Address, String> {
        let number = match port {
            IntOrString::Int(number) => *number,
            IntOrString::String(name) => {
                let mut ports = self.container.ports.iter().flatten();
                let named = ports.find(|port| port.name.as_ref() == Some(name));
                let number = named.map(|port| port.container_port).or(name.parse().ok());
                number.ok_or_else(|| format!("port {name} not found"))?
            }
        };
        let port = u16::try_from(number).ok().filter(|port| *port > 0);
        let port = port.ok_or_else(|| format!("invalid port number: {number}"))?;
        let host = match (host.filter(|host| !host.is_empty()), self.pod_ip) {
            (Some(host), _) => host.to_string(),
            (None, Some(ip)) => ip.to_string(),
            (None, None) => return Err("the pod has no IP address".into()),
        };
        Address::new(&host, port).map_err(|error| error.to_string())
    }
}

/// The type of a probe. `Debug` prints the name that events and metrics use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Startup,
    Readiness,
    Liveness,
}

impl Kind {
    /// A container's probe of this type.
    fn of(self, container: &Container) -> Option<&Probe> {
        match self {
            Self::Startup => container.startup_probe.as_ref(),
            Self::Readiness => container.readiness_probe.as_ref(),
            Self::Liveness => container.liveness_probe.as_ref(),
        }
    }

    /// Whether a verdict holds for the rest of the container's run.
    fn is_final(self, verdict: bool) -> bool {
        self == Self::Startup || (self == Self::Liveness && !verdict)
    }
}

/// Runs probes and hooks. Clones share the metrics.
#[derive(Clone)]
pub(crate) struct Prober {
    ctx: Context,
    runtime: Arc<dyn Runtime>,
    metrics: Arc<Mutex<Metrics>>,
    /// The exec probes that are running, by pod UID.
    execs: Arc<KeyedSemaphore>,
    /// The same for exec hooks. They have no timeout, so they must not hold up probes.
    exec_hooks: Arc<KeyedSemaphore>,
}

impl Prober {
    pub(crate) fn new(ctx: &Context, runtime: Arc<dyn Runtime>) -> Self {
        Self {
            ctx: ctx.clone(),
            runtime,
            metrics: Arc::default(),
            execs: Arc::default(),
            exec_hooks: Arc::default(),
        }
    }

    /// Probes a container until the future is dropped, and reports each verdict that differs from
    /// the last, which is `initial` at first. A probe that the container lacks succeeds. Probing
    /// ends with any startup verdict and with a liveness failure.
    pub(crate) async fn run(
        &self,
        target: Target,
        kind: Kind,
        initial: Option<bool>,
        report: impl Fn(bool) + Send + Sync,
    ) {
        match kind.of(&target.container) {
            Some(probe) => self.repeat(&target, kind, probe, initial, &report).await,
            None if initial != Some(true) => report(true),
            None => {}
        }
        future::pending().await
    }

    /// The page `/metrics/probes`.
    pub(crate) fn metrics(&self) -> String {
        let mut metrics = lock(&self.metrics);
        metrics.expire(self.ctx.seams.clock.now());
        metrics.render()
    }

    async fn repeat(
        &self,
        target: &Target,
        kind: Kind,
        probe: &Probe,
        mut last: Option<bool>,
        report: &(dyn Fn(bool) + Sync),
    ) {
        let clock = &self.ctx.seams.clock;
        lock(&self.metrics).expire(clock.now());
        let age = Duration::try_from(self.ctx.now().duration_since(target.started_at));
        let mut schedule = Schedule::new(probe, kind, age.unwrap_or_default());
        sleep(schedule.first_delay).await;
        loop {
            let started = clock.now();
            let outcome = self.check(target, probe, schedule.timeout).await;
            let result = match outcome {
                Ok(Outcome::Success | Outcome::Warning(_)) => ProbeResult::Successful,
                Ok(Outcome::Failure(_)) => ProbeResult::Failed,
                Err(_) => ProbeResult::Unknown,
            };
            lock(&self.metrics).count(target, kind, result, started + schedule.period);
            let is_success = result == ProbeResult::Successful;
            if schedule.counts(is_success) {
                self.record_event(target, kind, outcome);
                if result != ProbeResult::Unknown
                    && let Some(verdict) = schedule.record(is_success)
                {
                    if last.replace(verdict) != Some(verdict) {
                        report(verdict);
                    }
                    if kind.is_final(verdict) {
                        return;
                    }
                }
            }
            sleep_until(started + schedule.next_delay(last)).await;
        }
    }

    fn record_event(&self, target: &Target, kind: Kind, outcome: Result<Outcome, String>) {
        let (reason, what, detail) = match outcome {
            Ok(Outcome::Success) => return,
            Ok(Outcome::Warning(detail)) => ("ProbeWarning", "warning", detail),
            Ok(Outcome::Failure(detail)) => ("Unhealthy", "failed", detail),
            Err(error) => ("Unhealthy", "errored and resulted in unknown state", error),
        };
        let subject = target.pod.container_reference(&target.container.name);
        let message = format!("{kind:?} probe {what}: {detail}");
        self.ctx
            .recorder
            .event(&subject, EventType::Warning, reason, message);
    }
}

/// The beginning of a command's output.
fn exec_output(response: &cri::ExecSyncResponse) -> String {
    let bytes = response.stdout.iter().chain(&response.stderr);
    let bytes: Vec<u8> = bytes.take(MAX_OUTPUT_BYTES).copied().collect();
    String::from_utf8_lossy(&bytes).into_owned()
}
