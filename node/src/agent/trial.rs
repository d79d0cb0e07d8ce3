//! Finds out whether the runtime can start any sandbox: it calls itself ready also without runc or the pause image.
//!
//! A pod's failure may be its own, and must not let a user take the node out of service. It only prompts a trial with a
//! plain sandbox, whose result counts.

use std::sync::Arc;
use std::time::Duration;

use cni_files::Network;
use node_base::context::{SandboxHealth, publish};
use node_base::network_health::Part;
use node_network::network;
use seams::{Duty, Evidence};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::runtime::{self, Capabilities, Runtime, cri};

/// Also before the first trial, since most failures pass.
const INTERVAL: Duration = Duration::from_secs(10);
/// No pod can have this namespace.
const NAME: &str = "trireme.trial";
pub(super) const DUTY: Duty = Duty::new(Part::Sandboxes.code(), "start a trial sandbox")
    .remedy("see the log of the container runtime");

pub(super) async fn run(
    runtime: Arc<dyn Runtime>,
    health: watch::Sender<SandboxHealth>,
    cgroup_parent: String,
    evidence: Evidence,
) {
    clean_up(&*runtime).await;
    let mut has_failed = false;
    let mut changes = health.subscribe();
    loop {
        if *changes.borrow() == SandboxHealth::Working {
            has_failed = false;
            evidence.succeeded();
            _ = changes.wait_for(|it| *it != SandboxHealth::Working).await;
        }
        sleep(INTERVAL).await;
        if *changes.borrow() == SandboxHealth::Working {
            continue;
        }
        // A runtime that is down is reported as such.
        let Ok(capabilities) = Capabilities::of(&*runtime).await else {
            continue;
        };
        let loaded = network::loaded_networks(&capabilities.networks);
        let network = match !loaded.is_empty() && loaded.iter().all(Network::is_standalone) {
            true => cri::NamespaceMode::Pod,
            false => cri::NamespaceMode::Node,
        };
        let Err(error) = attempt(&*runtime, config(&cgroup_parent, network)).await else {
            publish(&health, SandboxHealth::Working);
            continue;
        };
        evidence.failed(&error);
        // One failure may be a restart of the runtime. Later errors name other sandboxes, and would rewrite the Node.
        if has_failed && *changes.borrow() == SandboxHealth::Suspect {
            publish(&health, SandboxHealth::Broken(error.message));
        }
        has_failed = true;
    }
}

/// It has no labels, so that the rest of the agent ignores it.
fn config(cgroup_parent: &str, network: cri::NamespaceMode) -> cri::PodSandboxConfig {
    let namespaces = cri::NamespaceOption {
        network: network.into(),
        ..Default::default()
    };
    cri::PodSandboxConfig {
        metadata: Some(cri::PodSandboxMetadata {
            name: NAME.into(),
            namespace: NAME.into(),
            uid: NAME.into(),
            attempt: 0,
        }),
        // Otherwise the runtime needs /etc/resolv.conf, which pods may not.
        dns_config: Some(cri::DnsConfig {
            servers: vec!["127.0.0.1".into()],
            ..Default::default()
        }),
        linux: Some(cri::LinuxPodSandboxConfig {
            cgroup_parent: cgroup_parent.into(),
            security_context: Some(cri::LinuxSandboxSecurityContext {
                namespace_options: Some(namespaces),
                ..Default::default()
            }),
            ..Default::default()
        }),
        ..Default::default()
    }
}

async fn attempt(runtime: &dyn Runtime, config: cri::PodSandboxConfig) -> runtime::Result<()> {
    // A failed attempt can leave one too.
    remove_sandboxes(runtime).await?;
    runtime.run_sandbox(config, "").await?;
    clean_up(runtime).await;
    Ok(())
}

async fn clean_up(runtime: &dyn Runtime) {
    if let Err(error) = remove_sandboxes(runtime).await {
        tracing::warn!(%error, "cannot remove the trial sandbox");
    }
}

async fn remove_sandboxes(runtime: &dyn Runtime) -> runtime::Result<()> {
    for sandbox in runtime.list_sandboxes(None).await? {
        if sandbox.metadata.is_some_and(|it| it.namespace == NAME) {
            runtime.stop_sandbox(&sandbox.id).await?;
            runtime.remove_sandbox(&sandbox.id).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::scripted::ScriptedRuntime;

    #[tokio::test(start_paused = true)]
    async fn the_failure_of_one_pod_is_not_the_nodes() {
        let runtime = Arc::new(ScriptedRuntime::default());
        runtime.run_sandbox(Default::default(), "").await.unwrap();
        let leftover = config("", cri::NamespaceMode::Node);
        runtime.run_sandbox(leftover, "").await.unwrap();
        let (sender, mut health) = watch::channel(SandboxHealth::Suspect);
        tokio::select! {
            () = run(runtime.clone(), sender, String::new(), Evidence::detached(DUTY)) => {}
            _ = health.changed() => {}
        }
        assert_eq!(*health.borrow(), SandboxHealth::Working);
        assert_eq!(
            runtime.state().journal[2..],
            ["stop sandbox", "run sandbox", "stop sandbox"]
        );
        assert_eq!(Vec::from_iter(runtime.state().sandboxes.keys()), ["0001"]);
    }
}
