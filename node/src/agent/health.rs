//! Watches the runtime's health and features.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::context::Context;
use crate::heartbeat::Health;
use crate::runtime::{Capabilities, Runtime, cri};

const HEALTHY_INTERVAL: Duration = Duration::from_secs(5);
/// Short, so that a node is Ready soon after its network is.
const UNHEALTHY_INTERVAL: Duration = Duration::from_millis(500);
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// The kubelet's tolerance: a restart of the runtime does not make the node NotReady.
const DOWN_TOLERANCE: Duration = Duration::from_secs(30);
/// Going on would let containers escape their pod's limits, or lose isolation that they asked for.
const FEATURES_CHANGED: &str =
    "the container runtime's cgroup driver or features have changed; start the agent again";

/// Health and capabilities are `None` until they are known.
pub(super) struct Monitor {
    pub(super) health: watch::Receiver<Option<Health>>,
    pub(super) capabilities: watch::Receiver<Option<Arc<Capabilities>>>,
    /// The error of the last check that got no response.
    pub(super) last_error: watch::Receiver<String>,
}

pub(super) fn start(ctx: &Context, runtime: Arc<dyn Runtime>) -> Monitor {
    let (health_sender, health) = watch::channel(None);
    let (capabilities_sender, capabilities) = watch::channel(None::<Arc<Capabilities>>);
    let (error_sender, last_error) = watch::channel(String::new());
    let (socket, tasks) = (ctx.config.runtime_socket.clone(), ctx.tasks.clone());
    ctx.spawn("runtime health", async move {
        let mut down_since: Option<Instant> = None;
        loop {
            let check = async {
                // A restart with another version or configuration can fall between two checks.
                let announced = Capabilities::of(&*runtime).await?;
                let known = capabilities_sender.borrow().clone();
                if known.as_ref().is_some_and(|known| !known.has_same_features(&announced)) {
                    tasks.fail(FEATURES_CHANGED);
                }
                if known.is_none_or(|known| known.version != announced.version) {
                    capabilities_sender.send_replace(Some(Arc::new(announced)));
                }
                runtime.status(false).await
            };
            let status = match timeout(CHECK_TIMEOUT, check).await {
                Ok(status) => status.map_err(|error| error.message),
                Err(_) => Err("the request timed out".into()),
            };
            let health = match status {
                Ok(status) => {
                    if down_since.take().is_some() {
                        tracing::info!("the container runtime is reachable");
                    }
                    Some(health_of(&status))
                }
                Err(error) => {
                    if down_since.is_none() {
                        let socket = socket.display();
                        tracing::warn!(%socket, error, "cannot reach the container runtime; check that it is running with its CRI plugin enabled");
                    }
                    error_sender.send_replace(error);
                    let since = down_since.get_or_insert_with(Instant::now);
                    (since.elapsed() >= DOWN_TOLERANCE).then(|| Health {
                        runtime_error: Some("container runtime is down".into()),
                        network_error: None,
                    })
                }
            };
            let is_healthy = health == Some(Health::default());
            if health.is_some() && health != *health_sender.borrow() {
                health_sender.send_replace(health);
            }
            sleep(if is_healthy { HEALTHY_INTERVAL } else { UNHEALTHY_INTERVAL }).await;
        }
    });
    Monitor {
        health,
        last_error,
        capabilities,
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
