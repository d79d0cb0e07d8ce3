//! The inspections of any API server that need the views of the controllers, and the parts that a master's share.

use std::sync::Arc;

use anyhow::{Context, Result};
use api::values::ip::Cidr;
use apiserver::instance::{Api, Inspection};
use client::errors;
use controllers::manifests::{self, ingress};
use controllers::node::Node;
use controllers::node_ipam::ranges;
use diagnosis::status::nodes;
use http::Request;
use seams::{Finding, Weight};
use serde_json::Value;

/// Adds the inspections of the nodes and of the built-in ingress controller. `pod_ranges` is a master's `cluster-cidr`.
pub(super) fn add_for_api(api: &Api, pod_ranges: &[String]) {
    let ranges = Arc::new(ranges::parse(&pod_ranges.join(",")));
    let nodes = Inspection::new("the nodes", move |api| of_nodes(api, ranges.clone()));
    api.inspections.add(nodes);
    api.inspections
        .add(Inspection::new("the manifests", of_manifests));
}

/// Adds the findings that a component of this master knows. `findings` may block.
pub(super) fn add_reporter(
    api: &Api,
    subject: &'static str,
    findings: impl Fn() -> Vec<Finding> + Send + Sync + 'static,
) {
    let findings: Arc<dyn Fn() -> Vec<Finding> + Send + Sync> = Arc::new(findings);
    let inspection = with(subject, &findings, |api, findings| {
        api.tasks.blocking(move || Ok(findings()))
    });
    api.inspections.add(inspection.local());
}

/// An inspection whose runs each get a clone of `state`.
pub(super) fn with<T, F>(
    subject: &'static str,
    state: &T,
    run: impl Fn(Arc<Api>, T) -> F + Send + Sync + 'static,
) -> Inspection
where
    T: Clone + Send + Sync + 'static,
    F: Future<Output = Result<Vec<Finding>>> + Send + 'static,
{
    let state = state.clone();
    Inspection::new(subject, move |api| run(api, state.clone()))
}

pub(super) fn client(api: &Arc<Api>) -> kube::Client {
    services::own_client(api, "trireme-inspections")
}

/// The cached Nodes. It blocks.
fn parse_nodes(api: &Api) -> Result<Vec<Node>> {
    let objects = api.objects().list("", "nodes", "");
    let parsed = objects
        .iter()
        .map(|one| serde_json::from_slice(&one.json()));
    parsed
        .collect::<Result<_, _>>()
        .context("cannot parse a Node")
}

async fn of_nodes(api: Arc<Api>, ranges: Arc<Vec<Cidr>>) -> Result<Vec<Finding>> {
    let inspecting = api.tasks.clone().blocking(move || {
        let ranges = Some(&ranges[..]).filter(|ranges| !ranges.is_empty());
        Ok(nodes::inspect(&parse_nodes(&api)?, ranges))
    });
    inspecting.await
}

async fn of_manifests(api: Arc<Api>) -> Result<Vec<Finding>> {
    let client = client(&api);
    let mut objects = Vec::new();
    for path in manifests::status_paths() {
        let response = client.request::<Value>(Request::get(path).body(Vec::new())?);
        objects.push(errors::if_found(response.await)?.unwrap_or_default());
    }
    let of_files = manifests::warnings(&objects[0], &objects[1]).into_iter();
    let of_files = of_files.map(|line| format!("manifests: {line}"));
    let of_ingress = ingress::warning(&client, false).await;
    let lines = of_files.chain(of_ingress.map(|line| format!("ingress: {line}")));
    Ok(Finding::each("manifests-dir", Weight::Warning, lines))
}
