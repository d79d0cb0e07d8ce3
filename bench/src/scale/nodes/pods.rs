//! The requests that a real node makes for a pod besides its status: those of the service account volume, and events.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};

use anyhow::Result;
use client::{Informer, Packed, Subscription, View};
use k8s_openapi::api::core::v1::Pod;
use seams::{Tasks, lock};
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

use super::{Counted, Load, Shard, note_error, watch};
use crate::scale::api::Api;

/// Bounds the pod starts of a process. Its nodes share one thread, whose backlog would look like a slow server.
static STARTS: Semaphore = Semaphore::const_new(32);

/// Aborted when it is dropped.
struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[derive(Default)]
struct Running {
    /// The watch of each namespace, which its pods share.
    watches: HashMap<String, Weak<Task>>,
    /// The tasks that each pod keeps alive, by its UID.
    pods: HashMap<String, Vec<Arc<Task>>>,
}

pub(super) fn follow(
    informer: &Informer<Packed<Pod>>,
    node: String,
    api: Api,
    shard: Arc<Shard>,
    tasks: Tasks,
) -> Subscription {
    let running = Mutex::new(Running::default());
    informer.on_change(move |old, new| match (old, new) {
        (None, Some(pod)) => {
            let mut running = lock(&running);
            let requests = Box::pin(start(api.clone(), node.clone(), pod.clone(), shard.clone()));
            let mut owned = vec![Arc::new(Task(tasks.spawn("pod", async {
                requests.await.unwrap_or_else(|error| note_error(format!("{error:#}")));
            })))];
            if shard.has(Load::ConfigMaps) {
                let namespace = pod.namespace();
                let known = running.watches.entry(namespace.into()).or_default();
                let shared = known.upgrade().unwrap_or_else(|| {
                    let path = format!("/api/v1/namespaces/{namespace}/configmaps?fieldSelector=metadata.name%3Dkube-root-ca.crt&");
                    Arc::new(Task(tasks.spawn("watch", watch::follow(api.clone(), path, None))))
                });
                *known = Arc::downgrade(&shared);
                owned.push(shared);
            }
            running.pods.insert(pod.uid().into(), owned);
        }
        (Some(pod), None) => drop(lock(&running).pods.remove(pod.uid())),
        _ => {}
    })
}

async fn start(api: Api, node: String, pod: Arc<Packed<Pod>>, shard: Arc<Shard>) -> Result<()> {
    let _counted = Counted::new(|stats| &mut stats.starting);
    let _permit = STARTS.acquire().await?;
    let path = format!("/api/v1/namespaces/{}", pod.namespace());
    let mut reference =
        json!({"apiVersion": "v1", "kind": "Pod", "name": pod.name(), "uid": pod.uid()});
    if shard.has(Load::Tokens) {
        let request = json!({"spec": {"expirationSeconds": 3607, "boundObjectRef": reference}});
        api.create((format!("{path}/serviceaccounts/default/token"), request))
            .await?;
    }
    reference["namespace"] = pod.namespace().into();
    if shard.has(Load::Events) {
        for (at, reason) in ["Pulled", "Created", "Started"].into_iter().enumerate() {
            let event = json!({
                "metadata": {"name": format!("{}.{at}", pod.name())}, "involvedObject": reference,
                "type": "Normal", "reason": reason, "message": format!("{reason} container c"), "count": 1,
                "source": {"component": "kubelet", "host": node},
            });
            api.create((format!("{path}/events"), event)).await?;
        }
    }
    Ok(())
}
