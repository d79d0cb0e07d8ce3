//! `/pods` and `/runningpods`, and the lookup of the pod and container that a request names.

use std::collections::BTreeMap;

use client::View;
use k8s_openapi::api::core::v1::{Container, Pod};
use node_base::pod_table::{PodEntry, PodTable};
use node_base::spec::PodExt;
use serde::Serialize;

use super::Server;
use super::response::{HttpError, Response, Result, json};
use super::route::Target;
use crate::runtime::{cri, labels};

/// The pods of the node with their latest status.
pub(super) fn list(server: &Server) -> Result<Response> {
    let entries = server.pods.list();
    pod_list(entries.iter().map(|entry| &*entry.pod).collect())
}

/// The pods that run according to the runtime; they have only names and images.
pub(super) async fn list_running(server: &Server) -> Result<Response> {
    let runtime = &server.runtime;
    let listed = tokio::try_join!(runtime.list_sandboxes(None), runtime.list_containers(None));
    let (sandboxes, containers) = listed.map_err(HttpError::internal)?;
    pod_list(running_pods(&sandboxes, &containers).values().collect())
}

fn pod_list(items: Vec<&Pod>) -> Result<Response> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct PodList<'a> {
        kind: &'a str,
        api_version: &'a str,
        metadata: BTreeMap<(), ()>,
        items: Vec<&'a Pod>,
    }
    json(&PodList {
        kind: "PodList",
        api_version: "v1",
        metadata: BTreeMap::new(),
        items,
    })
}

/// By UID.
fn running_pods(
    sandboxes: &[cri::PodSandbox],
    containers: &[cri::Container],
) -> BTreeMap<String, Pod> {
    let sandboxes = sandboxes
        .iter()
        .filter(|one| one.state() == cri::PodSandboxState::SandboxReady)
        .map(|one| (&one.labels, None));
    let containers = containers
        .iter()
        .filter(|one| one.state() == cri::ContainerState::ContainerRunning)
        .map(|one| (&one.labels, Some(one)));
    let mut pods = BTreeMap::<String, Pod>::new();
    for (labels, container) in sandboxes.chain(containers) {
        let Some(uid) = labels.get(labels::POD_UID) else {
            continue;
        };
        let pod = pods.entry(uid.clone()).or_default();
        pod.metadata.uid = Some(uid.clone());
        pod.metadata.name = labels.get(labels::POD_NAME).cloned();
        pod.metadata.namespace = labels.get(labels::POD_NAMESPACE).cloned();
        let container = container.map(|one| Container {
            name: one.metadata.clone().unwrap_or_default().name,
            image: one.image.as_ref().map(|image| image.image.clone()),
            ..Default::default()
        });
        let spec = pod.spec.get_or_insert_default();
        spec.containers.extend(container);
    }
    pods
}

/// A UID in the path may be that of a static pod's mirror.
pub(super) fn find(pods: &PodTable, target: &Target) -> Option<PodEntry> {
    let Some(uid) = &target.uid else {
        return pods.find(&target.namespace, &target.pod);
    };
    pods.list().into_iter().find(|entry| {
        (entry.pod.namespace(), entry.pod.name()) == (&target.namespace, &target.pod)
            && (entry.pod.uid() == uid || entry.mirror_uid.as_ref() == Some(uid))
    })
}

pub(super) fn has_container(pod: &Pod, container: &str) -> bool {
    has_tty(pod, container).is_some()
}

/// Whether a container of any kind has a terminal; `None` if the pod has no such container.
pub(super) fn has_tty(pod: &Pod, container: &str) -> Option<bool> {
    let spec = pod.pod_spec();
    let regular = spec.containers.iter().chain(pod.init_containers());
    let ephemeral = spec.ephemeral_containers.iter().flatten();
    regular
        .map(|one| (&one.name, one.tty))
        .chain(ephemeral.map(|one| (&one.name, one.tty)))
        .find_map(|(name, tty)| (name == container).then_some(tty == Some(true)))
}
