//! Removes what a stopped agent left on its machine: pods, volumes, network configuration and state.
//!
//! Images and the data of PersistentVolumes stay, and so do the operator's files in `root_dir` and `run_dir`.

use std::io;

use futures::future::BoxFuture;
use node_base::config::Config;
use node_base::files::if_exists;
use seams::Tasks;

use crate::logs;
use crate::runtime::{CriRuntime, Runtime};
use crate::volumes::{cleanup, csi, root};

/// The agent's own directories in `root_dir`, apart from those of pods.
const STATE_DIRS: [&str; 3] = ["records", "checkpoints", "pki"];

/// Stops and removes all pods of the runtime. It does not need the runtime if the node has no pods. Idempotent.
///
/// # Errors
/// If the runtime does not respond, or cannot remove a pod.
pub fn remove_pods(config: &Config) -> BoxFuture<'_, io::Result<()>> {
    Box::pin(async move {
        if pod_uids(config)?.is_empty() {
            return Ok(());
        }
        let runtime = CriRuntime::new(&config.runtime_socket, config.runtime_timeout);
        let remove = async {
            for sandbox in runtime.list_sandboxes(None).await? {
                runtime.stop_sandbox(&sandbox.id).await?;
                runtime.remove_sandbox(&sandbox.id).await?;
            }
            crate::runtime::Result::Ok(())
        };
        remove.await.map_err(io::Error::other)
    })
}

/// Removes volumes, logs, the pod network, the rules of Services, policies and DNS, and the agent's state. Idempotent.
///
/// # Errors
/// The first step that fails.
pub fn remove_state<'a>(config: &'a Config, tasks: &'a Tasks) -> BoxFuture<'a, io::Result<()>> {
    Box::pin(async move {
        // First, because an unmount writes back, and the storage may be behind a Service or on the pod
        // network. Its error comes last: a busy volume must not keep the node's keys on the machine.
        let own = config.clone();
        let volumes = tasks.blocking(move || remove_pod_files(&own)).await;
        node_network::remove(config, tasks).await?;
        let config = config.clone();
        let remove = move || {
            // The checkpoints tell a later agent which volumes are still in use.
            let is_kept = |name: &str| name == "checkpoints" && volumes.is_err();
            for name in STATE_DIRS.into_iter().filter(|name| !is_kept(name)) {
                cleanup::remove(&config.root_dir.join(name))?;
            }
            volumes.and(root::release_run_dir(&config.run_dir))
        };
        tasks.blocking(remove).await
    })
}

/// Removes the logs and volumes of all pods, and then the staged volumes. Blocks.
fn remove_pod_files(config: &Config) -> io::Result<()> {
    let mut result = Ok(());
    for uid in pod_uids(config)? {
        result = result.and(logs::remove_pod_logs(&config.log_dir, &uid));
        result = result.and(cleanup::remove_pod_without_drivers(&config.pod_dir(&uid)));
    }
    // Left mounted, a staged volume would have two writers once another node attaches it.
    let staged = csi::staging_root(config);
    result.and(cleanup::unmount_idle(&staged))?;
    cleanup::remove(&staged)
}

fn pod_uids(config: &Config) -> io::Result<Vec<String>> {
    let entries = if_exists(std::fs::read_dir(config.pods_dir()))?;
    let names = entries.into_iter().flatten();
    names
        .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
        .collect()
}
