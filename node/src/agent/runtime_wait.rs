//! Waits for the runtime's first response. Meanwhile the node registers, NotReady with the reason.

use std::sync::Arc;
use std::time::Duration;

use node_base::context::{Context, publish};
use tokio::sync::watch;
use tokio::time::sleep;

use super::health::Monitor;
use crate::heartbeat::{self, Health, is_ready};
use crate::machine::Machine;
use crate::runtime::{Capabilities, Runtime};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Fails only when the agent stops.
pub(super) async fn capabilities(
    ctx: &Context,
    machine: &Machine,
    runtime: &Arc<dyn Runtime>,
    monitor: &Monitor,
) -> Result<Arc<Capabilities>, watch::error::RecvError> {
    let interim = Context {
        tasks: ctx.tasks.child(),
        ..ctx.clone()
    };
    let mut capabilities = monitor.capabilities.clone();
    let known = async {
        capabilities
            .wait_for(Option::is_some)
            .await
            .map(|known| known.clone())
    };
    let known = tokio::select! {
        known = known => known,
        error = report_outage(&interim, machine, runtime, monitor) => Err(error),
    };
    interim.tasks.shutdown().await;
    known.map(Option::unwrap_or_default)
}

/// Runs a heartbeat from the first failed check on.
async fn report_outage(
    ctx: &Context,
    machine: &Machine,
    runtime: &Arc<dyn Runtime>,
    monitor: &Monitor,
) -> watch::error::RecvError {
    let mut last_error = monitor.last_error.clone();
    if let Err(error) = last_error.changed().await {
        return error;
    }
    let health = watch::Sender::new(None);
    let inputs = heartbeat::Inputs {
        machine: machine.clone(),
        runtime: runtime.clone(),
        capabilities: watch::channel(None).1,
        devices: watch::channel(None).1,
        health: health.subscribe(),
        pressure: watch::channel(Default::default()).1,
        annotations: watch::channel(Default::default()).1,
    };
    heartbeat::start(ctx, inputs);
    let (node, socket) = (
        heartbeat::own_node(ctx),
        ctx.config.runtime_socket.display(),
    );
    loop {
        // A Ready node gets the monitor's tolerance: agent and runtime may restart together.
        let may_be_ready = !node.is_synced() || node.list().iter().any(|node| is_ready(node));
        if !may_be_ready || monitor.health.borrow().is_some() {
            let error = format!(
                "container runtime is down: {socket}: {}",
                *last_error.borrow()
            );
            publish(
                &health,
                Some(Health {
                    runtime_error: Some(error),
                    ..Health::default()
                }),
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}
