//! The sources of a support bundle behind the API: each server's health and metrics, and the cluster's objects.
//! Secrets, ConfigMaps, custom resources and the logs of pods are never requested.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use client::errors;
use futures::future::join_all;
use http::Request;
use kube::client::Body;
use serde_json::Value;
use tokio::time::timeout;

use super::{Bundle, Content, redact};
use crate::base::access::Cluster;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A server without quorum answers for its health and metrics after a few seconds.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
const LIST_TIMEOUT: Duration = Duration::from_secs(20);
/// Bounds the memory and the archive of a large cluster.
const OBJECTS_MAX: usize = 5000;

const PAGES: [(&str, &str); 4] = [
    ("version", "/version"),
    ("livez", "/livez?verbose"),
    ("readyz", "/readyz?verbose"),
    ("metrics", "/metrics"),
];

const COLLECTIONS: [&str; 18] = [
    "/api/v1/events",
    "/api/v1/namespaces",
    "/api/v1/nodes",
    "/api/v1/persistentvolumeclaims",
    "/api/v1/persistentvolumes",
    "/api/v1/pods",
    "/api/v1/services",
    "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations",
    "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations",
    "/apis/apiregistration.k8s.io/v1/apiservices",
    "/apis/apps/v1/daemonsets",
    "/apis/apps/v1/deployments",
    "/apis/apps/v1/statefulsets",
    "/apis/batch/v1/jobs",
    "/apis/coordination.k8s.io/v1/leases",
    "/apis/networking.k8s.io/v1/networkpolicies",
    "/apis/policy/v1/poddisruptionbudgets",
    "/apis/storage.k8s.io/v1/volumeattachments",
];

/// The URLs of the API servers in the report of `trireme status`.
pub(super) fn servers(status: &Value) -> Vec<String> {
    let servers = status["apiServers"].as_array().into_iter().flatten();
    servers
        .filter_map(|server| server["url"].as_str())
        .map(str::to_string)
        .collect()
}

pub(super) async fn collect(
    bundle: &mut Bundle,
    kubeconfig: &[PathBuf],
    context: Option<&str>,
    mut servers: Vec<String>,
) -> Result<()> {
    let cluster = Cluster::open(kubeconfig, context).await?;
    if servers.is_empty() {
        servers.push(cluster.server().to_string());
    }
    let requests = servers.iter().flat_map(|url| PAGES.map(|page| (url, page)));
    let pages = requests.map(async |(url, (name, path))| {
        let authority = url
            .rsplit(['/', '@'])
            .find(|part| !part.is_empty())
            .unwrap_or_default();
        let directory = authority.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        (
            format!("apiservers/{directory}/{name}"),
            page(&cluster, url, path).await,
        )
    });
    let pages = join_all(pages).await;
    let is_reachable = pages.iter().any(|(_, page)| page.is_ok());
    for (name, page) in pages {
        let content = if name.ends_with("metrics") {
            Content::Metrics
        } else {
            Content::Text
        };
        bundle.add(&name, page.map(content));
    }
    ensure!(
        is_reachable,
        "no API server responds, so no objects were read"
    );

    let client = cluster.client()?;
    let lists = join_all(COLLECTIONS.map(|path| list(&client, path))).await;
    for (path, list) in COLLECTIONS.into_iter().zip(lists) {
        let name = format!(
            "objects/{}.json",
            path.rsplit('/').next().unwrap_or_default()
        );
        let objects = list.map(|mut list| {
            let mut objects = list.get_mut("items").map(Value::take).unwrap_or_default();
            let has_more = list["metadata"]["continue"]
                .as_str()
                .is_some_and(|token| !token.is_empty());
            // A cache may ignore the limit.
            if let Some(all) = objects
                .as_array_mut()
                .filter(|all| has_more || all.len() > OBJECTS_MAX)
            {
                all.truncate(OBJECTS_MAX);
                bundle.add(
                    &name,
                    Err(anyhow!("has only the first {OBJECTS_MAX} objects")),
                );
            }
            redact::objects(&mut objects, &mut bundle.secrets);
            Content::Json(objects)
        });
        bundle.add(&name, objects);
    }
    Ok(())
}

/// A page of one server. The body of a failing health check is a result too.
async fn page(cluster: &Cluster, url: &str, path: &str) -> Result<String> {
    let read = async {
        let response = cluster
            .of_one(url, CONNECT_TIMEOUT)?
            .send(Request::get(path).body(Body::empty())?)
            .await?;
        let status = response.status();
        ensure!(
            status.is_success() || (status.is_server_error() && path.ends_with("verbose")),
            "{status}"
        );
        Ok(String::from_utf8_lossy(&response.into_body().collect_bytes().await?).into_owned())
    };
    timeout(PAGE_TIMEOUT, read)
        .await
        .with_context(|| format!("no response within {PAGE_TIMEOUT:?}"))?
}

/// From the watch cache, which also answers without a quorum.
async fn list(client: &kube::Client, path: &str) -> Result<Value> {
    let request =
        Request::get(format!("{path}?limit={OBJECTS_MAX}&resourceVersion=0")).body(Vec::new())?;
    let list = timeout(LIST_TIMEOUT, client.request(request)).await;
    let list = list.with_context(|| format!("no response within {LIST_TIMEOUT:?}"))?;
    list.map_err(|error| anyhow!(errors::message(&error)))
}
