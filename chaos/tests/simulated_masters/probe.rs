//! What a master must do to count as serving.

use std::time::Duration;

use anyhow::{Result, bail};
use chaos::kubernetes::request::Request;
use chaos::kubernetes::resource::{self, PODS, REPLICA_SETS};
use chaos::kubernetes::servers::Servers;
use serde_json::json;
use simulation::system::Probe;
use tokio::time::sleep;

const NAMESPACE: &str = "default";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const POLLS: usize = 4;

/// Writes a ReplicaSet through the first server, and reads its pod once that is created and scheduled.
pub(crate) async fn serves(servers: &Servers, host: usize, probe: Probe) -> Result<()> {
    let send = async |request: Request| servers.send(0, &request).await;
    if probe.is_healed {
        send(Request::raw("/readyz")).await.into_result()?;
    }
    let name = format!("probe-{}", probe.started.as_millis());
    let set = json!({"metadata": {"name": name}, "spec": {
        "selector": {"matchLabels": {"probe": name}},
        "template": {"metadata": {"labels": {"probe": name}}, "spec": {
            "containers": [{"name": "main", "image": "probe"}],
            "tolerations": [{"operator": "Exists"}],
        }},
    }});
    let mut written = send(Request::create(REPLICA_SETS, NAMESPACE, set)).await;
    if written.is(409) {
        let patch = json!({"metadata": {"labels": {"host": host.to_string()}}});
        written = send(Request::patch(REPLICA_SETS, NAMESPACE, &name, patch)).await;
    }
    written.into_result()?;
    let scheduled = Request::list(PODS, NAMESPACE)
        .query("labelSelector", format!("probe={name}"))
        .query("fieldSelector", "spec.nodeName!=");
    for _ in 0..POLLS {
        sleep(POLL_INTERVAL).await;
        if !resource::items(&send(scheduled.clone()).await.into_result()?).is_empty() {
            return Ok(());
        }
    }
    bail!("{name} has no scheduled pod")
}
