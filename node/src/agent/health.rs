//! Watches the runtime's health and features.

use std::sync::Arc;
use std::time::Duration;

use node_base::context::{Context, SandboxHealth, publish};
use node_base::network_health::Part;
use node_base::pod_table::{PodEntry, PodTable};
use node_network::network::PluginCheck;
use seams::{Duty, Evidence};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::heartbeat::Health;
use crate::runtime::{self, Capabilities, Runtime, cri};

const HEALTHY_INTERVAL: Duration = Duration::from_secs(5);
/// Short, so that a node is Ready soon after its network is.
const UNHEALTHY_INTERVAL: Duration = Duration::from_millis(500);
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// The kubelet's tolerance: a restart of the runtime does not make the node NotReady.
const DOWN_TOLERANCE: Duration = Duration::from_secs(30);
/// Going on would let containers escape their pod's limits, or lose isolation that they asked for.
const FEATURES_CHANGED: &str =
    "the container runtime's cgroup driver or features have changed; start the agent again";
const RELIST_STALLED: &str =
    "PLEG is not healthy: the container runtime has not listed its containers for 3m0s";
const DUTY: Duty = Duty::new("container-runtime", "reach the container runtime")
    .every(HEALTHY_INTERVAL)
    .remedy("check that it is running with its CRI plugin enabled");

/// Health and capabilities are `None` until they are known.
pub(super) struct Monitor {
    pub(super) health: watch::Receiver<Option<Health>>,
    pub(super) capabilities: watch::Receiver<Option<Arc<Capabilities>>>,
    /// The error of the last check that got no response.
    pub(super) last_error: watch::Receiver<String>,
}

struct Checker {
    ctx: Context,
    runtime: Arc<dyn Runtime>,
    table: PodTable,
    capabilities: watch::Sender<Option<Arc<Capabilities>>>,
    last_error: watch::Sender<String>,
    plugins: PluginCheck,
    down_since: Option<Instant>,
}

pub(super) fn start(ctx: &Context, runtime: Arc<dyn Runtime>, table: PodTable) -> Monitor {
    let mut checker = Checker {
        ctx: ctx.clone(),
        runtime,
        table,
        capabilities: watch::Sender::default(),
        last_error: watch::Sender::default(),
        plugins: PluginCheck::default(),
        down_since: None,
    };
    let (sender, health) = watch::channel(None);
    let monitor = Monitor {
        health,
        capabilities: checker.capabilities.subscribe(),
        last_error: checker.last_error.subscribe(),
    };
    let duty = DUTY.of(ctx.config.runtime_socket.display());
    ctx.keep(duty, |evidence| async move {
        loop {
            let health = checker.check(&evidence).await;
            let is_healthy = health == Some(Health::default());
            if health.is_some() {
                publish(&sender, health);
            }
            sleep(if is_healthy {
                HEALTHY_INTERVAL
            } else {
                UNHEALTHY_INTERVAL
            })
            .await;
        }
    });
    monitor
}

impl Checker {
    /// `None` keeps the last result.
    async fn check(&mut self, evidence: &Evidence) -> Option<Health> {
        let (mut health, networks) = match timeout(CHECK_TIMEOUT, self.query()).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => return self.unreachable(error.message, evidence),
            Err(_) => return self.unreachable("the request timed out".into(), evidence),
        };
        self.down_since = None;
        evidence.succeeded();
        if self.ctx.relists.is_stalled() {
            health.runtime_error.get_or_insert(RELIST_STALLED.into());
        }
        if health.network_error.is_none() {
            let result = self.plugins.run(&self.ctx.tasks, &networks).await;
            self.ctx
                .network_health
                .report(Part::Plugins, "attach pods", &result);
            // A NotReady node loses its running pods, which need no plugin. Those on the host's network do not count:
            // the pod that installs a network is one, and must not make the node Ready before its plugins work.
            if let Err(error) = result
                && self.table.attached()?.is_empty()
            {
                health.network_error =
                    Some(format!("container runtime network not ready: {error}"));
            }
        }
        health.runtime_error = health.runtime_error.or(self.check_sandboxes());
        Some(health)
    }

    /// Reports the last trial. Returns its error if being NotReady costs no running pod.
    fn check_sandboxes(&self) -> Option<String> {
        let result = match self.ctx.sandbox_health.borrow().clone() {
            SandboxHealth::Broken(error) => Err(error),
            SandboxHealth::Working | SandboxHealth::Suspect => Ok(()),
        };
        self.ctx
            .network_health
            .report(Part::Sandboxes, "start pods", &result);
        let error = result.err()?;
        let has_pods = self.table.list().iter().any(PodEntry::has_sandbox);
        (!has_pods).then(|| format!("container runtime cannot start pods: {error}"))
    }

    /// The runtime's own opinion, and its CNI networks.
    async fn query(&self) -> runtime::Result<(Health, Value)> {
        // First, so that the networks are no older than their readiness.
        let health = health_of(&self.runtime.status(false).await?);
        // A restart with another version or configuration can fall between two checks.
        let mut announced = Capabilities::of(&*self.runtime).await?;
        let networks = announced.networks.take();
        let known = self.capabilities.borrow().clone();
        if known
            .as_ref()
            .is_some_and(|known| !known.has_same_features(&announced))
        {
            self.ctx.tasks.fail(FEATURES_CHANGED);
        }
        if known.is_none_or(|known| known.version != announced.version) {
            self.capabilities.send_replace(Some(Arc::new(announced)));
        }
        Ok((health, networks))
    }

    fn unreachable(&mut self, error: String, evidence: &Evidence) -> Option<Health> {
        evidence.failed(&error);
        self.last_error.send_replace(error);
        let since = self.down_since.get_or_insert_with(Instant::now);
        (since.elapsed() >= DOWN_TOLERANCE).then(|| Health {
            runtime_error: Some("container runtime is down".into()),
            network_error: None,
        })
    }
}

fn health_of(response: &cri::StatusResponse) -> Health {
    let error = |kind: &str, prefix: &str| {
        let mut conditions = response.status.iter().flat_map(|status| &status.conditions);
        match conditions.find(|condition| condition.r#type == kind) {
            Some(condition) if condition.status => None,
            Some(cri::RuntimeCondition {
                reason, message, ..
            }) => Some(format!(
                "{prefix}: {kind}=false reason:{reason} message:{message}"
            )),
            None => Some(format!("{prefix}: {kind} is not reported")),
        }
    };
    Health {
        runtime_error: error("RuntimeReady", "container runtime not ready"),
        network_error: error("NetworkReady", "container runtime network not ready"),
    }
}
