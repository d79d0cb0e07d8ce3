//! The workload: pods with one pause container, bound to their node so that no scheduler is timed.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::events;
use crate::http::{Connection, Request, insist, send_all};
use crate::node::machine::Machine;
use crate::node::testbed::Testbed;

const PODS: &str = "/api/v1/namespaces/default/pods";
const IMAGE: &str = "trireme.local/pause:1";
const DELETION_POLL: Duration = Duration::from_millis(200);

/// Runs one pod on every node, which shows that its agent has started.
pub(crate) async fn warm_up(testbed: &Testbed) -> Result<()> {
    for machine in testbed.machines() {
        start(testbed, machine, "warm-up", 1).await?;
    }
    delete_all(testbed).await
}

/// Creates `count` pods at once. Returns for each the time until a watch showed it Ready.
pub(crate) async fn start(
    testbed: &Testbed,
    machine: &Machine,
    group: &str,
    count: u16,
) -> Result<Vec<Duration>> {
    start_with(testbed, machine, group, count, &spec(machine)).await
}

/// The same with a changed [`spec`].
pub(crate) async fn start_with(
    testbed: &Testbed,
    machine: &Machine,
    group: &str,
    count: u16,
    spec: &Value,
) -> Result<Vec<Duration>> {
    let action = format!("start {count} pods on {}", machine.name);
    let prefix = format!("{group}-{}-", machine.name);
    let burst = burst(testbed.api(), machine.name, &prefix, count.into(), spec);
    testbed.step(&action, burst).await
}

async fn burst(
    api: &Connection,
    node: &str,
    prefix: &str,
    count: usize,
    spec: &Value,
) -> Result<Vec<Duration>> {
    let selector = format!("fieldSelector=spec.nodeName%3D{node}");
    let mut watch = api.watch(PODS, &selector).await?;
    let mut latencies = vec![None; count];
    let started = Instant::now();
    let requests = (0..count).map(|n| Request::post(PODS, pod(&format!("{prefix}{n}"), spec)));
    let observe = async {
        while latencies.contains(&None) {
            let record = |event: &[u8]| {
                let number = events::number(event, prefix).filter(|_| events::is_ready(event));
                if let Some(latency) = number.and_then(|n| latencies.get_mut(n)) {
                    latency.get_or_insert(started.elapsed());
                }
            };
            ensure!(watch.next(record).await?, "the watch ended");
        }
        Ok(())
    };
    let create = send_all(std::slice::from_ref(api), count, requests);
    tokio::try_join!(create, observe)?;
    Ok(latencies.into_iter().flatten().collect())
}

pub(crate) fn spec(machine: &Machine) -> Value {
    json!({ "nodeName": machine.name, "containers": [{ "name": "pause", "image": IMAGE }] })
}

fn pod(name: &str, spec: &Value) -> String {
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": name },
        "spec": spec,
    });
    pod.to_string()
}

/// Deletes all pods gracefully and waits until their nodes have removed them.
pub(crate) async fn delete_all(testbed: &Testbed) -> Result<()> {
    let api = testbed.api();
    let list = Request::get(&format!("{PODS}?limit=1"));
    let delete = async {
        insist(api, &Request::delete(PODS)).await?;
        loop {
            let pods: Value = serde_json::from_slice(&api.call(&list).await?.success()?)?;
            if pods["items"][0].is_null() {
                return Ok(());
            }
            tokio::time::sleep(DELETION_POLL).await;
        }
    };
    testbed.step("delete the pods", delete).await
}
