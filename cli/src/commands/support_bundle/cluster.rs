//! The sources of a support bundle behind the API: each server's health and metrics, and the cluster's objects.
//! Secrets, ConfigMaps, custom resources and the logs of pods are never requested.

use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use client::errors;
use futures::future::join_all;
use http::Request;
use kube::client::Body;
use seams::lock;
use serde_json::Value;
use tokio::time::{Instant, timeout, timeout_at};

use super::{Bundle, Content, redact};
use crate::base::access::Cluster;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A server without quorum answers for its health and metrics after a few seconds.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
const LIST_TIMEOUT: Duration = Duration::from_secs(20);
/// Bounds the memory and the archive of a large cluster.
const OBJECTS_MAX: usize = 5000;
/// They are read in so many pages.
const PAGES_MAX: usize = 10;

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
    let secrets = Mutex::new(std::mem::take(&mut bundle.secrets));
    let lists = COLLECTIONS.map(async |path| {
        let mut objects = Vec::new();
        let read = list(&client, path, OBJECTS_MAX, |mut page| {
            redact::objects(&mut page, &mut lock(&secrets));
            if let Value::Array(page) = page {
                objects.extend(page);
            }
        });
        (read.await, objects)
    });
    for (path, (read, objects)) in COLLECTIONS.into_iter().zip(join_all(lists).await) {
        let name = format!(
            "objects/{}.json",
            path.rsplit('/').next().unwrap_or_default()
        );
        if read.is_ok() || !objects.is_empty() {
            bundle.add(&name, Ok(Content::Json(objects.into())));
        }
        if let Err(error) = read {
            bundle.add(&name, Err(error));
        }
    }
    bundle.secrets = std::mem::take(&mut lock(&secrets));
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

/// Passes up to `max` objects to `take`, in pages. It is an error if there are more.
async fn list(
    client: &kube::Client,
    path: &str,
    max: usize,
    mut take: impl FnMut(Value),
) -> Result<()> {
    let deadline = Instant::now() + LIST_TIMEOUT;
    let limit = max / PAGES_MAX;
    // The watch cache serves this without a quorum, as it does version 0, for which it would ignore the limit.
    let mut start = "resourceVersion=1&resourceVersionMatch=NotOlderThan".to_string();
    for _ in 0..PAGES_MAX {
        let request = Request::get(format!("{path}?limit={limit}&{start}")).body(Vec::new())?;
        let page = timeout_at(deadline, client.request::<Value>(request)).await;
        let page = page.with_context(|| format!("not complete within {LIST_TIMEOUT:?}"))?;
        let mut page = page.map_err(|error| anyhow!(errors::message(&error)))?;
        take(page.get_mut("items").map(Value::take).unwrap_or_default());
        match page["metadata"]["continue"].as_str() {
            None | Some("") => return Ok(()),
            // A token is base64 for URLs.
            Some(token) => start = format!("continue={token}"),
        }
    }
    bail!("has only the first {max} objects")
}

#[cfg(test)]
mod tests {
    use apiserver::testing::Server;
    use apiserver_protocol::user::{MASTERS, User};

    use super::*;

    #[tokio::test]
    async fn lists_come_in_pages_without_a_quorum_and_stop_at_the_maximum() {
        const PATH: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
        let first = Server::start().await;
        let (server, store) = first.another_with_losses("second").await;
        for at in 0..2 * PAGES_MAX + 1 {
            let lease = format!(r#"{{"metadata":{{"name":"l{at}"}}}}"#);
            server.create(PATH, &lease).await.ok();
        }
        server.ask("GET", PATH, "").await.ok();
        store.cut_off(true);
        let service = server.service(User::new("admin", &[MASTERS]));
        let client = kube::Client::new(client::transport::transport(service), "default");
        let pages = async |max| {
            let mut lengths = Vec::new();
            let take = |page: Value| lengths.push(page.as_array().unwrap().len());
            (list(&client, PATH, max, take).await.is_ok(), lengths)
        };
        assert_eq!(pages(2 * PAGES_MAX).await, (false, vec![2; PAGES_MAX]));
        let all = vec![PAGES_MAX, PAGES_MAX, 1];
        assert_eq!(pages(PAGES_MAX * PAGES_MAX).await, (true, all));
    }
}
