//! Requests to the running cluster, as JSON.

use std::time::Duration;

use anyhow::{Context, anyhow};
use client::local_path::{RETENTION_KEY, RETENTION_MAP, RETENTION_NAMESPACE};
use client::{dynamic, errors};
use http::header::CONTENT_TYPE;
use http::{Method, Request};
use kube::{Error, Result};
use seams::Backoff;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use super::escape;
use crate::fate::Keeper;

/// Requests in flight, and so whole objects in memory.
pub(super) const CONCURRENCY: usize = 8;
pub(super) const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(4));
/// Longer than the 30 s that a webhook may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(40);
/// Covers the failover of a master.
const FAILOVER_DEADLINE: Duration = Duration::from_secs(15);
/// As kubectl's.
const PAGE_SIZE: usize = 500;

/// A client that retries through a failover.
pub struct Live(pub kube::Client);

impl Live {
    pub(super) async fn get(&self, path: &str) -> Result<Option<Value>> {
        errors::if_found(self.send(Method::GET, path, Vec::new()).await)
    }

    /// The same, with an error for users.
    pub(super) async fn read(&self, path: &str) -> anyhow::Result<Option<Value>> {
        let found = self.get(path).await;
        found.map_err(|error| anyhow!("cannot get {path} from the cluster: {}", message(&error)))
    }

    /// What a node says about deleted volumes; `None` if its Node is gone.
    pub(super) async fn keeper(&self, node: &str) -> anyhow::Result<Option<Keeper>> {
        let node = match self.get(&format!("/api/v1/nodes/{}", escape(node))).await {
            Err(error) if errors::is_forbidden(&error) => return Ok(Some(Keeper::default())),
            found => {
                found.map_err(|error| anyhow!("cannot get node {node}: {}", message(&error)))?
            }
        };
        let mut keeper = node.as_ref().map(Keeper::of);
        let path = format!("/api/v1/namespaces/{RETENTION_NAMESPACE}/configmaps/{RETENTION_MAP}");
        if let (Some(keeper), Ok(Some(map))) = (&mut keeper, self.get(&path).await)
            && map["data"][RETENTION_KEY] == "0"
        {
            keeper.list = None;
        }
        Ok(keeper)
    }

    /// Visits the objects of a collection, one page at a time.
    pub(super) async fn list(&self, path: &str, visit: impl FnMut(Value)) -> anyhow::Result<()> {
        let get = |page: String| async move {
            let page = self.read(&page).await?;
            page.with_context(|| format!("the cluster does not serve {path}"))
        };
        dynamic::list(&format!("{path}?limit={PAGE_SIZE}"), usize::MAX, get, visit).await?;
        Ok(())
    }

    /// A POST, a PUT or a merge patch. Callers tolerate that it is repeated after a lost response.
    pub(super) async fn write(&self, method: Method, path: &str, body: &Value) -> Result<Value> {
        let path = format!("{path}?fieldManager=trireme-restore");
        self.send(method, &path, body.to_string().into()).await
    }

    async fn send(&self, method: Method, path: &str, body: Vec<u8>) -> Result<Value> {
        let content_type = match method {
            Method::PATCH => "application/merge-patch+json",
            _ => "application/json",
        };
        let (deadline, mut backoff) = (Instant::now() + FAILOVER_DEADLINE, BACKOFF);
        loop {
            let request = Request::builder()
                .method(&method)
                .uri(path)
                .header(CONTENT_TYPE, content_type);
            let request = request.body(body.clone()).map_err(Error::HttpError)?;
            let response = timeout(REQUEST_TIMEOUT, self.0.request(request)).await;
            match response.unwrap_or_else(|elapsed| Err(Error::Service(elapsed.into()))) {
                Err(error) if is_outage(&error) && Instant::now() < deadline => {
                    sleep(backoff.next_exact()).await
                }
                response => return response,
            }
        }
    }
}

/// Whether an error concerns the whole API. A failing webhook gives 500, and concerns only some objects.
pub(super) fn is_outage(error: &Error) -> bool {
    errors::is_transient(error) && errors::status(error).is_none_or(|status| status.code != 500)
}

/// An error on one line. A webhook chooses its own text, so control characters are dropped.
pub(super) fn message(error: &Error) -> String {
    let text = match errors::status(error) {
        Some(_) => errors::message(error),
        None => errors::chain(error),
    };
    terminal::printable(&text)
}
