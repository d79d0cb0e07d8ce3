//! Removes the run's namespace, also from a bare API server that has no namespace controller.

use std::time::Duration;

use anyhow::{Result, bail};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::kubernetes::discovery;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{self, NAMESPACES, SERVICE_ACCOUNTS};
use crate::kubernetes::servers::Servers;

const DEADLINE: Duration = Duration::from_secs(120);
/// The namespace controller of upstream waits 5 seconds before it begins.
const CONTROLLER_DELAY: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Deletes the namespace and waits until it is gone.
pub(super) async fn remove(servers: &Servers, name: &str) -> Result<()> {
    let account = Request::get(SERVICE_ACCOUNTS, name, "default");
    let has_controllers = !servers.retry(&account, DEADLINE / 4).await.is(404);
    let delete = Request::delete(NAMESPACES, "", name);
    let reply = servers.retry(&delete, DEADLINE / 4).await;
    // A conflict means that it is terminating already.
    if !reply.is(404) && !reply.is(409) {
        reply.into_result()?;
    }
    let (began, get) = (Instant::now(), Request::get(NAMESPACES, "", name));
    let mut must_finalize = !has_controllers;
    while began.elapsed() < DEADLINE {
        let reply = servers.retry(&get, DEADLINE / 4).await;
        if reply.is(404) {
            return Ok(());
        }
        if must_finalize && reply.is_ok() && began.elapsed() >= CONTROLLER_DELAY {
            must_finalize = !finalize(servers, reply.body).await?;
        }
        sleep(POLL_INTERVAL).await;
    }
    bail!("it is still terminating after {DEADLINE:?}")
}

/// Does the namespace controller's work: deletes the contents, then the finalizer. Returns false after a conflict.
async fn finalize(servers: &Servers, mut namespace: Value) -> Result<bool> {
    let name = resource::name(&namespace).to_owned();
    for version in discovery::versions(servers).await? {
        for served in discovery::resources(servers, &version).await? {
            if served.resource.is_namespaced && served.can_delete_collection {
                let request = Request::delete(served.resource, &name, "").timeout(DEADLINE / 2);
                servers.retry(&request, DEADLINE).await.into_result()?;
            }
        }
    }
    namespace["spec"]["finalizers"] = json!([]);
    let request = Request::update(NAMESPACES, "", &name, namespace).subresource("finalize");
    let reply = servers.retry(&request, DEADLINE / 4).await;
    if reply.is(409) || reply.is(404) {
        return Ok(false);
    }
    reply.into_result().map(|_| true)
}
